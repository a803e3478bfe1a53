// The sidecar's connection to the local replica's proxy port (tracker/frontend/udp/protocol/proxied.ts). Each
// request gets a PROXY v2 header with its source, destination and arrival time. The SPP header of the
// response repeats the addresses, so no state is kept here. Datagrams from any other sender are ignored.

import { AF_INET, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import type { Endpoint } from '@skep/runtime/options/values.ts'
import {
  MAX_PROXY_V2_BYTES,
  mappedAddress,
  ProxyHeader,
  SPP,
  SPP_BYTES,
  writeProxyV2,
} from '@skep/wire/net/proxy-header.ts'
import { CONNECT_BYTES, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import type { BatchSocket } from '../frontend/udp/socket/mmsg.ts'
import { MAX_DATAGRAM_BYTES } from '../frontend/udp/socket/slots.ts'
import { openReplicaSocket, writeEndpoint } from './sockets.ts'

/** Maximum response size, which is the upper limit of `--udp-max-response-size`. */
export const MAX_RESPONSE_BYTES = 1472
/**
 * The replica counts as unresponsive after this long without a response. It must exceed the probe interval.
 */
const REPLICA_UNRESPONSIVE_AFTER_MS = 5000
const LIVENESS_PROBE_REQUEST = encodeRequest({ kind: 'connect', transactionId: 0 })
const MAPPED_LOOPBACK_ADDRESS = mappedAddress('127.0.0.1')!

export class ReplicaUpstream {
  readonly socket: BatchSocket
  /** The parsed proxy header (SPP) of the last response from the replica, with the client's address. */
  readonly lastResponseProxyHeader = new ProxyHeader()
  private readonly replicaAddressWords = new Int32Array(SOCKADDR_WORDS)
  private lastResponseAtMs = Number.NEGATIVE_INFINITY

  constructor(replica: Endpoint) {
    writeEndpoint(this.replicaAddressWords, 0, replica)
    this.socket = openReplicaSocket(
      replica,
      MAX_DATAGRAM_BYTES + MAX_PROXY_V2_BYTES,
      MAX_RESPONSE_BYTES + SPP_BYTES,
    )
  }

  /**
   * Queues a request for the replica. Addresses are 16 bytes. The queue is flushed by
   * `flushAndCountFailures` or when it is full.
   */
  queueRequestForReplica(
    client: Uint8Array,
    clientPort: number,
    to: Uint8Array,
    toPort: number,
    arrivedMs: number,
    bytes: Uint8Array,
    from: number,
    length: number,
  ): void {
    const { outbox } = this.socket
    if (outbox.queuedCount === outbox.slotCount) this.flushAndCountFailures()
    const o = outbox.queuedCount++
    const at = o * outbox.strideWords * 4
    const head = writeProxyV2(outbox.bytes, at, client, clientPort, to, toPort, arrivedMs)
    for (let b = 0; b < length; b++) outbox.bytes[at + head + b] = bytes[from + b]!
    outbox.setLength(o, head + length)
  }

  /** Flushes the queue and returns the number of datagrams that could not be sent. */
  flushAndCountFailures(): number {
    const n = this.socket.outbox.queuedCount
    return n === 0 ? 0 : n - this.socket.send()
  }

  /**
   * Parses the header of inbox datagram `i`. Returns the header's length, or 0 if the datagram is not a
   * response from the replica.
   */
  parseResponseHeader(i: number, nowMs: number): number {
    const { inbox } = this.socket
    const f = i * SOCKADDR_WORDS
    // Compare the sender with the replica's address. An IPv4 sockaddr has only two meaningful 32-bit words.
    const words = (inbox.senders[f]! & 0xffff) === AF_INET ? 2 : 6
    for (let w = 0; w < words; w++) if (inbox.senders[f + w] !== this.replicaAddressWords[w]) return 0
    const head = this.lastResponseProxyHeader.read(inbox.bytes, i * inbox.strideWords * 4, inbox.lengthOf(i))
    if (head === 0 || this.lastResponseProxyHeader.kind !== SPP) return 0
    this.lastResponseAtMs = nowMs
    return head
  }

  /** Sends a liveness probe. It is a unicast BEP 15 connect request, which a follower answers too. */
  sendLivenessProbe(nowMs: number): void {
    this.queueRequestForReplica(
      MAPPED_LOOPBACK_ADDRESS,
      1,
      MAPPED_LOOPBACK_ADDRESS,
      1,
      nowMs,
      LIVENESS_PROBE_REQUEST,
      0,
      CONNECT_BYTES,
    )
    this.flushAndCountFailures()
  }

  /** True if the replica has not responded recently. */
  isReplicaUnresponsive(nowMs: number): boolean {
    return nowMs - this.lastResponseAtMs > REPLICA_UNRESPONSIVE_AFTER_MS
  }
}

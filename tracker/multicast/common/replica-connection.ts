// The sidecar's connection to the local replica's proxy port (tracker/frontend/udp/protocol/proxied.ts). Each
// request gets a PROXY v2 header with its source, destination and arrival time. The SPP header of the
// response repeats the addresses, so no state is kept here. Datagrams from any other sender are ignored.

import type { Endpoint } from '@skep/cli/options/values.ts'
import {
  MAX_PROXY_V2_BYTES,
  mappedAddress,
  ProxyHeader,
  SPP,
  SPP_BYTES,
  writeProxyV2,
} from '@skep/wire/net/proxy-header.ts'
import { CONNECT_BYTES, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import type { BatchSocket } from '../../frontend/udp/socket/mmsg.ts'
import { ADDRESS_WORDS, AF_INET, RECEIVE_BYTES } from '../../frontend/udp/socket/slots.ts'
import { openReplicaSocket, putEndpoint } from './sockets.ts'

/** Maximum response size, which is the upper limit of `--udp-max-response-size`. */
export const MAX_RESPONSE_BYTES = 1472
/**
 * The replica counts as unresponsive after this long without a response. It must exceed the probe interval.
 */
const SILENCE_TIMEOUT_MS = 5000
const LIVENESS_PROBE_REQUEST = encodeRequest({ kind: 'connect', transactionId: 0 })
const LOOPBACK = mappedAddress('127.0.0.1')!

export class ReplicaUpstream {
  readonly socket: BatchSocket
  /** The parsed proxy header (SPP) of the last response from the replica, with the client's address. */
  readonly header = new ProxyHeader()
  private readonly replicaAddressWords = new Int32Array(ADDRESS_WORDS)
  private lastSeenMs = Number.NEGATIVE_INFINITY

  constructor(replica: Endpoint) {
    putEndpoint(this.replicaAddressWords, 0, replica)
    this.socket = openReplicaSocket(
      replica,
      RECEIVE_BYTES + MAX_PROXY_V2_BYTES,
      MAX_RESPONSE_BYTES + SPP_BYTES,
    )
  }

  /**
   * Queues a request for the replica. Addresses are 16 bytes. The queue is flushed by `send` or when it is
   * full.
   */
  enqueue(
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
    if (outbox.count === outbox.slots) this.send()
    const o = outbox.count++
    const at = o * outbox.strideWords * 4
    const head = writeProxyV2(outbox.bytes, at, client, clientPort, to, toPort, arrivedMs)
    for (let b = 0; b < length; b++) outbox.bytes[at + head + b] = bytes[from + b]!
    outbox.lengths[o * 4 + 2] = head + length
  }

  /** Flushes the queue and returns the number of datagrams that could not be sent. */
  send(): number {
    const n = this.socket.outbox.count
    return n === 0 ? 0 : n - this.socket.send()
  }

  /**
   * Parses the header of inbox datagram `i`. Returns the header's length, or 0 if the datagram is not a
   * response from the replica.
   */
  read(i: number, nowMs: number): number {
    const { inbox } = this.socket
    const f = i * ADDRESS_WORDS
    // Compare the sender with the replica's address. An IPv4 sockaddr has only two meaningful 32-bit words.
    const words = (inbox.from[f]! & 0xffff) === AF_INET ? 2 : 6
    for (let w = 0; w < words; w++) if (inbox.from[f + w] !== this.replicaAddressWords[w]) return 0
    const head = this.header.read(inbox.bytes, i * inbox.strideWords * 4, inbox.lengths[i * 16 + 14]!)
    if (head === 0 || this.header.kind !== SPP) return 0
    this.lastSeenMs = nowMs
    return head
  }

  /** Sends a liveness probe. Any replica answers a connect request that was not addressed to a group. */
  probe(nowMs: number): void {
    this.enqueue(LOOPBACK, 1, LOOPBACK, 1, nowMs, LIVENESS_PROBE_REQUEST, 0, CONNECT_BYTES)
    this.send()
  }

  /** True if the replica has not responded recently. */
  isSilent(nowMs: number): boolean {
    return nowMs - this.lastSeenMs > SILENCE_TIMEOUT_MS
  }
}

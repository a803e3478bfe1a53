// Test fixture: a UDP worker loop behind the proxy port, with an in-memory socket, a manual clock and a
// replica that commits on demand.

import { AF_INET, SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { hashFromNumber } from '@skep/testing/harness/udp-client.ts'
import {
  isMapped,
  mappedAddress,
  ProxyHeader,
  SPP,
  SPP_BYTES,
  writeProxyV2,
  writeSpp,
} from '@skep/wire/net/proxy-header.ts'
import { decodeUdpResponse, EVENT_STARTED, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import { OutcomeRing } from '../../threads/outcome.ts'
import { allocateFrontEndRings } from '../../threads/producer.ts'
import { trust } from '../../threads/trusted-proxies.case.ts'
import { LocalReplica } from './local-replica.case.ts'
import { createPacketFixture } from './packet-bench.case.ts'
import { ProxiedPort } from './protocol/proxied.ts'
import { UDP_COUNTER_NAMES, type UdpCounter } from './socket/counters.ts'
import { Inbox, Outbox, PROXY_ROUTE_WORDS } from './socket/slots.ts'
import type { UdpSocket } from './socket/socket.ts'
import { WorkerLoop } from './worker-loop.ts'

const BATCH_SIZE = 16
export const MULTICAST_GROUP = '239.192.69.69'
export type SentDatagram = { readonly to: string; readonly bytes: Uint8Array }

/**
 * Creates an in-memory IPv4 socket. `arriving` holds incoming datagrams with their sources, and `sent` the
 * responses with their destinations.
 */
function socketInMemory() {
  const arriving: { from: number[]; port: number; bytes: Uint8Array }[] = []
  const sent: SentDatagram[] = []
  const inbox = new Inbox(4, BATCH_SIZE, undefined, { maxDatagramBytes: 2012 })
  const outbox = new Outbox(4, BATCH_SIZE, 1238)
  const raw = (words: Int32Array): Uint8Array => new Uint8Array(words.buffer, words.byteOffset)
  const socket: UdpSocket = {
    family: 4,
    port: 5557,
    receiveBufferBytes: 0,
    inbox,
    outbox,
    sendErrorCount: 0,
    receive() {
      const batch = arriving.splice(0, BATCH_SIZE)
      for (const [i, { from, port, bytes }] of batch.entries()) {
        inbox.bytes.set(bytes, i * inbox.strideWords * 4)
        inbox.setLength(i, bytes.length)
        inbox.senders[i * SOCKADDR_WORDS] = AF_INET
        raw(inbox.senders).set([port >> 8, port & 255, ...from], i * SOCKADDR_WORDS * 4 + 2)
      }
      return batch.length
    },
    send() {
      const n = outbox.queuedCount
      for (let o = 0; o < n; o++) {
        const at = o * outbox.strideWords * 4
        const to = raw(outbox.recipients).subarray(o * SOCKADDR_WORDS * 4)
        sent.push({
          to: `${[...to.subarray(4, 8)].join('.')}:${(to[2]! << 8) | to[3]!}`,
          bytes: outbox.bytes.slice(at, at + outbox.lengthOf(o)),
        })
      }
      outbox.queuedCount = 0
      return n
    },
    receiveDropCount: () => 0,
    close: () => {},
  }
  return { socket, arriving, sent }
}

export function createProxiedWorker(host = '127.0.0.1', trustedProxies = trust([])) {
  const replica = new LocalReplica(16 << 20)
  const changeRingBuffers = allocateFrontEndRings(256, 256)
  replica.attachWorkerRings(changeRingBuffers)
  const { servingState } = replica
  const bench = createPacketFixture(replica.storeBuffers, {
    changeRingBuffers,
    servingState,
    routeWords: PROXY_ROUTE_WORDS,
  })
  const { packetHandler, pendingCommits, changeRing, peerRefreshRing, counts } = bench
  const { socket, arriving, sent } = socketInMemory()
  const clock = [10_000]
  const now = (): number => (clock.length > 1 ? clock.shift()! : clock[0]!)
  const attachment = { host, port: 0, trustedProxies: trustedProxies.buffer, skipIfUnavailable: false }
  const port = new ProxiedPort({
    socket,
    proxyPortOptions: attachment,
    counts,
    maxResponseBytes: 1200,
    now: () => clock[0]!,
  })
  const commitResultRing = new OutcomeRing(changeRingBuffers.commitResultRingBuffer)
  const parts = {
    sockets: [port.unicastSocket, port.multicastSocket],
    packetHandler,
    pendingCommits,
    changeRing,
    peerRefreshRing,
    commitResultRing,
    servingState,
  }
  const more = {
    counts,
    maxAwaitingLeader: BATCH_SIZE,
    now,
  }
  const loop = new WorkerLoop({ ...parts, ...more })
  const from = [127, 0, 0, 1]
  /** Delivers datagrams from a proxy at 127.0.0.1:9, runs one iteration and returns the responses. */
  const exchange = (...datagrams: Uint8Array[]): SentDatagram[] => {
    for (const bytes of datagrams) arriving.push({ from, port: 9, bytes })
    loop.scheduleFullPoll()
    loop.runIteration()
    return sent.splice(0)
  }
  /** Applies the pending changes and returns their responses. */
  const commit = (): SentDatagram[] => {
    replica.applyQueuedChanges()
    loop.runIteration()
    return sent.splice(0)
  }
  const count = (name: UdpCounter): number => counts[UDP_COUNTER_NAMES.indexOf(name)]!
  servingState.setLeadershipPeriod(Number.NEGATIVE_INFINITY, Number.POSITIVE_INFINITY)
  return {
    replica,
    control: servingState,
    loop,
    clock,
    arriving,
    sent,
    exchange,
    commit,
    count,
    ids: bench.connectionIds,
  }
}

type ProxyHeaderFields = {
  readonly client?: string
  readonly to?: string
  readonly port?: number
  readonly arrivedMs?: number
}

export function withProxyV2Header(
  request: Uint8Array,
  { client = '5.6.7.7', to = '198.51.100.1', port = 5556, arrivedMs }: ProxyHeaderFields = {},
) {
  const out = new Uint8Array(300)
  const n = writeProxyV2(out, 0, mappedAddress(client)!, 7000, mappedAddress(to)!, port, arrivedMs ?? null)
  out.set(request, n)
  return out.slice(0, n + request.length)
}

export function withSppHeader(
  request: Uint8Array,
  { client = '5.6.7.7', to = '198.51.100.1' }: ProxyHeaderFields = {},
) {
  const out = new Uint8Array(200)
  const n = writeSpp(out, 0, mappedAddress(client)!, 0, 7000, mappedAddress(to)!, 0, 5556)
  out.set(request, n)
  return out.slice(0, n + request.length)
}

export function withProxyV2LocalHeader(request: Uint8Array): Uint8Array {
  return Uint8Array.from([...Buffer.from('0d0a0d0a000d0a515549540a20000000', 'hex'), ...request])
}

export function connectRequest(transactionId: number): Uint8Array {
  return encodeRequest({ kind: 'connect', transactionId })
}

export function startedAnnounce(connectionId: bigint, transactionId: number, url = ''): Uint8Array {
  return encodeRequest({
    kind: 'announce',
    connectionId,
    transactionId,
    infoHash: hashFromNumber(1),
    downloaded: 0n,
    left: 1n,
    uploaded: 0n,
    event: EVENT_STARTED,
    ip: 0,
    key: transactionId,
    numWant: 10,
    peerId: hashFromNumber(transactionId),
    port: 1000 + transactionId,
    urlData: Buffer.from(url),
  })
}

export function scrapeRequest(connectionId: bigint, transactionId: number): Uint8Array {
  return encodeRequest({ kind: 'scrape', connectionId, transactionId, infoHashes: [hashFromNumber(1)] })
}

export function describeResponses(sent: readonly SentDatagram[]): string[] {
  return sent.map(({ bytes }) => {
    const response = decodeUdpResponse(bytes, 4)
    return response.kind === 'refused' ? 'nonsense' : `${response.kind} ${response.transactionId}`
  })
}

/**
 * Formats responses that have a Simple Proxy Protocol (SPP) header as text: client, destination and response
 * type.
 */
export function describeSppResponses(sent: readonly SentDatagram[]): string[] {
  return sent.map(({ bytes }) => {
    const header = new ProxyHeader()
    if (header.read(bytes, 0, bytes.length) !== SPP_BYTES || header.kind !== SPP) return 'bare'
    const at = (o: number): string =>
      isMapped(header.addresses, o) ? [...header.addresses.subarray(o + 12, o + 16)].join('.') : 'v6'
    const [response] = describeResponses([{ to: '', bytes: bytes.subarray(SPP_BYTES) }])
    return `${at(0)}:${header.clientPort} via ${at(16)}:${header.destinationPort}: ${response}`
  })
}

export function connectionIdOf([sent]: readonly SentDatagram[]): bigint {
  const { bytes } = sent!
  const response = decodeUdpResponse(bytes[0] === 0x56 ? bytes.subarray(SPP_BYTES) : bytes, 4)
  return response.kind === 'connect' ? response.connectionId : -1n
}

export function multicastRequest(request: Uint8Array, arrivedMs: number): Uint8Array {
  return withProxyV2Header(request, { to: MULTICAST_GROUP, arrivedMs })
}

// Sends UDP announces to several replicas in turn, at a fixed rate or with a fixed number in flight. It
// sleeps between bursts of one millisecond, so that it leaves the cores to the replicas.

import { setTimeout as sleep, setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { ANNOUNCE, CONNECT } from '@skep/wire/tracker/udp-tracker.ts'
import { openMmsg } from '../../generator/mmsg.ts'
import type { PeerPopulation } from '../../generator/model.ts'
import { writeAnnounce, writeConnect, writeUint32 } from '../../generator/requests.ts'
import { type LoadSockets, SEGMENT_BYTES } from '../../generator/sockets.ts'
import { read32 } from '../../generator/verify.ts'

const HOST = '127.0.0.1'
const SOURCE_LAYOUT = { addressCount: 1, socketCount: 1 }
const NUMWANT = 50
const UPLOADED_LOW_OFFSET = 76
const URL_DATA_OPTION = 2
const CONNECT_INTERVAL_MS = 20_000
/** Longer than the tracker's request timeout, after which no response can come. */
const DRAIN_TIMEOUT_MS = 4000
/** A generator that has fallen behind catches up on at most this much. */
const MAX_BACKLOG_MS = 20
const TRACKED_REQUESTS = 1 << 20

/** A peer is identified by its torrent and its rank, which must be below 64,000. */
export type Announce = {
  readonly torrent: number
  readonly rank: number
  readonly event: number
  readonly uploaded?: number
  /** The URL data (BEP 41). All announces of a run must have paths of one length. */
  readonly path?: string
}

export type Load = {
  readonly replicas: readonly { readonly udpPort: number }[]
  /** Requests per second over all replicas. */
  readonly rate: number
  readonly maxInFlight?: number
  /** Returns the next announce, or null to end the run. */
  readonly next: (sentCount: number, elapsedMs: number) => Announce | null
  readonly onResponse?: (torrent: number, latencyMs: number) => void
}

export type LoadResult = { sent: number; answered: number; seconds: number }

class Target {
  readonly sockets: LoadSockets
  connectionId: [high: number, low: number] | null = null
  queuedCount = 0
  announceBytes = SEGMENT_BYTES

  constructor(port: number) {
    const options = {
      target: { address: HOST, port, family: 4 },
      sourceAddresses: [HOST],
      maxResponseBytes: 512,
    } as const
    this.sockets = openMmsg(options)
  }

  connect(): void {
    writeConnect(this.sockets.slotSendBuffer, 0, 0)
    this.sockets.sendSlots(0, 1, Int32Array.of(16))
  }

  flush(): void {
    if (this.queuedCount > 0) this.sockets.sendSegments(0, this.queuedCount, this.announceBytes)
    this.queuedCount = 0
  }

  receive(onAnnounceResponse: (transactionId: number) => void): void {
    const { receiveBuffer: bytes, receiveSlotBytes } = this.sockets
    for (let count = this.sockets.receive(0); count > 0; count = this.sockets.receive(0))
      for (let at = 0; at < count * receiveSlotBytes; at += receiveSlotBytes)
        if (read32(bytes, at) === CONNECT) this.connectionId = [read32(bytes, at + 8), read32(bytes, at + 12)]
        else if (read32(bytes, at) === ANNOUNCE) onAnnounceResponse(read32(bytes, at + 4))
  }
}

const sentAtMs = new Float64Array(TRACKED_REQUESTS)
const sentTorrents = new Int32Array(TRACKED_REQUESTS)

export async function runLoad(population: PeerPopulation, load: Load): Promise<LoadResult> {
  const { rate, maxInFlight = Number.POSITIVE_INFINITY } = load
  const targets = load.replicas.map(({ udpPort }) => new Target(udpPort))
  const result = { sent: 0, answered: 0, seconds: 0 }
  const onResponse = (id: number): void => {
    result.answered++
    load.onResponse?.(
      sentTorrents[id % TRACKED_REQUESTS]!,
      performance.now() - sentAtMs[id % TRACKED_REQUESTS]!,
    )
  }
  const pauseAndReceive = async (): Promise<void> => {
    await (maxInFlight > result.sent - result.answered && rate === Number.POSITIVE_INFINITY
      ? yieldToEventLoop()
      : sleep(1))
    for (const target of targets) target.receive(onResponse)
  }
  const connect = (): void => {
    for (const target of targets) target.connect()
  }
  for (; targets.some(({ connectionId }) => connectionId === null); await pauseAndReceive()) connect()
  const renewal = setInterval(connect, CONNECT_INTERVAL_MS)
  const startMs = performance.now()
  for (let dueMs = startMs, isDone = false; !isDone; await pauseAndReceive()) {
    const nowMs = performance.now()
    for (dueMs = Math.max(dueMs, nowMs - MAX_BACKLOG_MS); dueMs <= nowMs; dueMs += 1000 / rate) {
      if (
        result.sent - result.answered >= maxInFlight &&
        nowMs - sentAtMs[(result.sent - 1) % TRACKED_REQUESTS]! < DRAIN_TIMEOUT_MS
      )
        break
      const announce = load.next(result.sent, nowMs - startMs)
      isDone = announce === null
      if (announce === null) break
      sentAtMs[result.sent % TRACKED_REQUESTS] = nowMs
      sentTorrents[result.sent % TRACKED_REQUESTS] = announce.torrent
      queueAnnounce(targets[result.sent % targets.length]!, population, announce, result.sent++)
    }
    for (const target of targets) target.flush()
  }
  const endMs = performance.now()
  while (result.answered < result.sent && performance.now() < endMs + DRAIN_TIMEOUT_MS)
    await pauseAndReceive()
  clearInterval(renewal)
  for (const { sockets } of targets) sockets.close()
  return { ...result, seconds: (endMs - startMs) / 1000 }
}

function queueAnnounce(
  target: Target,
  population: PeerPopulation,
  announce: Announce,
  transactionId: number,
): void {
  const { segmentSendBuffer: out, maxSegments } = target.sockets
  const at = target.queuedCount * target.announceBytes
  target.announceBytes = writeLoadAnnounce(out, at, population, announce, transactionId, target.connectionId!)
  if (++target.queuedCount === maxSegments || at + 2 * target.announceBytes > out.length) target.flush()
}

/** Writes the datagram of an announce to out[at..], and returns its length. */
export function writeLoadAnnounce(
  out: Uint8Array,
  at: number,
  population: PeerPopulation,
  announce: Announce,
  transactionId: number,
  connectionId: [high: number, low: number],
): number {
  writeAnnounce(out, at, population, SOURCE_LAYOUT, {
    transactionId,
    torrentIndex: announce.torrent,
    peerIndexInTorrent: announce.rank,
    event: announce.event,
    numWant: NUMWANT,
    connectionIdHigh: connectionId[0],
    connectionIdLow: connectionId[1],
  })
  const { uploaded = 0, path } = announce
  writeUint32(out, at + UPLOADED_LOW_OFFSET, uploaded)
  if (path === undefined) return SEGMENT_BYTES
  out.set([URL_DATA_OPTION, path.length], at + SEGMENT_BYTES)
  out.set(Buffer.from(path), at + SEGMENT_BYTES + 2)
  return SEGMENT_BYTES + 2 + path.length
}

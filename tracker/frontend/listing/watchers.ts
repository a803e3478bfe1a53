// Handler for WatchSwarms. It limits the number of streams, paces their messages, and shares one table scan
// between all watchers. Scanning is limited to a small fraction of the time, regardless of the table's size.

import { setTimeout as sleep } from 'node:timers/promises'
import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import type {
  ListedSwarmSchema,
  SwarmPeerSchema,
  WatchSwarmsRequest,
  WatchSwarmsResponseSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { SwarmPeer } from '../../swarm/queries/peers-row.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import { ChangeScanner } from './changes.ts'
import { SwarmFilter } from './filter.ts'
import { listedSwarmOf } from './list.ts'
import { AllSwarmsWatch, SelectedSwarmsWatch, type Watch, type WatchUpdate } from './watch.ts'

/** Maximum number of streams in total and per address (per /64 for IPv6). */
const MAX_STREAMS = 64
const MAX_STREAMS_PER_ADDRESS = 16
/** Time after which the server ends a WatchSwarms stream. The client then opens a new one. */
const STREAM_LIFETIME_MS = 3_600_000
/** Default and minimum interval between the messages of a WatchSwarms stream. */
const DEFAULT_PERIOD_MS = 1000
const MIN_PERIOD_MS = 100
/** An empty keepalive message is sent after this long without one, to detect dead connections. */
const KEEPALIVE_MS = 15_000
/** The pause after a scan of the swarm table is at least this many times the scan's duration. */
const SCAN_PAUSE_FACTOR = 20

type Listed = MessageInitShape<typeof ListedSwarmSchema>
type Message = MessageInitShape<typeof WatchSwarmsResponseSchema>

export class Watchers {
  private readonly store: Store
  /** Number of open streams by client. */
  private readonly streamsByAddress = new Map<string, number>()
  private streamCount = 0
  /** The table scanner shared by the streams that watch all swarms. Null while there are none. */
  private changeScanner: ChangeScanner | null = null
  private allSwarmsWatchCount = 0
  private nextScanMs = 0
  private readonly shutdown = new AbortController()

  constructor(store: Store) {
    this.store = store
  }

  /**
   * Streams updates until `signal` aborts or the stream's lifetime ends. Throws `ConnectError` if a stream
   * limit is reached.
   */
  async *watch(request: WatchSwarmsRequest, client: string, signal: AbortSignal): AsyncGenerator<Message> {
    const { streamsByAddress } = this
    const clientStreams = streamsByAddress.get(client) ?? 0
    if (this.streamCount >= MAX_STREAMS || clientStreams >= MAX_STREAMS_PER_ADDRESS)
      throw new ConnectError(
        `too many watch streams: the limit is ${MAX_STREAMS} in total and ${MAX_STREAMS_PER_ADDRESS} per address`,
        Code.ResourceExhausted,
      )
    const all = request.infoHashes.length === 0
    this.streamCount++
    this.allSwarmsWatchCount += all ? 1 : 0
    streamsByAddress.set(client, clientStreams + 1)
    try {
      const either = AbortSignal.any([signal, this.shutdown.signal])
      yield* this.stream(this.createWatch(request), request.periodMs || DEFAULT_PERIOD_MS, either)
      // If the call's deadline has passed, end with that error, even if the client has not noticed it yet.
      signal.throwIfAborted()
    } finally {
      this.streamCount--
      this.allSwarmsWatchCount -= all ? 1 : 0
      if (this.allSwarmsWatchCount === 0) this.changeScanner = null
      const left = streamsByAddress.get(client)! - 1
      if (left === 0) streamsByAddress.delete(client)
      else streamsByAddress.set(client, left)
    }
  }

  /** Ends all current and future streams gracefully. */
  finish(): void {
    this.shutdown.abort()
  }

  private createWatch(request: WatchSwarmsRequest): Watch<Listed> {
    const { infoHashes, filter, peersFrom: from, maxPeers: limit } = request
    const peers = request.peers ? { from, limit } : null
    const { store } = this
    const convertRow = (row: Parameters<typeof listedSwarmOf>[0]): Listed => listedSwarmOf(row, store.timeMs)
    if (infoHashes.length > 0)
      return new SelectedSwarmsWatch(store, infoHashes as Uint8Array<ArrayBuffer>[], peers, convertRow)
    if (this.changeScanner === null) {
      this.changeScanner = new ChangeScanner(store)
      this.nextScanMs = 0
      this.scan()
    }
    return new AllSwarmsWatch(store, this.changeScanner, new SwarmFilter(filter), convertRow)
  }

  /** Scans the table, unless the pause after the previous scan is still running. */
  private scan(): void {
    const before = monotonicMs()
    if (this.changeScanner === null || before < this.nextScanMs) return
    this.changeScanner.scan()
    const after = monotonicMs()
    this.nextScanMs = after + Math.max(MIN_PERIOD_MS / 2, (after - before) * SCAN_PAUSE_FACTOR)
  }

  private async *stream(watch: Watch<Listed>, period: number, signal: AbortSignal): AsyncGenerator<Message> {
    const periodMs = Math.max(MIN_PERIOD_MS, period)
    const endMs = monotonicMs() + STREAM_LIFETIME_MS
    let lastSentMs = monotonicMs()
    for (let dueMs = lastSentMs; dueMs < endMs; ) {
      this.scan()
      const update = watch.nextUpdate()
      const now = monotonicMs()
      if (update !== null || now - lastSentMs >= KEEPALIVE_MS) {
        lastSentMs = now
        // `yield` returns once the message is consumed, so a slow client gets fewer messages with the latest
        // state.
        yield update === null ? {} : messageOf(update)
      }
      if (update?.more === true) continue
      dueMs = Math.max(monotonicMs(), dueMs + periodMs)
      if (!(await sleepUnlessAborted(dueMs - monotonicMs(), signal))) return
    }
  }
}

/** Sleeps for `ms`. Resolves with false if it was aborted. */
const sleepUnlessAborted = (ms: number, signal: AbortSignal): Promise<boolean> =>
  sleep(Math.max(0, ms), true, { signal }).catch(() => false)

const messageOf = ({ reset, more, swarms, gone, peers }: WatchUpdate<Listed>): Message => ({
  reset,
  more,
  swarms: [...swarms],
  gone: [...gone],
  peers: peers.map(({ infoHash, peers: all, more: moreCount }) => ({
    infoHash,
    peers: all.map(peerOf),
    moreCount,
  })),
})

function peerOf({ kind, bytes, seeder, details }: SwarmPeer): MessageInitShape<typeof SwarmPeerSchema> {
  const end = bytes.length - 2
  const address = kind === 'v6' ? formatIPv6(bytes, 0) : formatIPv4(bytes, 0)
  const where =
    kind === 'web'
      ? { peerId: bytes, seeder }
      : { address, port: (bytes[end]! << 8) | bytes[end + 1]!, seeder }
  if (details === null) return where
  const view = new DataView(details.buffer, details.byteOffset)
  return {
    ...where,
    peerId: new Uint8Array(details.buffer.slice(0, 20)),
    downloadedBytes: view.getBigUint64(24),
    leftBytes: view.getBigUint64(32),
    uploadedBytes: view.getBigUint64(40),
  }
}

// The peer networking that all torrents share: the listener, connection limits, global rate limits and a
// one-second tick. Peer discovery happens elsewhere.

import { randomBytes } from 'node:crypto'
import { peerIdPrefix } from '@skep/wire/bittorrent/peer-id.ts'
import {
  type ConnectionLimits,
  ConnectionManager,
  type EncryptionPolicy,
} from '../peer/connection-manager.ts'
import { TokenBucket } from '../peer/rate-limit.ts'
import { SendScheduler } from '../peer/write-scheduler.ts'
import type { Disk } from '../storage/io/disk.ts'
import { type MagnetOptions, MetadataDownload } from './metadata-loop.ts'
import type { DhtNode, SwarmResources, TorrentLimits } from './peer-set.ts'
import { openTorrentRun, type RateLimits, type RunOptions, type TorrentRun } from './torrent-loop.ts'

export type PeerManagerOptions = {
  readonly disk: Disk
  /** The address on which to listen for peers. `::` means all IPv4 and IPv6 addresses. */
  readonly listenHost?: string
  /** The TCP port on which to listen for peers. 0 means any free port. */
  readonly listenPort: number
  readonly limits?: Partial<ConnectionLimits>
  readonly torrentLimits?: TorrentLimits
  readonly encryption?: EncryptionPolicy
  /** The program version that is reported to peers. */
  readonly version?: string
  /** The user's name for this agent, which other Skep agents display. */
  readonly name?: string
}

/** Transfer statistics. Byte counts cover block payloads only. */
export type TransferTotals = {
  down: number
  up: number
  /** Bytes that were downloaded but discarded as corrupt or duplicate. */
  wastedBytes: number
  failedPieces: number
  bannedPeers: number
}

const emptyTotals = (): TransferTotals => ({
  down: 0,
  up: 0,
  wastedBytes: 0,
  failedPieces: 0,
  bannedPeers: 0,
})

function addTotals(totals: TransferTotals, { torrent }: TorrentRun): void {
  totals.down += torrent.downBytes
  totals.up += torrent.upBytes
  totals.wastedBytes += torrent.wastedBytes
  totals.failedPieces += torrent.counts.failedPieces
  totals.bannedPeers += torrent.counts.banned
}

export class PeerManager {
  readonly connectionManager: ConnectionManager
  private readonly resources: SwarmResources
  private readonly torrentRuns = new Set<TorrentRun>()
  private readonly closedTotals = emptyTotals()
  private readonly metadataDownloads = new Set<MetadataDownload>()
  private readonly tickTimer: NodeJS.Timeout

  constructor(options: PeerManagerOptions) {
    this.connectionManager = new ConnectionManager(options.limits, options.encryption)
    const { name = '', version = '' } = options
    this.resources = {
      disk: options.disk,
      connectionManager: this.connectionManager,
      scheduler: new SendScheduler(),
      down: new TokenBucket(),
      up: new TokenBucket(),
      self: {
        peerId: Buffer.concat([Buffer.from(peerIdPrefix(version), 'latin1'), randomBytes(12)]),
        client: `Skep ${version}`.trim(),
        name,
        port: 0,
      },
      limits: options.torrentLimits ?? {},
      dht: null,
    }
    options.disk.onMemoryAvailable = () => {
      for (const run of this.torrentRuns) run.onMemoryAvailable()
    }
    this.tickTimer = setInterval(() => {
      for (const run of this.torrentRuns) run.tick()
      for (const magnet of this.metadataDownloads) magnet.tick()
    }, 1000)
  }

  get peerId(): Uint8Array {
    return this.resources.self.peerId
  }

  /** The listen port, or 0 before the listener is open. */
  get port(): number {
    return this.resources.self.port
  }

  async listen(host: string, port: number): Promise<void> {
    this.resources.self.port = await this.connectionManager.listen(host, port)
  }

  /** Starts the metadata download for a magnet link. The result is delivered through `options.events`. */
  openMagnet(options: MagnetOptions): MetadataDownload {
    const magnet = new MetadataDownload(options, this.resources)
    this.metadataDownloads.add(magnet)
    return magnet
  }

  /** Ends a metadata download. Must also be called after its connections have moved to the torrent. */
  closeMagnet(magnet: MetadataDownload): void {
    this.metadataDownloads.delete(magnet)
    magnet.stop()
  }

  get disk(): Disk {
    return this.resources.disk
  }

  async open(options: RunOptions): Promise<TorrentRun> {
    const run = await openTorrentRun(options, this.resources)
    this.torrentRuns.add(run)
    return run
  }

  async close(run: TorrentRun): Promise<void> {
    if (this.torrentRuns.delete(run)) addTotals(this.closedTotals, run)
    await run.stop()
  }

  /** Returns the totals of all torrents since the process started. They never decrease. */
  totals(): TransferTotals {
    const totals = { ...this.closedTotals }
    for (const run of this.torrentRuns) addTotals(totals, run)
    return totals
  }

  /**
   * Enables DHT `port` messages (BEP 5) for torrents opened from now on. Peers learn the port of the agent's
   * DHT node, and their own DHT nodes are added to its routing table.
   */
  useDht(node: DhtNode): void {
    this.resources.dht = node
  }

  setRateLimits({ down, up }: RateLimits): void {
    this.resources.down.setRate(down, performance.now())
    this.resources.up.setRate(up, performance.now())
  }

  async stop(): Promise<void> {
    clearInterval(this.tickTimer)
    for (const magnet of this.metadataDownloads) this.closeMagnet(magnet)
    this.connectionManager.stop()
    await Promise.all([...this.torrentRuns].map((run) => this.close(run)))
  }
}

/** Starts peer networking. Rejects if the port cannot be bound. */
export async function openPeerManager(options: PeerManagerOptions): Promise<PeerManager> {
  const peers = new PeerManager(options)
  try {
    await peers.listen(options.listenHost ?? '::', options.listenPort)
  } catch (error) {
    await peers.stop()
    throw error
  }
  return peers
}

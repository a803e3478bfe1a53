// The peer networking that all torrents share: the listener, connection limits, global rate limits and a
// one-second tick. Peer discovery happens elsewhere.

import { randomBytes } from 'node:crypto'
import { peerIdPrefix } from '@skep/wire/bittorrent/peer-id.ts'
import { DIRECT_NETWORK, type Network } from '../network/network.ts'
import type { UdpPort } from '../network/udp-port.ts'
import {
  type ConnectionLimits,
  ConnectionManager,
  type EncryptionPolicy,
} from '../peer/connection-manager.ts'
import { TokenBucket } from '../peer/rate-limit.ts'
import { SendScheduler } from '../peer/write-scheduler.ts'
import type { SharedDiskResources } from '../storage/io/disk.ts'
import { MetadataDownload, type MetadataDownloadOptions } from './metadata-loop.ts'
import type { DhtNode, SharedTorrentResources, TorrentLimits } from './peer-set.ts'
import { openTorrentRun, type RateLimits, type TorrentRun, type TorrentRunOptions } from './torrent-loop.ts'

export type PeerManagerOptions = {
  readonly disk: SharedDiskResources
  readonly network?: Network
  /** The address on which to listen for peers. `::` means all IPv4 and IPv6 addresses. */
  readonly listenHost?: string
  /** The TCP port on which to listen for peers. 0 means any free port. */
  readonly listenPort: number
  readonly connectionLimits?: Partial<ConnectionLimits>
  readonly torrentLimits?: TorrentLimits
  readonly encryption?: EncryptionPolicy
  /** The program version that is reported to peers. */
  readonly version?: string
  /** The user's name for this agent, which other Skep agents display. */
  readonly agentName?: string
}

/** Transfer statistics. Byte counts cover block payloads only. */
export type TransferTotals = {
  downloadedBytes: number
  uploadedBytes: number
  /** Bytes that were downloaded but discarded as corrupt or duplicate. */
  wastedBytes: number
  hashFailedPieceCount: number
  bannedPeerCount: number
}

const zeroTransferTotals = (): TransferTotals => ({
  downloadedBytes: 0,
  uploadedBytes: 0,
  wastedBytes: 0,
  hashFailedPieceCount: 0,
  bannedPeerCount: 0,
})

function addTorrentToTotals(totals: TransferTotals, { torrent }: TorrentRun): void {
  totals.downloadedBytes += torrent.downloadedBytes
  totals.uploadedBytes += torrent.uploadedBytes
  totals.wastedBytes += torrent.wastedBytes
  totals.hashFailedPieceCount += torrent.anomalyCounts.failedPieces
  totals.bannedPeerCount += torrent.anomalyCounts.banned
}

export class PeerManager {
  readonly connectionManager: ConnectionManager
  private readonly sharedResources: SharedTorrentResources
  private readonly torrentRuns = new Set<TorrentRun>()
  private readonly totalsOfClosedTorrents = zeroTransferTotals()
  private readonly metadataDownloads = new Set<MetadataDownload>()
  private readonly tickTimer: NodeJS.Timeout
  private listenHost = '::'

  constructor(options: PeerManagerOptions) {
    this.connectionManager = new ConnectionManager(
      options.connectionLimits,
      options.encryption,
      options.network,
    )
    const { agentName = '', version = '' } = options
    this.sharedResources = {
      disk: options.disk,
      connectionManager: this.connectionManager,
      sendScheduler: new SendScheduler(),
      globalDownloadBucket: new TokenBucket(),
      globalUploadBucket: new TokenBucket(),
      localIdentity: {
        peerId: Buffer.concat([Buffer.from(peerIdPrefix(version), 'latin1'), randomBytes(12)]),
        clientVersion: `Skep ${version}`.trim(),
        agentName,
        listenPort: 0,
        hasUtp: false,
        network: options.network ?? DIRECT_NETWORK,
      },
      torrentLimits: options.torrentLimits ?? {},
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
    return this.sharedResources.localIdentity.peerId
  }

  /** The listen port, or 0 before the listener is open. */
  get listenPort(): number {
    return this.sharedResources.localIdentity.listenPort
  }

  async listen(host: string, port: number): Promise<void> {
    this.sharedResources.localIdentity.listenPort = await this.connectionManager.listen(host, port)
    this.listenHost = host
  }

  /** Reopens the listener on this port. TCP connections stay open. Rejects if binding fails. */
  moveListener(port: number): Promise<void> {
    return this.listen(this.listenHost, port)
  }

  /** Starts the metadata download for a magnet link. The result is delivered through `options.events`. */
  startMetadataDownload(options: MetadataDownloadOptions): MetadataDownload {
    const magnet = new MetadataDownload(options, this.sharedResources)
    this.metadataDownloads.add(magnet)
    return magnet
  }

  /** Ends a metadata download. Call it even if the download succeeded and the torrent took over its peers. */
  stopMetadataDownload(magnet: MetadataDownload): void {
    this.metadataDownloads.delete(magnet)
    magnet.stop()
  }

  get disk(): SharedDiskResources {
    return this.sharedResources.disk
  }

  async openTorrent(options: TorrentRunOptions): Promise<TorrentRun> {
    const run = await openTorrentRun(options, this.sharedResources)
    this.torrentRuns.add(run)
    return run
  }

  async closeTorrent(run: TorrentRun): Promise<void> {
    if (this.torrentRuns.delete(run)) addTorrentToTotals(this.totalsOfClosedTorrents, run)
    await run.stop()
  }

  /** Returns the transfer totals of all torrents since the process started. They never decrease. */
  transferTotals(): TransferTotals {
    const totals = { ...this.totalsOfClosedTorrents }
    for (const run of this.torrentRuns) addTorrentToTotals(totals, run)
    return totals
  }

  /**
   * Enables DHT `port` messages (BEP 5) for torrents opened from now on. Peers learn the port of the agent's
   * DHT node, and their own DHT nodes are added to its routing table. Null turns the messages off.
   */
  enableDhtPortMessages(node: DhtNode | null): void {
    this.sharedResources.dht = node
  }

  /** Enables uTP (BEP 29) and hole punching (BEP 55) on this port. */
  enableUtp(udpPort: UdpPort): void {
    this.connectionManager.enableUtp(udpPort)
    this.sharedResources.localIdentity.hasUtp = true
  }

  setGlobalRateLimits({ down, up }: RateLimits): void {
    this.sharedResources.globalDownloadBucket.setRate(down, performance.now())
    this.sharedResources.globalUploadBucket.setRate(up, performance.now())
  }

  async stop(): Promise<void> {
    clearInterval(this.tickTimer)
    for (const magnet of this.metadataDownloads) this.stopMetadataDownload(magnet)
    this.connectionManager.stop()
    await Promise.all([...this.torrentRuns].map((run) => this.closeTorrent(run)))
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

// A torrent's peer discovery through trackers, the DHT and the local network.
// agent/torrent/state/private-sources.ts decides which sources are allowed. Stopping does not wait for the
// `stopped` announces.

import { crc32 } from 'node:zlib'
import type { DhtRow } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { withPersonalUrls } from '@skep/wire/tracker/announce-url.ts'
import type { ScheduledTorrent } from '../discovery/dht/schedule.ts'
import type { AnnounceStats } from '../discovery/trackers/tiers.ts'
import type { TorrentAnnouncer, TrackerStatus } from '../discovery/trackers/trackers.ts'
import type { TorrentRun } from '../engine/torrent-run.ts'
import type { Candidate, PeerDiscoverySource } from '../torrent/state/events.ts'
import { isSourceAllowed } from '../torrent/state/private-sources.ts'
import { type AnnouncedTorrent, extraTrackersOf } from './announce-targets.ts'
import type { SessionContext } from './context.ts'
import type { TorrentRecord } from './state/record.ts'

/** The values that discovery reads of a torrent, and the calls with which it reports. */
export type DiscoveredTorrent = AnnouncedTorrent & {
  readonly infoHashes: readonly Uint8Array[]
  readonly isDormant: boolean
  readonly needsPeers: boolean
  readonly needsCompletedAnnounce: boolean
  readonly transferTotals: Pick<TorrentRecord, 'uploadedBytes' | 'verifiedBytes'>
  /** The missing bytes, including those of skipped files. Null while the size is unknown. */
  readonly leftBytes: number | null
  readonly isPartialSeed: boolean
  readonly peerCount: number
  addCandidatePeers(source: PeerDiscoverySource, peers: readonly Candidate[]): void
  onTrackerStatusChange(): void
  onCompletedAcknowledged(): Promise<void>
}

/** Target number of connected peers. An announce requests as many peers as are missing to reach it. */
export const TARGET_PEER_COUNT = 50
const MAX_DHT_NODES_FROM_TORRENT = 20
/** In each period of this length, a peer from the DHT wakes a dormant torrent at most once. */
const DHT_WAKE_PERIOD_MS = 6 * 3_600_000
/**
 * A tracker's seeders wake a public torrent for this long after it was added. aria2 announces as a seeder
 * until it has the metadata of a magnet link (testing/findings/aria2-magnet-announces-as-seeder.sh).
 */
const DIAL_SEEDERS_MS = 3_600_000

/**
 * The `left` value announced while the size is unknown. It is nonzero so that the agent does not count as a
 * seeder.
 */
const BYTES_LEFT_IF_SIZE_UNKNOWN = 16 * 1024

/**
 * Returns the connected peers to save for the next start. Private torrents save none, because their peers
 * must come from the tracker (BEP 27).
 */
export function recentPeersOf({ torrent }: TorrentRun): Candidate[] {
  return torrent.contents.private
    ? []
    : [...torrent.peers.values()]
        .filter(({ port }) => port > 0)
        .slice(0, TARGET_PEER_COUNT)
        .map(({ address, port }) => ({ address, port }))
}

/** What a running torrent's discovery has in common with the scrapes of a stopped torrent. */
export type PeerDiscovery = Pick<ActiveDiscovery, 'trackerStatuses' | 'stop'> & Partial<ActiveDiscovery>

/** Periodically scrapes one tracker for a paused torrent, without looking for peers. */
export function startPeriodicScrape(context: SessionContext, owner: DiscoveredTorrent): PeerDiscovery {
  const { trackerClient, extraTrackerUrls } = context
  const { record, infoHashes } = owner
  let views: readonly TrackerStatus[] = []
  trackerClient.addToAllowlist([...record.trackers, ...record.publishedTo])
  const ownUrls = withPersonalUrls(record.tiers, [...record.trackers, ...extraTrackerUrls]).flat()
  const stop = trackerClient.startPeriodicScrape(
    infoHashes[0]!,
    [...ownUrls, ...record.trackers, ...extraTrackersOf(context, owner)],
    (view) => {
      views = [view]
      owner.onTrackerStatusChange()
    },
  )
  return { trackerStatuses: (withWholeUrls) => (withWholeUrls ? [] : views), stop }
}

/**
 * Pings the DHT nodes that a .torrent file lists (BEP 5), as far as `AddressPolicy` allows their addresses.
 */
export function addDhtNodes(
  { dht, addressPolicy }: SessionContext,
  { isUnlisted }: AnnouncedTorrent,
  { nodes = [] }: Contents & Partial<Pick<Metainfo, 'nodes'>>,
): void {
  if (!dht?.isEnabled || !isSourceAllowed('dht', isUnlisted)) return
  for (const node of nodes.slice(0, MAX_DHT_NODES_FROM_TORRENT))
    void addressPolicy.resolveAllowedAddresses(node).then((resolved) => {
      for (const address of resolved.ok ? resolved.addresses.slice(0, 2) : []) dht.addNode(address, node.port)
    })
}

/** Returns the info-hashes in hex. The record's string is shared instead of copied. */
function swarmsOf({ infoHashes, record: { infoHash } }: DiscoveredTorrent): string[] {
  return infoHashes.map((bytes) => (bytes.toHex() === infoHash ? infoHash : bytes.toHex()))
}

/** Announces a torrent to all permitted sources. As a class, it needs few closures per dormant torrent. */
export class ActiveDiscovery {
  /** In hex, because a `Uint8Array` takes five times as much memory. */
  private swarms: readonly string[]
  private: boolean
  private readonly context: SessionContext
  private readonly owner: DiscoveredTorrent
  /** The counters at the `started` announce. Trackers get the bytes that were transferred since. */
  private readonly totalsAtStart: DiscoveredTorrent['transferTotals']
  readonly announcer: TorrentAnnouncer
  private dhtTorrents: readonly ScheduledTorrent[] = []
  /** Announce tiers of the clusters discovered on the local network. */
  private localTiers: readonly (readonly string[])[] | undefined
  /** Checksums of the peers that the DHT has returned in this period, since the torrent is complete. */
  private knownDhtPeers?: { readonly period: number; readonly keys: number[] }
  private leaveClusters: (() => void) | undefined
  private leaveLsd: (() => void) | undefined

  constructor(context: SessionContext, owner: DiscoveredTorrent) {
    this.context = context
    this.owner = owner
    this.swarms = swarmsOf(owner)
    this.private = owner.isPrivate
    const { uploadedBytes, verifiedBytes } = owner.record
    this.totalsAtStart = { uploadedBytes, verifiedBytes }
    this.announcer = context.trackerClient.addTorrent(this)
    this.subscribe()
  }

  /** Applies new metadata, which can make the torrent private or add an info-hash. */
  onMetadata(): void {
    const swarms = swarmsOf(this.owner)
    if (!this.owner.isPrivate && swarms.length === this.swarms.length) return
    this.unsubscribe()
    this.swarms = swarms
    this.private = this.owner.isPrivate
    if (this.private) this.localTiers = undefined
    this.subscribe()
    this.announcer.reannounce(true)
  }

  private subscribe(): void {
    const { owner } = this
    const { dht, lsd, lanTrackerDiscovery } = this.context
    this.updateTrackers()
    if (dht !== null && isSourceAllowed('dht', owner.isUnlisted))
      this.dhtTorrents = this.swarms.map((swarm) =>
        dht.subscribe(swarm, this, this.announcer.needsOtherPeerSources()),
      )
    if (isSourceAllowed('other-trackers', owner.isUnlisted) && owner.record.tiers.length === 0)
      this.leaveClusters = lanTrackerDiscovery?.subscribe((tiers) => {
        this.localTiers = tiers
        this.updateTrackers()
      })
    if (isSourceAllowed('lsd', owner.isUnlisted))
      this.leaveLsd = lsd?.subscribe(this.infoHashes, (peers) => owner.addCandidatePeers('lsd', peers))
  }

  private unsubscribe(): void {
    for (const torrent of this.dhtTorrents) this.context.dht!.unsubscribe(torrent)
    this.leaveLsd?.()
    this.leaveClusters?.()
    this.dhtTorrents = []
    this.leaveLsd = this.leaveClusters = undefined
  }

  get infoHashes(): Uint8Array[] {
    return this.swarms.map((swarm) => Uint8Array.fromHex(swarm))
  }

  get listenPort(): number {
    return this.context.peerManager.listenPort
  }

  get isDormant(): boolean {
    return this.owner.isDormant
  }

  get needsPeers(): boolean {
    return this.owner.needsPeers
  }

  /** The DHT returns seeders and departed peers at each lookup, so only new peers wake a dormant torrent. */
  onDhtPeers(peers: readonly Candidate[]): void {
    const { owner } = this
    const period = Math.floor(this.context.now() / DHT_WAKE_PERIOD_MS)
    if (this.knownDhtPeers?.period !== period) this.knownDhtPeers = { period, keys: [] }
    const { keys } = this.knownDhtPeers
    const knownCount = keys.length
    for (const { address, port } of owner.record.completedAt === null ? [] : peers) {
      const key = crc32(address, port)
      if (keys.length < TARGET_PEER_COUNT && !keys.includes(key)) keys.push(key)
    }
    if (keys.length > knownCount || !owner.isDormant) owner.addCandidatePeers('dht', peers)
  }

  /**
   * Replaces the tracker list. Listed trackers get no extra announce, except `addedByUser`: the address
   * policy may have blocked those while they came only from the torrent.
   */
  updateTrackers(addedByUser: readonly string[] = []): void {
    const { trackerClient, extraTrackerUrls } = this.context
    const { trackers, tiers, publishedTo } = this.owner.record
    trackerClient.addToAllowlist([...trackers, ...publishedTo])
    const added = [...trackers, ...extraTrackersOf(this.context, this.owner)]
    const extraTiers: (readonly string[])[] = added.map((url) => [url])
    // Skep trackers discovered on the LAN are used only for a torrent without trackers of its own. They are
    // listed after the user's trackers.
    this.announcer.setTiers(
      withPersonalUrls(tiers, [...trackers, ...extraTrackerUrls]),
      extraTiers.concat((tiers.length === 0 && this.localTiers) || []),
      addedByUser,
    )
  }

  trackerStatuses(withWholeUrls?: boolean): readonly TrackerStatus[] {
    return this.announcer.listTrackerStatuses(withWholeUrls)
  }

  dhtStatus(): DhtRow | undefined {
    return this.dhtTorrents[0] && this.context.dht!.statusOf(this.dhtTorrents[0], this.context.now())
  }

  /** Announces to the trackers and the DHT. Returns false if the torrent uses neither. */
  announceNow(): boolean {
    this.announcer.reannounce(true)
    const lookups = this.dhtTorrents.filter((torrent) => this.context.dht!.lookUpNow(torrent))
    return lookups.length + this.trackerStatuses().length > 0
  }

  /** Stops discovery. The `stopped` announces are sent in the background; agent shutdown waits for them. */
  stop(): void {
    this.unsubscribe()
    void this.announcer.stop()
  }

  // The following members are the announcer's `TorrentAnnounceOptions`.

  get peerId(): Uint8Array {
    return this.context.peerManager.peerId
  }

  get completed(): boolean {
    return this.owner.needsCompletedAnnounce
  }

  stats(): AnnounceStats {
    const { transferTotals: totals, leftBytes, isPartialSeed, peerCount } = this.owner
    return {
      uploaded: totals.uploadedBytes - this.totalsAtStart.uploadedBytes,
      downloaded: totals.verifiedBytes - this.totalsAtStart.verifiedBytes,
      left: leftBytes ?? BYTES_LEFT_IF_SIZE_UNKNOWN,
      isSizeUnknown: leftBytes === null,
      isPartialSeed,
      // A seeder asks for peers too, because it must dial the leechers that came first or cannot reach it.
      peersWanted: Math.max(0, TARGET_PEER_COUNT - peerCount),
    }
  }

  onPeers(peers: readonly Candidate[], areSeeds?: boolean): void {
    const { owner } = this
    const dialsSeeders = !this.private && this.context.now() < owner.record.addedAt + DIAL_SEEDERS_MS
    if (!areSeeds || !owner.isDormant || dialsSeeders) owner.addCandidatePeers('tracker', peers)
  }

  onCompletedAcknowledged(): Promise<void> {
    return this.owner.onCompletedAcknowledged()
  }

  onTrackerStatusChange(): void {
    this.owner.onTrackerStatusChange()
    for (const torrent of this.dhtTorrents)
      this.context.dht!.setTrackersFail(torrent, this.announcer.needsOtherPeerSources())
  }
}

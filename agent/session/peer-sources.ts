// A torrent's peer discovery through trackers, the DHT and the local network.
// agent/torrent/state/private-sources.ts decides which sources are allowed. Stopping does not wait for the
// `stopped` announces.

import type { DhtRow } from '@skep/wire/agent/control.ts'
import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { withPersonalUrls } from '@skep/wire/tracker/announce-url.ts'
import type { DhtSubscription } from '../discovery/dht/dht.ts'
import type { AnnounceStats } from '../discovery/trackers/tiers.ts'
import type { TorrentAnnounceOptions, TrackerStatus } from '../discovery/trackers/trackers.ts'
import type { MetadataDownload } from '../engine/metadata-loop.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'
import type { Candidate, PeerDiscoverySource } from '../torrent/state/events.ts'
import { isSourceAllowed } from '../torrent/state/private-sources.ts'
import type { SessionContext } from './context.ts'
import type { TorrentRecord } from './state/state-store.ts'
import { bytesLeftToAnnounce } from './status.ts'

/** Target number of connected peers. An announce requests as many peers as are missing to reach it. */
const TARGET_PEER_COUNT = 50
const MAX_DHT_NODES_FROM_TORRENT = 20

/**
 * The `left` value announced while the size is unknown. It is nonzero so that the agent does not count as a
 * seeder.
 */
const BYTES_LEFT_IF_SIZE_UNKNOWN = 16 * 1024

/** Returns what a torrent lacks, for a tracker announce. Without `run`, its size counts as unknown. */
export function announceStatsOf(
  run: TorrentRun | null,
  magnet: MetadataDownload | null,
): Omit<AnnounceStats, 'uploaded' | 'downloaded'> {
  // A seeder asks for peers too, because it must dial the leechers that came first or cannot reach it.
  const peersWanted = Math.max(
    0,
    TARGET_PEER_COUNT - (run?.torrent.peers.size ?? magnet?.connections.size ?? 0),
  )
  const left = run === null ? BYTES_LEFT_IF_SIZE_UNKNOWN : bytesLeftToAnnounce(run)
  return { left, isPartialSeed: run?.torrent.hasAllWantedPieces === true && left > 0, peersWanted }
}

/** True if the torrent lacks its metadata, or lacks pieces that no peer is sending. */
export const needsPeers = (run: TorrentRun | null): boolean =>
  run === null ||
  !(
    run.torrent.hasAllWantedPieces ||
    run.torrent.peers.values().some((peer) => peer.amInterested && !peer.peerChoking && !peer.isSnubbed)
  )

/**
 * Returns the connected peers to save for the next start. Private torrents save none, because their peers
 * must come from the tracker (BEP 27).
 */
export const recentPeersOf = ({ torrent }: TorrentRun): Candidate[] =>
  torrent.contents.private
    ? []
    : [...torrent.peers.values()]
        .filter(({ port }) => port > 0)
        .slice(0, TARGET_PEER_COUNT)
        .map(({ address, port }) => ({ address, port }))

type PeerDiscoveryOptions = Pick<
  TorrentAnnounceOptions,
  'infoHashes' | 'completed' | 'onCompletedAcknowledged' | 'stats'
> & {
  readonly record: TorrentRecord
  readonly isPrivate: boolean
  readonly needsPeers: () => boolean
  readonly onPeers: (source: PeerDiscoverySource, peers: readonly Candidate[], areSeeds?: boolean) => void
  /** Called when a tracker's status changes. */
  readonly onTrackerStatusChange: () => void
}

export type PeerDiscovery = {
  readonly infoHashes: readonly Uint8Array[]
  readonly isPrivate: boolean
  trackerStatuses(withWholeUrls?: boolean): readonly TrackerStatus[]
  dhtStatus?(): DhtRow | undefined
  /** Announces to the trackers and the DHT. Returns false if the torrent is stopped or uses neither. */
  announceNow(): boolean
  /** Announces that the download has just completed. */
  completed(): void
  /** Replaces the tracker list. Trackers that were already listed get no extra announce. */
  updateTrackers(record: TorrentRecord): void
  /** Stops discovery. The `stopped` announces are sent in the background; agent shutdown waits for them. */
  stop(): void
}

/** Periodically scrapes one tracker for a paused torrent, without looking for peers. */
export function startPeriodicScrape(
  { trackerClient, extraTrackerUrls }: SessionContext,
  {
    infoHashes,
    record,
    isPrivate,
    onTrackerStatusChange,
  }: Pick<PeerDiscoveryOptions, 'infoHashes' | 'record' | 'isPrivate' | 'onTrackerStatusChange'>,
): PeerDiscovery {
  const others = isSourceAllowed('other-trackers', isPrivate) ? extraTrackerUrls : []
  let views: readonly TrackerStatus[] = []
  trackerClient.addToAllowlist(record.trackers)
  const ownUrls = withPersonalUrls(record.tiers, [...record.trackers, ...extraTrackerUrls]).flat()
  const stop = trackerClient.startPeriodicScrape(
    infoHashes[0]!,
    [...ownUrls, ...record.trackers, ...others],
    (view) => {
      views = [view]
      onTrackerStatusChange()
    },
  )
  return {
    infoHashes: [],
    isPrivate,
    trackerStatuses: (withWholeUrls) => (withWholeUrls ? [] : views),
    announceNow: () => false,
    completed: () => {},
    updateTrackers: () => {},
    stop,
  }
}

/**
 * Pings the DHT nodes that a .torrent file lists (BEP 5), as far as `AddressPolicy` allows their addresses.
 */
export function addDhtNodes(
  { dht, addressPolicy }: SessionContext,
  torrent: Pick<Metainfo, 'private'> & Partial<Pick<Metainfo, 'nodes'>>,
): void {
  if (!dht?.isEnabled || !isSourceAllowed('dht', torrent.private)) return
  for (const node of torrent.nodes?.slice(0, MAX_DHT_NODES_FROM_TORRENT) ?? [])
    void addressPolicy.resolveAllowedAddresses(node).then((resolved) => {
      for (const address of resolved.ok ? resolved.addresses.slice(0, 2) : []) dht.addNode(address, node.port)
    })
}

/** Returns the trackers of `--tracker` that a torrent uses. A dataset is private, but has no others. */
const extraTrackersOf = (
  context: SessionContext,
  { isPrivate, record }: PeerDiscoveryOptions,
): readonly string[] =>
  isSourceAllowed('other-trackers', isPrivate) || record.datasetRole === 'version'
    ? context.extraTrackerUrls
    : []

export function startPeerDiscovery(context: SessionContext, options: PeerDiscoveryOptions): PeerDiscovery {
  const { trackerClient, dht, lsd, lanTrackerDiscovery, peerManager, extraTrackerUrls } = context
  const { infoHashes, isPrivate, onPeers, onTrackerStatusChange } = options
  let { record } = options
  let dhtSubscriptions: readonly DhtSubscription[] = []
  const others = isSourceAllowed('other-trackers', isPrivate)
  /** Announce tiers of the clusters discovered on the local network. */
  let localTiers: readonly (readonly string[])[] = []
  const lists = () => {
    trackerClient.addToAllowlist(record.trackers)
    const extraTiers = [...record.trackers, ...extraTrackersOf(context, options)].map((url) => [url])
    const tiers = withPersonalUrls(record.tiers, [...record.trackers, ...extraTrackerUrls])
    // Skep trackers discovered on the LAN are used only for a torrent without trackers of its own. They are
    // listed after the user's trackers.
    return { tiers, extraTiers: record.tiers.length === 0 ? [...extraTiers, ...localTiers] : extraTiers }
  }
  const announced = trackerClient.addTorrent({
    ...options,
    peerId: peerManager.peerId,
    ...lists(),
    private: isPrivate,
    onPeers: (peers, areSeeds) => onPeers('tracker', peers, areSeeds),
    onTrackerStatusChange() {
      onTrackerStatusChange()
      for (const subscription of dhtSubscriptions)
        subscription.trackersFail(announced.needsOtherPeerSources())
    },
  })
  if (dht !== null && isSourceAllowed('dht', isPrivate))
    dhtSubscriptions = infoHashes.map((infoHash) =>
      dht.subscribe({
        infoHash,
        get port() {
          return peerManager.listenPort
        },
        trackersFail: announced.needsOtherPeerSources(),
        needsPeers: options.needsPeers,
        onPeers: (peers) => onPeers('dht', peers),
      }),
    )
  const setLists = (retryUrls: readonly string[] = []): void => {
    const { tiers, extraTiers } = lists()
    announced.setTiers(tiers, extraTiers, retryUrls)
  }
  const leaveClusters =
    others && record.tiers.length === 0
      ? lanTrackerDiscovery?.subscribe((tiers) => {
          localTiers = tiers
          setLists()
        })
      : undefined
  const leaveLocal = isSourceAllowed('lsd', isPrivate)
    ? lsd?.subscribe(infoHashes, (peers) => onPeers('lsd', peers))
    : undefined
  return {
    infoHashes,
    isPrivate,
    trackerStatuses: (withWholeUrls) => announced.listTrackerStatuses(withWholeUrls),
    dhtStatus: () => dhtSubscriptions[0]?.status(context.now()),
    announceNow() {
      announced.announceNow()
      const lookups = dhtSubscriptions.filter((subscription) => subscription.lookUpNow())
      return lookups.length + announced.listTrackerStatuses().length > 0
    },
    completed: () => announced.completed(),
    updateTrackers(now) {
      // Announce again to the trackers that the user has just added. The address policy may have blocked
      // these URLs earlier, when they came only from the torrent and not from the user.
      const retryUrls = now.trackers.filter((url) => !record.trackers.includes(url))
      record = now
      setLists(retryUrls)
    },
    stop() {
      for (const subscription of dhtSubscriptions) subscription.stop()
      leaveLocal?.()
      leaveClusters?.()
      void announced.stop()
    },
  }
}

// A torrent's peer discovery through trackers, the DHT and the local network.
// agent/torrent/state/private-sources.ts decides which sources are allowed. Stopping does not wait for the
// `stopped` announces.

import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { withPersonalUrls } from '@skep/wire/tracker/announce-url.ts'
import type { DhtSubscription } from '../discovery/dht/dht.ts'
import type { AnnounceStats } from '../discovery/trackers/tiers.ts'
import type { TrackerView } from '../discovery/trackers/trackers.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'
import type { Candidate, Source } from '../torrent/state/events.ts'
import { isSourceAllowed } from '../torrent/state/private-sources.ts'
import type { SessionContext } from './context.ts'
import type { TorrentRecord } from './state/state-store.ts'
import { leftBytes } from './status.ts'

/** Target number of connected peers. An announce requests as many peers as are missing to reach it. */
const TARGET_PEER_COUNT = 50
const MAX_DHT_NODES = 20

/**
 * The `left` value announced while the size is unknown. It is nonzero so that the agent does not count as a
 * seeder.
 */
const LEFT_ASSUMED_BYTES = 16 * 1024

/**
 * Returns the statistics for an announce. `run` is null during a metadata download, which has `metadataPeers`
 * connections.
 */
export function announceStatsOf(run: TorrentRun | null, metadataPeers: number): AnnounceStats {
  if (run === null) {
    const peersWanted = Math.max(0, TARGET_PEER_COUNT - metadataPeers)
    return { uploaded: 0, downloaded: 0, left: LEFT_ASSUMED_BYTES, peersWanted }
  }
  const { complete, peers, upBytes, downBytes } = run.torrent
  const peersWanted = complete ? 0 : Math.max(0, TARGET_PEER_COUNT - peers.size)
  const bytesLeft = leftBytes(run)
  return {
    uploaded: upBytes,
    downloaded: downBytes,
    left: bytesLeft,
    isPartialSeed: complete && bytesLeft > 0,
    peersWanted,
  }
}

/**
 * Returns the connected peers to save for the next start. Private torrents save none, because their peers
 * must come from the tracker (BEP 27).
 */
export const peersToRemember = ({ torrent }: TorrentRun): Candidate[] =>
  torrent.contents.private
    ? []
    : [...torrent.peers.values()]
        .filter(({ port }) => port > 0)
        .slice(0, TARGET_PEER_COUNT)
        .map(({ address, port }) => ({ address, port }))

export type PeerDiscoveryOptions = {
  /** The 20-byte info-hashes. A hybrid torrent has two. */
  readonly infoHashes: readonly Uint8Array[]
  readonly record: Pick<TorrentRecord, 'tiers' | 'trackers'>
  readonly isPrivate: boolean
  /** An earlier session finished the download, and no tracker has acknowledged `completed` yet. */
  readonly completed: boolean
  readonly onCompletedAcknowledged: () => Promise<void>
  readonly stats: () => AnnounceStats
  readonly onPeers: (source: Source, peers: readonly Candidate[]) => void
  /** Called when a tracker's status changes. */
  readonly onTrackerChange: () => void
}

export type PeerDiscovery = {
  readonly infoHashes: readonly Uint8Array[]
  readonly isPrivate: boolean
  trackers(): readonly TrackerView[]
  /** Announces that the download has just completed. */
  completed(): void
  /** Updates the tracker list. Trackers that remain are not announced to again. */
  updateTrackers(record: Pick<TorrentRecord, 'tiers' | 'trackers'>): void
  /** Stops discovery. The `stopped` announces are sent in the background; agent shutdown waits for them. */
  stop(): void
}

/** Periodically scrapes one tracker for a paused torrent, without looking for peers. */
export function watchSwarm(
  { trackers, extraTrackers }: SessionContext,
  {
    infoHashes,
    record,
    isPrivate,
    onTrackerChange,
  }: Pick<PeerDiscoveryOptions, 'infoHashes' | 'record' | 'isPrivate' | 'onTrackerChange'>,
): PeerDiscovery {
  const others = isSourceAllowed('other-trackers', isPrivate) ? extraTrackers : []
  let views: readonly TrackerView[] = []
  trackers.allow(record.trackers)
  const ownUrls = withPersonalUrls(record.tiers, [...record.trackers, ...extraTrackers]).flat()
  const stop = trackers.scrape(infoHashes[0]!, [...ownUrls, ...record.trackers, ...others], (view) => {
    views = [view]
    onTrackerChange()
  })
  return {
    infoHashes: [],
    isPrivate,
    trackers: () => views,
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
  if (dht === null || !isSourceAllowed('dht', torrent.private)) return
  for (const node of torrent.nodes?.slice(0, MAX_DHT_NODES) ?? [])
    void addressPolicy.resolve(node).then((resolved) => {
      for (const address of resolved.ok ? resolved.addresses.slice(0, 2) : []) dht.addNode(address, node.port)
    })
}

export function startPeerDiscovery(shared: SessionContext, options: PeerDiscoveryOptions): PeerDiscovery {
  const { trackers, dht, localDiscovery, clusters, peers, extraTrackers } = shared
  const { infoHashes, isPrivate, completed, onCompletedAcknowledged, stats, onPeers, onTrackerChange } =
    options
  let { record } = options
  let dhtSubscriptions: readonly DhtSubscription[] = []
  const others = isSourceAllowed('other-trackers', isPrivate)
  /** Announce tiers of the clusters discovered on the local network. */
  let localTiers: readonly (readonly string[])[] = []
  const lists = () => {
    trackers.allow(record.trackers)
    const extraTiers = [...record.trackers, ...(others ? extraTrackers : [])].map((url) => [url])
    const tiers = withPersonalUrls(record.tiers, [...record.trackers, ...extraTrackers])
    // Local clusters are the last resort for a torrent without its own trackers, after the user's trackers.
    return { tiers, extraTiers: record.tiers.length === 0 ? [...extraTiers, ...localTiers] : extraTiers }
  }
  const announced = trackers.add({
    peerId: peers.peerId,
    infoHashes,
    ...lists(),
    private: isPrivate,
    completed,
    onCompletedAcknowledged,
    stats,
    onPeers: (peers) => onPeers('tracker', peers),
    onState() {
      onTrackerChange()
      for (const subscription of dhtSubscriptions) subscription.trackersFail(announced.isFailing())
    },
  })
  if (dht !== null && isSourceAllowed('dht', isPrivate))
    dhtSubscriptions = infoHashes.map((infoHash) =>
      dht.subscribe({
        infoHash,
        port: peers.port,
        trackersFail: announced.isFailing(),
        onPeers: (peers) => onPeers('dht', peers),
      }),
    )
  const setLists = (retryUrls: readonly string[] = []): void => {
    const { tiers, extraTiers } = lists()
    announced.setTiers(tiers, extraTiers, retryUrls)
  }
  const leaveClusters =
    others && record.tiers.length === 0
      ? clusters?.subscribe((tiers) => {
          localTiers = tiers
          setLists()
        })
      : undefined
  const leaveLocal = isSourceAllowed('lsd', isPrivate)
    ? localDiscovery?.subscribe(infoHashes, (peers) => onPeers('lsd', peers))
    : undefined
  return {
    infoHashes,
    isPrivate,
    trackers: () => announced.view(),
    completed: () => announced.completed(),
    updateTrackers(now) {
      // Retry the trackers that the user has just added. The address policy may have blocked their URLs while
      // only the torrent listed them.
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

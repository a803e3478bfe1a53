// A torrent's peer discovery through trackers, the DHT and the local network. agent/torrent/state/private-sources.ts decides which
// sources are allowed. Stopping does not wait for the `stopped` announces.

import { withPersonalUrls } from '@skep/wire/tracker/announce-url.ts'
import type { Metainfo } from '@skep/wire/bittorrent/metainfo.ts'
import type { DhtSubscription } from '../discovery/dht/dht.ts'
import type { AnnounceStats } from '../discovery/trackers/tiers.ts'
import type { TrackerView } from '../discovery/trackers/trackers.ts'
import type { TorrentRecord } from './state/state-store.ts'
import { leftBytes } from './status.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'
import type { Shared } from './context.ts'
import type { Candidate, Source } from '../torrent/state/events.ts'
import { mayUse } from '../torrent/state/private-sources.ts'

/** Target number of connected peers. Announces request the difference. */
const PEERS_WANTED = 50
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
    const wanted = Math.max(0, PEERS_WANTED - metadataPeers)
    return { uploaded: 0, downloaded: 0, left: LEFT_ASSUMED_BYTES, wanted }
  }
  const { complete, peers, upBytes, downBytes } = run.torrent
  const wanted = complete ? 0 : Math.max(0, PEERS_WANTED - peers.size)
  const left = leftBytes(run)
  return { uploaded: upBytes, downloaded: downBytes, left, partial: complete && left > 0, wanted }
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
        .slice(0, PEERS_WANTED)
        .map(({ address, port }) => ({ address, port }))

export type PeerDiscoveryOptions = {
  /** The 20-byte info-hashes. A hybrid torrent has two. */
  readonly infoHashes: readonly Uint8Array[]
  readonly kept: Pick<TorrentRecord, 'tiers' | 'trackers'>
  readonly isPrivate: boolean
  /** An earlier session finished the download, and no tracker has acknowledged `completed` yet. */
  readonly completed: boolean
  readonly onCompletedAcknowledged: () => Promise<void>
  readonly facts: () => AnnounceStats
  readonly found: (source: Source, peers: readonly Candidate[]) => void
  /** Called when a tracker's status changes. */
  readonly changed: () => void
}

export type PeerDiscovery = {
  readonly infoHashes: readonly Uint8Array[]
  readonly isPrivate: boolean
  trackers(): readonly TrackerView[]
  /** Announces that the download has just completed. */
  completed(): void
  /** Updates the tracker list. Trackers that remain are not announced to again. */
  tell(kept: Pick<TorrentRecord, 'tiers' | 'trackers'>): void
  /** Stops discovery. The `stopped` announces are sent in the background; agent shutdown waits for them. */
  stop(): void
}

/** Periodically scrapes one tracker for a paused torrent, without looking for peers. */
export function watchSwarm(
  { trackers, extraTrackers }: Shared,
  {
    infoHashes,
    kept,
    isPrivate,
    changed,
  }: Pick<PeerDiscoveryOptions, 'infoHashes' | 'kept' | 'isPrivate' | 'changed'>,
): PeerDiscovery {
  const others = mayUse('other-trackers', isPrivate) ? extraTrackers : []
  let views: readonly TrackerView[] = []
  trackers.name(kept.trackers)
  const own = withPersonalUrls(kept.tiers, [...kept.trackers, ...extraTrackers]).flat()
  const stop = trackers.watch(infoHashes[0]!, [...own, ...kept.trackers, ...others], (view) => {
    views = [view]
    changed()
  })
  return { infoHashes: [], isPrivate, trackers: () => views, completed: () => {}, tell: () => {}, stop }
}

/** Pings the DHT nodes that a .torrent file lists (BEP 5), as far as `Reach` allows their addresses. */
export function addDhtNodes(
  { dht, reach }: Shared,
  torrent: Pick<Metainfo, 'private'> & Partial<Pick<Metainfo, 'nodes'>>,
): void {
  if (dht === null || !mayUse('dht', torrent.private)) return
  for (const node of torrent.nodes?.slice(0, MAX_DHT_NODES) ?? [])
    void reach.resolve(node).then((resolved) => {
      for (const address of resolved.ok ? resolved.addresses.slice(0, 2) : []) dht.addNode(address, node.port)
    })
}

export function startPeerDiscovery(shared: Shared, options: PeerDiscoveryOptions): PeerDiscovery {
  const { trackers, dht, local, clusters, peers, extraTrackers } = shared
  const { infoHashes, isPrivate, completed, onCompletedAcknowledged, facts, found, changed } = options
  let { kept } = options
  let following: readonly DhtSubscription[] = []
  const others = mayUse('other-trackers', isPrivate)
  /** Announce tiers of the clusters discovered on the local network. */
  let localTiers: readonly (readonly string[])[] = []
  const lists = () => {
    trackers.name(kept.trackers)
    const beside = [...kept.trackers, ...(others ? extraTrackers : [])].map((url) => [url])
    const tiers = withPersonalUrls(kept.tiers, [...kept.trackers, ...extraTrackers])
    // Local clusters are the last resort for a torrent without its own trackers, after the user's trackers.
    return { tiers, beside: kept.tiers.length === 0 ? [...beside, ...localTiers] : beside }
  }
  const announced = trackers.add({
    ...{ peerId: peers.peerId, infoHashes, ...lists(), private: isPrivate },
    completed,
    onCompletedAcknowledged,
    facts,
    onPeers: (those) => found('tracker', those),
    onState() {
      changed()
      for (const one of following) one.trackersFail(announced.failing())
    },
  })
  if (dht !== null && mayUse('dht', isPrivate))
    following = infoHashes.map((infoHash) =>
      dht.follow({
        ...{ infoHash, port: peers.port, trackersFail: announced.failing() },
        onPeers: (those) => found('dht', those),
      }),
    )
  const setLists = (retryUrls: readonly string[] = []): void => {
    const { tiers, beside } = lists()
    announced.setTiers(tiers, beside, retryUrls)
  }
  const leaveClusters =
    others && kept.tiers.length === 0
      ? clusters?.follow((tiers) => {
          localTiers = tiers
          setLists()
        })
      : undefined
  const leaveLocal = mayUse('lsd', isPrivate)
    ? local?.follow(infoHashes, (those) => found('lsd', those))
    : undefined
  return {
    ...{ infoHashes, isPrivate },
    trackers: () => announced.view(),
    completed: () => announced.completed(),
    tell(now) {
      // Retry the trackers that the user has just added. Such a URL may have been blocked until the user
      // named it.
      const retryUrls = now.trackers.filter((url) => !kept.trackers.includes(url))
      kept = now
      setLists(retryUrls)
    },
    stop() {
      for (const one of following) one.stop()
      leaveLocal?.()
      leaveClusters?.()
      void announced.stop()
    },
  }
}

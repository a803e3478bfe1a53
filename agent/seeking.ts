// A torrent's ways to peers: its trackers, the DHT, the local network; which of them it may go, ways.ts says.
// Refuses: to wait until all have heard that it rests.

import { withTickets } from '@skep/wire/announce-url.ts'
import type { Metainfo } from '@skep/wire/metainfo.ts'
import type { Following } from './finding/dht/dht.ts'
import type { Facts } from './finding/trackers/tiers.ts'
import type { TrackerView } from './finding/trackers/trackers.ts'
import type { Kept } from './kept.ts'
import { leftBytes } from './rows.ts'
import type { TorrentRun } from './run.ts'
import type { Shared } from './shared.ts'
import type { Candidate, Source } from './torrent/events.ts'
import { mayUse } from './torrent/ways.ts'

/** Peers that are of use at once: so many more are asked for while there are fewer. */
const PEERS_WANTED = 50
const MAX_DHT_NODES = 20

/** What a tracker is told of a torrent whose size is not known: it is no seeder. */
const LEFT_ASSUMED_BYTES = 16 * 1024

/** What trackers are told; `run` null: only its hash is known, and so many peers tell what it holds. */
export function factsOf(run: TorrentRun | null, asked: number): Facts {
  if (run === null) {
    const wanted = Math.max(0, PEERS_WANTED - asked)
    return { uploaded: 0, downloaded: 0, left: LEFT_ASSUMED_BYTES, wanted }
  }
  const { complete, peers, upBytes, downBytes } = run.torrent
  const wanted = complete ? 0 : Math.max(0, PEERS_WANTED - peers.size)
  const left = leftBytes(run)
  return { uploaded: upBytes, downloaded: downBytes, left, partial: complete && left > 0, wanted }
}

/** Only its trackers tell of the peers of a private torrent (BEP 27). */
export const metBy = ({ torrent }: TorrentRun): Candidate[] =>
  torrent.contents.private
    ? []
    : [...torrent.peers.values()]
        .filter(({ port }) => port > 0)
        .slice(0, PEERS_WANTED)
        .map(({ address, port }) => ({ address, port }))

export type SeekingOptions = {
  /** 20 bytes each: a hybrid torrent has two. */
  readonly infoHashes: readonly Uint8Array[]
  readonly kept: Pick<Kept, 'tiers' | 'trackers'>
  readonly isPrivate: boolean
  /** An earlier session finished the download, and no tracker has acknowledged `completed` yet. */
  readonly completed: boolean
  readonly onCompletedAcknowledged: () => Promise<void>
  readonly facts: () => Facts
  readonly found: (source: Source, peers: readonly Candidate[]) => void
  /** A tracker has said something new. */
  readonly changed: () => void
}

export type Seeking = {
  readonly infoHashes: readonly Uint8Array[]
  readonly isPrivate: boolean
  trackers(): readonly TrackerView[]
  /** All has just come. */
  completed(): void
  /** Its trackers are others now; those that stay are not asked anew. */
  tell(kept: Pick<Kept, 'tiers' | 'trackers'>): void
  /** Trackers are told, and nobody waits for that; the end of all trackers does. */
  stop(): void
}

/** Of a torrent that rests: nobody is looked for, and one of its trackers says now and then how it goes. */
export function watchSwarm(
  { trackers, extraTrackers }: Shared,
  {
    infoHashes,
    kept,
    isPrivate,
    changed,
  }: Pick<SeekingOptions, 'infoHashes' | 'kept' | 'isPrivate' | 'changed'>,
): Seeking {
  const others = mayUse('other-trackers', isPrivate) ? extraTrackers : []
  let heard: readonly TrackerView[] = []
  trackers.name(kept.trackers)
  const own = withTickets(kept.tiers, [...kept.trackers, ...extraTrackers]).flat()
  const stop = trackers.watch(infoHashes[0]!, [...own, ...kept.trackers, ...others], (view) => {
    heard = [view]
    changed()
  })
  return { infoHashes: [], isPrivate, trackers: () => heard, completed: () => {}, tell: () => {}, stop }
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

export function seekPeers(shared: Shared, options: SeekingOptions): Seeking {
  const { trackers, dht, local, clusters, peers, extraTrackers } = shared
  const { infoHashes, isPrivate, completed, onCompletedAcknowledged, facts, found, changed } = options
  let { kept } = options
  let following: readonly Following[] = []
  const others = mayUse('other-trackers', isPrivate)
  /** Of clusters on the local network. */
  let near: readonly (readonly string[])[] = []
  const lists = () => {
    trackers.name(kept.trackers)
    const beside = [...kept.trackers, ...(others ? extraTrackers : [])].map((url) => [url])
    const tiers = withTickets(kept.tiers, [...kept.trackers, ...extraTrackers])
    // The last resort of a torrent without a tracker of its own: asked where the user's are of no use.
    return { tiers, beside: kept.tiers.length === 0 ? [...beside, ...near] : beside }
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
  const setLists = (anew: readonly string[] = []): void => {
    const { tiers, beside } = lists()
    announced.setTiers(tiers, beside, anew)
  }
  const leaveClusters =
    others && kept.tiers.length === 0
      ? clusters?.follow((tiers) => {
          near = tiers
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
      // One that only the user may name has failed until then.
      const anew = now.trackers.filter((url) => !kept.trackers.includes(url))
      kept = now
      setLists(anew)
    },
    stop() {
      for (const one of following) one.stop()
      leaveLocal?.()
      leaveClusters?.()
      void announced.stop()
    },
  }
}

// Limits how many dormant torrents are open only to dial the peers of a tracker or the DHT. After a start, a
// whole library gets such peers at once, and most of them are unreachable. A peer that connects never waits
// here.

import type { Candidate, PeerDiscoverySource } from '../torrent/state/events.ts'

/** As many as there can be half-open connections. */
export const MAX_DIALING_TORRENTS = 50
/** A torrent that cannot open its files or finish its dials gives up its turn after this time. */
const MAX_TURN_SECONDS = 30

export type Sleeper = {
  /** `idle` if the torrent has no connection and no dial, also because it has stopped. */
  readonly dialStatus: 'dialing' | 'connected' | 'idle'
  wakeAndDial(source: PeerDiscoverySource, peers: readonly Candidate[]): void
  /** Lets the torrent become dormant without the usual delay. */
  rest(): void
}

export class WakeUpQueue {
  /** The latest peers from each source, so a torrent has one entry of limited size. */
  private readonly waiting = new Map<Sleeper, Map<PeerDiscoverySource, readonly Candidate[]>>()
  /** The torrents whose turn it is, and for how many seconds it has been. */
  private readonly turns = new Map<Sleeper, number>()

  add(torrent: Sleeper, source: PeerDiscoverySource, peers: readonly Candidate[]): void {
    if (this.turns.has(torrent)) torrent.wakeAndDial(source, peers)
    else this.waiting.getOrInsert(torrent, new Map()).set(source, peers)
    this.startTurns()
  }

  /** Forgets a torrent that has left its swarm, together with that swarm's peers. */
  delete(torrent: Sleeper): void {
    this.waiting.delete(torrent)
    this.turns.delete(torrent)
  }

  /** Call it once per second. An idle torrent keeps its turn, and can dial again, while no other waits. */
  tick(): void {
    for (const [torrent, seconds] of this.turns) {
      const { dialStatus } = torrent
      const mustYield = dialStatus === 'idle' && this.waiting.size > 0
      if (mustYield) torrent.rest()
      if (mustYield || dialStatus === 'connected' || seconds >= MAX_TURN_SECONDS) this.turns.delete(torrent)
      else this.turns.set(torrent, seconds + 1)
    }
    this.startTurns()
  }

  private startTurns(): void {
    for (const [torrent, peersBySource] of this.waiting) {
      if (this.turns.size >= MAX_DIALING_TORRENTS) return
      this.waiting.delete(torrent)
      this.turns.set(torrent, 0)
      for (const [source, peers] of peersBySource) torrent.wakeAndDial(source, peers)
    }
  }
}

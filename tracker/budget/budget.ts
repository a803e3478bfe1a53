// Who is served last when there is not enough for all: the addresses, networks and torrents that asked for
// most lately. While there is enough nobody is refused anything; when more is asked for than can be had,
// the allowance is half the highest with which the rest fits: what is asked for is counted by the level of
// who asks. So whoever asks little never notices, however many ask too much, and a flood is out as long as
// it lasts. Refuses: to know what is asked for, clocks, chance.

import { addressClass4, addressClass6, PUBLIC } from '../swarm/address.ts'
import { EPOCH_MS, Levels } from './levels.ts'
import { Senders } from './senders.ts'

/** Whose change was not stored is asked to come again this soon, if the interval is longer, seconds. */
export const HELD_SECONDS = 300
/** Between two looks at whether there was enough, milliseconds. */
export const LOOK_MS = 20
/** Longer than this between two looks: nothing was scarce, milliseconds. */
const IDLE_MS = 1000
/** Nobody is held to less than this, and to nothing at `FREE`. */
const LEAST = 16
const FREE = 2 ** 30
/**
 * When a flood begins its addresses have no level yet. For so long, and not again before so long a calm, they
 * are known by more than BURST requests within about BURST_MS; milliseconds.
 */
const ONSET_MS = 1000
const CALM_MS = 2000
const BURST = 3
const BURST_MS = 200
/** By how much what can be had is believed to rise with each look at which it was enough: twice in 1.4 s. */
const RISE = 1.01
/** What is left of what was asked for with each look: a flood is noticed with the first one. */
const FADE = 1 / 2
/** Steps of levels in which it is counted: four an octave. */
const STEPS = 32 * 4
/** A torrent has as much as 128 addresses: half the world may want it. */
const TORRENT_SHIFT = 7

/** While more requests wait than this there is not enough, whatever was granted. */
const WAITING_MOST = 2048

/** About as long as a peer is kept that says nothing more, milliseconds. */
const PEER_LIFE_MS = 3_600_000

/**
 * Changes of one address for one torrent in the life of a peer, at most: 500 people behind it may each come,
 * complete, leave and come again. So it never has more peers there, nor all of a large swarm. On networks of
 * one's own there is no such limit: whole towns of test clients live there.
 */
const SWARM_MOST = 4096

const ADDRESSES = 1 << 15
const BURSTS = 1 << 12
const TORRENTS = 1 << 12

/** Null where nobody is ever held to anything. */
export const budgetOf = (perSecond: number, seed: number): Budget | null =>
  perSecond === 0 ? null : new Budget(perSecond, seed)

export class Budget {
  /** Level up to which an address is served; FREE: nobody is held to anything. */
  private allowance = FREE
  /** Those below LEAST alone ask for more than can be had. */
  private crowded = false
  private readonly senders: Senders
  /** What each address has asked for just now. */
  private readonly bursts: Levels
  /** Changes of each address in the life of a peer: at least as many as it has peers. */
  private readonly owners: Levels
  /** Most that an address may have of them; Infinity while there is room for all. */
  ownedMost = Number.POSITIVE_INFINITY
  /** Likewise, of each address for each torrent. */
  private readonly inSwarms: Levels
  private readonly torrents: Levels
  /** When there began to be too little, and when there was last. */
  private onsetMs = Number.NEGATIVE_INFINITY
  private scarceMs = Number.NEGATIVE_INFINITY
  private lookedMs = -LOOK_MS
  /** Cost that can be had between two looks, as far as is known, and the most that it is ever taken for. */
  private room: number
  private readonly most: number
  /** Cost of what was granted since the last look. */
  private granted = 0
  /** Cost asked for lately, by the level of who asked, and how many looks it is of. */
  private readonly lately = new Float64Array(STEPS)
  private looks = 0
  private epoch = 0
  /** Refused since it was made. */
  refused = 0

  /** `perSecond`: cost that all together may have. */
  constructor(perSecond: number, seed: number) {
    this.most = (perSecond * LOOK_MS) / 1000
    this.room = this.most
    this.senders = new Senders(seed, EPOCH_MS)
    this.bursts = new Levels(BURSTS, seed, BURST_MS)
    this.owners = new Levels(ADDRESSES, seed, PEER_LIFE_MS)
    this.inSwarms = new Levels(ADDRESSES, seed, PEER_LIFE_MS)
    this.torrents = new Levels(TORRENTS, seed)
  }

  /** Is anybody held to an allowance now? */
  get scarce(): boolean {
    return this.allowance !== FREE
  }

  /** Once a batch. `waiting`: requests that were granted and not served yet. */
  look(nowMs: number, waiting: number): void {
    const passed = nowMs - this.lookedMs
    if (passed < LOOK_MS) return
    this.lookedMs = nowMs
    this.senders.at(nowMs)
    this.bursts.at(nowMs)
    this.owners.at(nowMs)
    this.inSwarms.at(nowMs)
    this.torrents.at(nowMs)
    // While nobody looked, nobody was counted: what could be had then shows from the next look on.
    if (passed > IDLE_MS) this.granted = 0
    // Looks may be late: what was granted counts for the time it took.
    const looks = Math.min(passed, IDLE_MS) / LOOK_MS
    if (waiting <= WAITING_MOST) this.room = Math.min(this.most, this.room * RISE)
    else if (this.granted > 0) this.room = Math.min(this.most, Math.max(LEAST, this.granted / looks / 2))
    this.granted = 0
    this.age(nowMs)
    this.looks += looks
    const fitting = this.fitting(this.room * this.looks)
    this.crowded = fitting < LEAST
    // The addresses of a flood are spread around their level: half of it is below all of them.
    this.allowance = fitting === FREE ? FREE : Math.max(fitting >> 1, LEAST)
    if (this.scarce) {
      if (nowMs - this.scarceMs > CALM_MS) this.onsetMs = nowMs
      this.scarceMs = nowMs
    }
    this.looks *= FADE
    for (let step = 0; step < STEPS; step++) this.lately[step]! *= FADE
  }

  /** Levels are halved now and then. What was asked for moves with them, or a flood would pass for a look. */
  private age(nowMs: number): void {
    const epoch = Math.floor(nowMs / EPOCH_MS)
    if (epoch === this.epoch + 1) {
      this.lately.copyWithin(0, 4)
      this.lately.fill(0, STEPS - 4)
    }
    this.epoch = epoch
  }

  /** The highest level up to which all that was asked for lately fits into `room`; FREE: all of it. */
  private fitting(room: number): number {
    let sum = 0
    for (let step = 0; step < STEPS; step++) {
      sum += this.lately[step]!
      if (sum > room) return floorOf(step) - 1
    }
    return FREE
  }

  /** Is this address held to its share now? For people. */
  holds(a0: number, a1: number, v6: boolean): boolean {
    return this.scarce && this.senders.charge(a0, a1, v6, 0) > this.allowance
  }

  /**
   * May this one have `cost` more? Addresses as raw network words, IPv4 in `a0` alone; `torrent`: any word of
   * its info_hash that others do not choose, 0: none.
   */
  grants(a0: number, a1: number, v6: boolean, torrent: number, cost: number): boolean {
    const who = v6 ? this.senders.mix(a0, a1) : a0
    const sender = this.senders.charge(a0, a1, v6, cost)
    const bursts = this.bursts.charge(who, cost) > BURST && this.lookedMs - this.onsetMs < ONSET_MS
    const swarm = torrent === 0 ? 0 : this.torrents.charge(torrent, cost)
    if (torrent !== 0 && this.ownsTooMuch(who, torrent, a0, v6)) {
      this.refused++
      return false
    }
    const level = Math.max(sender, swarm >> TORRENT_SHIFT)
    this.lately[stepOf(level)]! += cost
    if (level > this.allowance || (bursts && this.crowded)) {
      this.refused++
      return false
    }
    this.granted += cost
    return true
  }

  private ownsTooMuch(who: number, torrent: number, a0: number, v6: boolean): boolean {
    const here = this.senders.mix(who, torrent)
    if (this.owners.of(who) >= this.ownedMost) return true
    const full = this.inSwarms.of(here) >= SWARM_MOST
    if (full && (v6 ? addressClass6(a0, 0, 0, 1) : addressClass4(a0)) === PUBLIC) return true
    // Only what is granted counts: who is refused comes again, and would never be let in any more.
    this.owners.charge(who, 1)
    this.inSwarms.charge(here, 1)
    return false
  }
}

/** Levels from 4 on have four steps an octave, those below one each. */
const stepOf = (level: number): number => {
  if (level < 4) return level
  const octave = 31 - Math.clz32(level)
  return octave * 4 + ((level >> (octave - 2)) & 3)
}

/** The lowest level of a step. */
const floorOf = (step: number): number => (step < 4 ? step : (4 + (step & 3)) * 2 ** ((step >> 2) - 2))

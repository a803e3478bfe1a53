// What is decided by a datagram's sender alone: those from denied networks are dropped, and where datagrams
// queue, those of whoever sends much wait in a backlog until the others are answered. Reading one costs a
// fifth of answering it, so the kernel's queue, which is one for all, stays short. Refuses: to look at a
// datagram while no network is denied and nothing queues; to drop what there is time for.

import { type Budget, budgetOf } from '../budget/budget.ts'
import { Senders } from '../budget/senders.ts'
import { DENIED, HELD, SERVED, Talkers } from '../budget/talkers.ts'
import { DeniedNetworks } from '../swarm/networks.ts'
import type { Store } from '../swarm/store.ts'
import type { Backlog } from './backlog.ts'
import { type Counts, DENIED_NETWORK, OVER_BUDGET, SERVED_LAST } from './counters.ts'
import { ADDRESS_WORDS, type Inbox } from './slots.ts'
import { ANNOUNCE, bearsEnd } from './words.ts'

/** A batch of so many datagrams has queued: senders are watched from then on, for so many milliseconds. */
const QUEUED = 16
const WATCH_MS = 20_000
/** What a sender has sent is halved this often, milliseconds. */
const EPOCH_MS = 500
/** Up to this level a sender is served at once. A datagram counts 1, and 1 more for each 256 bytes. */
const LIGHT = 3
/** So much of the others is served in a turn: where the socket is empty, and where more waits in it. */
const SHARE = 32
const PRESSED_SHARE = 4
/** In the backlog, milliseconds: by then a level that was above LIGHT is still above 0. */
const WAIT_MOST_MS = 2 * EPOCH_MS
/** Lengths of datagrams that are gone from their slots: the packet's code passes them over. */
const DROPPED = -1
const SET_ASIDE = -2
/** Word 2 of an IPv4-mapped address. */
const MAPPED = -65536

const costOf = (bytes: number): number => 1 + (bytes >> 8)

export type GuardOptions = {
  /** From which on those who ask for most are held to a share; 0: never. */
  readonly changesPerSecond: number
  readonly seed: number
  readonly talkers: SharedArrayBuffer
}

export class Guard {
  /** Of changes; null: nobody is ever held to a share, or served last. */
  readonly changes: Budget | null
  private readonly talkers: Talkers
  private readonly senders: Senders
  private readonly denied: DeniedNetworks
  private readonly counts: Counts
  private queuedMs = Number.NEGATIVE_INFINITY
  private a0 = 0
  private a1 = 0
  private turn = 0

  constructor(counts: Counts, store: Store, { changesPerSecond, seed, talkers }: GuardOptions) {
    this.counts = counts
    this.denied = new DeniedNetworks(store)
    this.changes = budgetOf(changesPerSecond, seed | 1)
    this.senders = new Senders(~seed | 1, EPOCH_MS)
    this.talkers = new Talkers(talkers)
  }

  /** Now and then: which networks are denied now? */
  refresh(nowMs: number): void {
    this.talkers.look(nowMs)
    this.denied.refresh()
  }

  /**
   * Makes of the n datagrams that were received those that are served now: some leave their slots, and some
   * of the backlog come in. `more`: others wait in the socket. Returns how many slots are to be looked at.
   */
  sort(inbox: Inbox, n: number, more: boolean, backlog: Backlog, nowMs: number): number {
    if (this.denied.any) this.deny(inbox, n)
    if (n >= QUEUED && this.changes !== null) this.queuedMs = nowMs
    let share = more ? PRESSED_SHARE : SHARE
    if (nowMs - this.queuedMs < WATCH_MS) {
      this.senders.at(nowMs)
      share = this.setAside(inbox, n, backlog, share, nowMs)
    }
    if (n > 0) this.note(inbox, n)
    const { lengths, slots } = inbox
    let i = 0
    for (; share > 0 && backlog.count > 0 && i < slots; i++) {
      if (i < n && lengths[i * 16 + 14]! >= 0) continue
      if (backlog.shift(inbox, i, nowMs) <= WAIT_MOST_MS) share -= costOf(lengths[i * 16 + 14]!)
      else {
        lengths[i * 16 + 14] = DROPPED
        this.counts[OVER_BUDGET]!++
      }
    }
    return Math.max(i, n)
  }

  private deny(inbox: Inbox, n: number): void {
    for (let i = 0; i < n; i++) {
      if (!this.deniedAt(inbox, i, this.locate(inbox, i))) continue
      inbox.lengths[i * 16 + 14] = DROPPED
      this.counts[DENIED_NETWORK]!++
    }
  }

  /** Those within the share stay where they are, if none waits before them. Returns what is left of it. */
  private setAside(inbox: Inbox, n: number, backlog: Backlog, share: number, nowMs: number): number {
    const { lengths } = inbox
    let left = share
    for (let i = 0; i < n; i++) {
      if (lengths[i * 16 + 14]! < 0) continue
      const cost = costOf(lengths[i * 16 + 14]!)
      const v6 = this.locate(inbox, i)
      const level = this.senders.charge(this.a0, this.a1, v6, cost)
      // Its sender's level may have fallen since an announce was set aside that would undo this one.
      const overtakes = level > cost && backlog.count > 0 && bearsEnd(inbox, i)
      if (level <= LIGHT && !overtakes) continue
      if (left > 0 && backlog.count === 0) {
        left -= cost
        continue
      }
      const kept = backlog.push(inbox, i, level, nowMs)
      lengths[i * 16 + 14] = kept ? SET_ASIDE : DROPPED
      this.counts[kept ? SERVED_LAST : OVER_BUDGET]!++
    }
    return left
  }

  /** One of a batch is a sample of who asks. */
  private note(inbox: Inbox, n: number): void {
    const weight = this.talkers.weight(n)
    if (weight === 0) return
    const i = this.turn++ % n
    const v6 = this.locate(inbox, i)
    const { a0, a1 } = this
    const dropped = inbox.lengths[i * 16 + 14] === DROPPED
    const fate =
      dropped && this.deniedAt(inbox, i, v6)
        ? DENIED
        : dropped || this.changes?.holds(a0, a1, v6) === true
          ? HELD
          : SERVED
    this.talkers.network(a0, a1, v6, weight, fate)
    const w = i * inbox.strideWords
    if (!dropped && inbox.words[w + 2] === ANNOUNCE) this.talkers.torrent(inbox.words, w + 4, weight)
  }

  /** The first words of an address: of IPv4 the only one. Returns whether it is one of IPv6. */
  private locate({ family, from }: Inbox, i: number): boolean {
    const f = i * ADDRESS_WORDS
    this.a1 = 0
    if (family === 4) this.a0 = from[f + 1]!
    // ::ffff:0:0/96 is an IPv4 client on a socket of both families.
    else if ((from[f + 2]! | from[f + 3]!) === 0 && from[f + 4] === MAPPED) this.a0 = from[f + 5]!
    else {
      this.a0 = from[f + 2]!
      this.a1 = from[f + 3]!
      return true
    }
    return false
  }

  private deniedAt({ from }: Inbox, i: number, v6: boolean): boolean {
    const f = i * ADDRESS_WORDS
    return v6
      ? this.denied.denies6(this.a0, this.a1, from[f + 4]!, from[f + 5]!)
      : this.denied.denies4(this.a0)
  }
}

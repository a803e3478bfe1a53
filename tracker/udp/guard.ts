// What is dropped before anything is looked at but the sender: datagrams from denied networks; and while more
// come than can be read, those of whoever sends most. Refuses: to look at a datagram while no network is
// denied and this worker keeps up.

import { Budget, budgetOf } from '../budget/budget.ts'
import { DENIED, HELD, SERVED, Talkers } from '../budget/talkers.ts'
import { DeniedNetworks } from '../swarm/networks.ts'
import type { Store } from '../swarm/store.ts'
import { type Counts, DENIED_NETWORK, OVER_BUDGET } from './counters.ts'
import { ADDRESS_WORDS, type Inbox } from './slots.ts'
import type { UdpSocket } from './socket.ts'
import { ANNOUNCE } from './words.ts'

/** Senders are watched for so long after the last time, milliseconds. */
const WATCH_MS = 20_000
/** Bytes of requests, in 32s: sixteen times these an address has free, some twenty announces in seconds. */
const UNIT = 5
/** Of a receive buffer: some hundred datagrams. */
const QUEUED_MOST_BYTES = 512 * 1024
/** Length of a datagram that was dropped: the packet's code passes it over. */
const DROPPED = -1
/** Word 2 of an IPv4-mapped address. */
const MAPPED = -65536

export type GuardOptions = {
  /** From which on those who ask for most are held to a share; 0: never. */
  readonly changesPerSecond: number
  readonly seed: number
  readonly talkers: SharedArrayBuffer
}

export class Guard {
  /** Datagrams are to be shown to `drop`. */
  active = false
  /** Of changes. */
  readonly changes: Budget | null
  private readonly talkers: Talkers
  /** Null: nobody is ever held to a share. */
  private readonly budget: Budget | null
  private readonly denied: DeniedNetworks
  private readonly counts: Counts
  private behindMs = Number.NEGATIVE_INFINITY
  private behind = false
  private watching = false
  private a0 = 0
  private a1 = 0
  private turn = 0

  constructor(counts: Counts, store: Store, { changesPerSecond, seed, talkers }: GuardOptions) {
    this.counts = counts
    this.denied = new DeniedNetworks(store)
    this.active = this.denied.any
    this.changes = budgetOf(changesPerSecond, seed | 1)
    this.budget = this.changes === null ? null : new Budget(Number.POSITIVE_INFINITY, ~seed | 1, UNIT)
    this.talkers = new Talkers(talkers)
  }

  /** Now and then: which networks are denied now? */
  refresh(nowMs: number): void {
    this.talkers.look(nowMs)
    this.denied.refresh()
    if (this.denied.any) this.active = true
  }

  /** A batch was full. In a flood of changes a few more like it are too long a wait for everybody else. */
  filled(socket: Pick<UdpSocket, 'queuedBytes' | 'receiveBufferBytes'>): void {
    // The kernel lets twice the size of a buffer wait.
    const mostBytes = Math.min(QUEUED_MOST_BYTES, 1.5 * socket.receiveBufferBytes)
    if (this.changes?.scarce === true && (socket.queuedBytes?.() ?? 0) > mostBytes) this.changes.press()
  }

  /** More comes by a socket than this worker reads. */
  fellBehind(nowMs: number): void {
    if (this.budget === null) return
    this.behind = true
    this.behindMs = nowMs
    this.active = true
  }

  /** Once a turn, while active. */
  look(nowMs: number): void {
    this.watching = nowMs - this.behindMs < WATCH_MS
    this.active = this.watching || this.denied.any
    if (this.budget?.look(nowMs, this.behind ? Number.POSITIVE_INFINITY : 0) === true) this.behind = false
  }

  /** Once a batch of n datagrams, `drop` before it: one of them is a sample of who asks. */
  note(inbox: Inbox, n: number): void {
    const weight = this.talkers.weight(n)
    if (weight === 0) return
    const i = this.turn++ % n
    const v6 = this.locate(inbox, i)
    const { a0, a1 } = this
    const dropped = inbox.lengths[i * 16 + 14]! < 0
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

  /** Drops what nobody shall look at of the first n datagrams. */
  drop(inbox: Inbox, n: number): void {
    const { counts, denied } = this
    const { lengths } = inbox
    const budget = this.watching ? this.budget : null
    for (let i = 0; i < n; i++) {
      const v6 = this.locate(inbox, i)
      if (denied.any && this.deniedAt(inbox, i, v6)) {
        lengths[i * 16 + 14] = DROPPED
        counts[DENIED_NETWORK]!++
      } else if (budget?.grants(this.a0, this.a1, v6, 0, 1 + (lengths[i * 16 + 14]! >> 5)) === false) {
        lengths[i * 16 + 14] = DROPPED
        counts[OVER_BUDGET]!++
      }
    }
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

// Which announces a worker is about to answer, told to swarm/read-ahead.ts: datagrams that have come, or
// changes that are applied. Refuses: to judge them; whoever was not read ahead for is answered all the same.

import * as wire from '@skep/wire/udp-tracker.ts'
import type { Announcer } from '../swarm/announce.ts'
import { IPV6, SEEDER, WORD_ADDRESS, WORD_HASH } from '../swarm/change.ts'
import { AHEAD_MOST, ReadAhead } from '../swarm/read-ahead.ts'
import type { Store } from '../swarm/store.ts'
import type { ChangeRing } from '../threads/ring.ts'
import { ADDRESS_WORDS, type Inbox } from './slots.ts'
import { ANNOUNCE } from './words.ts'

const { ANNOUNCE_BYTES } = wire
/** Announces of a batch for which it pays. */
const LEAST = 4
const MASK = AHEAD_MOST - 1

export class Ahead {
  declare private readonly announcer: Announcer
  declare private readonly ring: ChangeRing
  declare private readonly reader: ReadAhead
  /** By slot of the inbox or the ring: drawn for its answer; 0: nothing was read ahead. */
  private readonly lots = new Int32Array(AHEAD_MOST)

  constructor(parts: { store: Store; announcer: Announcer; ring: ChangeRing }) {
    this.announcer = parts.announcer
    this.ring = parts.ring
    this.reader = new ReadAhead(parts.store)
  }

  /** n datagrams from slot `first` on. Those with an event go to the log before they look at the table. */
  ofDatagrams({ words, strideWords, lengths, from, family }: Inbox, first: number, n: number): void {
    if (n < LEAST) return
    for (let i = first, end = first + Math.min(n, AHEAD_MOST); i < end; i++) {
      const w = i * strideWords
      if (lengths[i * 16 + 14]! < ANNOUNCE_BYTES || words[w + 2] !== ANNOUNCE || words[w + 20] !== 0) continue
      const seeder = (words[w + 16]! | words[w + 17]!) === 0 ? SEEDER : 0
      const word0 = family === 4 ? (words[w + 24]! << 16) | seeder : IPV6
      this.reader.note(i & MASK, words, w + 4, from[i * ADDRESS_WORDS + 1]!, word0, this.draw(i))
    }
    this.reader.forAnswers()
  }

  /** n changes from sequence number `first` on, as far as they make one batch. */
  ofChanges(first: number, n: number): void {
    if (n < LEAST) return
    const { words } = this.ring
    for (let j = 0; j < Math.min(n, AHEAD_MOST); j++) {
      const i = (first + j) | 0
      const at = this.ring.at(i)
      this.reader.note(i & MASK, words, at + WORD_HASH, words[at + WORD_ADDRESS]!, words[at]!, this.draw(i))
    }
    this.reader.forAnswers()
  }

  private draw(slot: number): number {
    const lot = this.announcer.windows.draw()
    this.lots[slot & MASK] = lot
    return lot
  }

  /** The announce in this slot is answered next. */
  take(slot: number): void {
    const { announcer, lots } = this
    const lot = lots[slot & MASK]!
    lots[slot & MASK] = 0
    announcer.windows.lot = lot
    announcer.guess = lot === 0 ? -1 : this.reader.guesses[slot & MASK]!
  }
}

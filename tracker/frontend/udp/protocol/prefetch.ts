// Passes the announces that a UDP worker is about to process to the prefetcher (swarm/machine/prefetch.ts).
// They are either received datagrams or committed changes. Announces that were not prefetched are processed
// normally.

import * as wire from '@skep/wire/tracker/udp-tracker.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../../../swarm/machine/prefetch.ts'
import type { Announcer } from '../../../swarm/queries/announce.ts'
import { IPV6, SEEDER, WORD_ADDRESS, WORD_HASH } from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import type { ChangeRing } from '../../../threads/ring.ts'
import { ADDRESS_WORDS, type Inbox } from '../socket/slots.ts'
import { ANNOUNCE } from './constants.ts'

const { ANNOUNCE_BYTES } = wire
/** Minimum batch size for which prefetching pays off. */
const MIN_BATCH = 4
const SLOT_MASK = MAX_PREFETCH_BATCH - 1

export class UdpPrefetcher {
  declare private readonly announcer: Announcer
  declare private readonly ring: ChangeRing
  declare private readonly cachePrefetcher: Prefetcher
  /**
   * For each announce in the batch, the random number that selects its peers, or 0 if it was not prefetched.
   */
  private readonly randomDraws = new Int32Array(MAX_PREFETCH_BATCH)

  constructor(options: { store: Store; announcer: Announcer; ring: ChangeRing }) {
    this.announcer = options.announcer
    this.ring = options.ring
    this.cachePrefetcher = new Prefetcher(options.store)
  }

  /**
   * Loads the swarm data for `n` datagrams from slot `first` into the CPU cache. Skips announces with an
   * event, which go to the log without reading the table.
   */
  prefetchDatagrams({ words, strideWords, lengths, from, family }: Inbox, first: number, n: number): void {
    if (n < MIN_BATCH) return
    for (let i = first, end = first + Math.min(n, MAX_PREFETCH_BATCH); i < end; i++) {
      const w = i * strideWords
      if (lengths[i * 16 + 14]! < ANNOUNCE_BYTES || words[w + 2] !== ANNOUNCE || words[w + 20] !== 0) continue
      const seeder = (words[w + 16]! | words[w + 17]!) === 0 ? SEEDER : 0
      const word0 = family === 4 ? (words[w + 24]! << 16) | seeder : IPV6
      this.cachePrefetcher.register(
        i & SLOT_MASK,
        words,
        w + 4,
        from[i * ADDRESS_WORDS + 1]!,
        word0,
        this.drawRandomForSlot(i),
      )
    }
    this.cachePrefetcher.prefetchForResponses()
  }

  /**
   * Loads the swarm data for up to `n` committed announces from sequence number `first` into the CPU cache.
   */
  prefetchChanges(first: number, n: number): void {
    if (n < MIN_BATCH) return
    const { words } = this.ring
    for (let j = 0; j < Math.min(n, MAX_PREFETCH_BATCH); j++) {
      const i = (first + j) | 0
      const at = this.ring.at(i)
      this.cachePrefetcher.register(
        i & SLOT_MASK,
        words,
        at + WORD_HASH,
        words[at + WORD_ADDRESS]!,
        words[at]!,
        this.drawRandomForSlot(i),
      )
    }
    this.cachePrefetcher.prefetchForResponses()
  }

  private drawRandomForSlot(slot: number): number {
    const randomDraw = this.announcer.selector.drawRandom()
    this.randomDraws[slot & SLOT_MASK] = randomDraw
    return randomDraw
  }

  /**
   * Gives the announcer the torrent and random number that were prefetched for the announce in `slot`. Call
   * right before processing that announce.
   */
  applyHints(slot: number): void {
    const { announcer, randomDraws } = this
    const randomDraw = randomDraws[slot & SLOT_MASK]!
    randomDraws[slot & SLOT_MASK] = 0
    announcer.selector.nextRandom = randomDraw
    announcer.torrentHint = randomDraw === 0 ? -1 : this.cachePrefetcher.torrentHints[slot & SLOT_MASK]!
  }
}

// Passes the announces that a UDP worker is about to process to the prefetcher (swarm/peers/prefetch.ts).
// They are either received datagrams or committed changes. Announces that were not prefetched are processed
// normally.

import { SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import * as wire from '@skep/wire/tracker/udp-tracker.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../../../swarm/peers/prefetch.ts'
import type { Announcer } from '../../../swarm/queries/announce.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  IPV6_FLAG,
  SEEDER_FLAG,
} from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import type { ChangeRing } from '../../../threads/ring.ts'
import type { Inbox } from '../socket/slots.ts'
import { ACTION_ANNOUNCE, REQUEST } from './constants.ts'

const { ANNOUNCE_BYTES } = wire
/** Minimum number of announces in a batch for which prefetching their swarms into the CPU cache pays off. */
const MIN_BATCH_TO_PREFETCH = 4
const SLOT_MASK = MAX_PREFETCH_BATCH - 1

export class UdpPrefetcher {
  declare private readonly announcer: Announcer
  declare private readonly changeRing: ChangeRing
  declare private readonly cachePrefetcher: Prefetcher
  /**
   * For each announce in the batch, the random number that selects its peers, or 0 if it was not prefetched.
   */
  private readonly peerSelectionRandoms = new Int32Array(MAX_PREFETCH_BATCH)

  constructor(options: { store: Store; announcer: Announcer; changeRing: ChangeRing }) {
    this.announcer = options.announcer
    this.changeRing = options.changeRing
    this.cachePrefetcher = new Prefetcher(options.store)
  }

  /**
   * Loads the swarm data for `n` datagrams from slot `first` into the CPU cache. Skips announces with an
   * event, which go to the log without reading the table.
   */
  prefetchDatagrams(inbox: Inbox, first: number, n: number): void {
    const { words, strideWords, senders, family } = inbox
    if (n < MIN_BATCH_TO_PREFETCH) return
    for (let i = first, end = first + Math.min(n, MAX_PREFETCH_BATCH); i < end; i++) {
      const w = i * strideWords
      if (
        inbox.lengthOf(i) < ANNOUNCE_BYTES ||
        words[w + REQUEST.action] !== ACTION_ANNOUNCE ||
        words[w + REQUEST.event] !== 0
      )
        continue
      const seeder = (words[w + REQUEST.left]! | words[w + REQUEST.left + 1]!) === 0 ? SEEDER_FLAG : 0
      const word0 = family === 4 ? (words[w + REQUEST.port]! << 16) | seeder : IPV6_FLAG
      this.cachePrefetcher.queueTorrentForPrefetch(
        i & SLOT_MASK,
        words,
        w + REQUEST.infoHash,
        senders[i * SOCKADDR_WORDS + 1]!,
        word0,
        this.drawPeerSelectionRandom(i),
      )
    }
    this.cachePrefetcher.prefetchForResponses()
  }

  /**
   * Loads the swarm data for up to `n` committed announces from sequence number `first` into the CPU cache.
   */
  prefetchCommitted(first: number, n: number): void {
    if (n < MIN_BATCH_TO_PREFETCH) return
    const { words } = this.changeRing
    for (let j = 0; j < Math.min(n, MAX_PREFETCH_BATCH); j++) {
      const i = (first + j) | 0
      const at = this.changeRing.at(i)
      this.cachePrefetcher.queueTorrentForPrefetch(
        i & SLOT_MASK,
        words,
        at + CHANGE_INFO_HASH_OFFSET,
        words[at + CHANGE_ADDRESS_OFFSET]!,
        words[at]!,
        this.drawPeerSelectionRandom(i),
      )
    }
    this.cachePrefetcher.prefetchForResponses()
  }

  private drawPeerSelectionRandom(slot: number): number {
    const randomDraw = this.announcer.selector.drawRandom()
    this.peerSelectionRandoms[slot & SLOT_MASK] = randomDraw
    return randomDraw
  }

  /**
   * Gives the announcer the torrent and random number that were prefetched for the announce in `slot`. Call
   * right before processing that announce.
   */
  passPrefetchedToAnnouncer(slot: number): void {
    const { announcer, peerSelectionRandoms } = this
    const randomDraw = peerSelectionRandoms[slot & SLOT_MASK]!
    peerSelectionRandoms[slot & SLOT_MASK] = 0
    announcer.selector.predrawnRandom = randomDraw
    announcer.likelyTorrentOffset =
      randomDraw === 0 ? -1 : this.cachePrefetcher.likelyTorrentOffsets[slot & SLOT_MASK]!
  }
}

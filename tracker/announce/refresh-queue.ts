// Queues what a front end replicates without waiting: timestamps, and the amounts of anonymous peers. Each
// item in the ring is the type of a batch part, and then an item of that part (swarm/entries/entry.ts).

import * as entries from '../swarm/entries/entry.ts'
import type { Announcer } from '../swarm/queries/announce.ts'
import { CHANGE, copyRecordToLogFormat } from '../swarm/table/change.ts'
import type { WordRing } from '../threads/ring.ts'
import type { RequestCounts } from './counts.ts'

const { PART_TYPE_PEER_AMOUNTS, PART_TYPE_PEER_REFRESHES, PART_TYPE_REFRESHES_WITHOUT_AMOUNTS } = entries
const { WORDS_PER_QUEUED_REFRESH } = entries

/** Amounts take ten times the room of a timestamp, so they are queued only behind fewer words than this. */
const MAX_BACKLOG_FOR_AMOUNTS = 8192
/** The same for a peer whose timestamp is current. A client that floods thus cannot displace the others. */
const MAX_BACKLOG_FOR_REPEATED_AMOUNTS = 1024

export class RefreshQueue {
  private readonly ring: WordRing
  private readonly counts: RequestCounts
  private readonly item = new Int32Array(1 + CHANGE.wordCount)

  constructor(ring: WordRing, counts: RequestCounts) {
    this.ring = ring
    this.counts = counts
    this.item[0] = PART_TYPE_PEER_AMOUNTS
  }

  /** Queues the renewal of a peer's timestamp. Returns false if the queue is full. */
  addTimestamp(encodedRefresh: number, partType = PART_TYPE_PEER_REFRESHES): boolean {
    const { ring } = this
    if (ring.freeWordCount(WORDS_PER_QUEUED_REFRESH) < WORDS_PER_QUEUED_REFRESH) {
      this.counts.addDroppedRefresh()
      return false
    }
    ring.push(partType)
    ring.push(encodedRefresh)
    return true
  }

  /** Queues the change record at words[at], in which `announcer` has found new amounts. */
  addAmounts(words: Int32Array, at: number, { isTimestampCurrent, encodedPeerRefresh }: Announcer): void {
    const { ring, item } = this
    const maxBacklog = isTimestampCurrent ? MAX_BACKLOG_FOR_REPEATED_AMOUNTS : MAX_BACKLOG_FOR_AMOUNTS
    const needed = Math.max(ring.words.length - maxBacklog, ring.words.length >> 1, item.length)
    if (ring.freeWordCount(needed) >= needed) {
      ring.pushAll(item, 0, 1 + copyRecordToLogFormat(words, at, item, 1))
      return
    }
    this.counts.addDroppedAmounts()
    if (!isTimestampCurrent) this.addTimestamp(encodedPeerRefresh, PART_TYPE_REFRESHES_WITHOUT_AMOUNTS)
  }
}

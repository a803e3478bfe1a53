// UDP requests that wait for another shard. It remembers where their responses go, and joins the parts of a
// scrape. The response leaves through the socket that received the request. Announces allocate nothing.

import { SERVED } from '../../../announce/outcomes.ts'
import { type ForwardQueue, QUEUE_ENTRIES, type ScrapeClient } from '../../../shard/forward/queue.ts'
import * as records from '../../../shard/forward/records.ts'
import { type Inbox, type Outbox, saveReplyAddress } from '../socket/slots.ts'
import { ACTION_SCRAPE, REQUEST, RESPONSE, swapBytes32 } from './constants.ts'
import type { PendingCommits } from './pending.ts'

/** Words per entry before the reply address: the socket index and the transaction ID. */
const RECIPIENT_HEADER_WORDS = 2

type PendingScrape = {
  /** A copy of the recipient, because the entries of the first parts may be reused meanwhile. */
  readonly recipient: Int32Array
  /** Seeders, completed downloads and leechers of each torrent, in network byte order. */
  readonly counts: Int32Array
  missingParts: number
  hasFailedPart: boolean
}

export class ForwardedRequests {
  readonly queue: ForwardQueue
  private readonly recipientWords: number
  private readonly recipientsByEntry: Int32Array
  private readonly scrapePartsByEntry = new Map<number, { scrape: PendingScrape; index: number }>()
  /** The recipient of the current response is at `recipients[recipientOffset]`. */
  private recipients: Int32Array
  private recipientOffset = 0
  /** The scrape that `readNextResponse` has completed, or null if it has read the response to an announce. */
  completedScrape: PendingScrape | null = null

  constructor(queue: ForwardQueue, wordsPerReplyAddress: number) {
    this.queue = queue
    this.recipientWords = RECIPIENT_HEADER_WORDS + wordsPerReplyAddress
    this.recipients = this.recipientsByEntry = new Int32Array(QUEUE_ENTRIES * this.recipientWords)
  }

  /** Remembers that the response for `entry` goes to the sender of datagram `i`. */
  setRecipient(entry: number, inbox: Inbox, i: number, socket: number): void {
    const at = entry * this.recipientWords
    this.recipientsByEntry[at] = socket
    this.recipientsByEntry[at + 1] = inbox.words[i * inbox.strideWords + REQUEST.transactionId]!
    saveReplyAddress(inbox, i, this.recipientsByEntry, at + RECIPIENT_HEADER_WORDS)
  }

  /** Remembers that the response for `entry` goes to the client of a pending commit. */
  setRecipientOfCommit(entry: number, commits: PendingCommits, slot: number): void {
    const at = entry * this.recipientWords
    const { replyAddresses, wordsPerReplyAddress } = commits
    this.recipientsByEntry[at] = commits.socketIndexes[slot]!
    this.recipientsByEntry[at + 1] = commits.transactionIds[slot]!
    for (let j = 0; j < wordsPerReplyAddress; j++)
      this.recipientsByEntry[at + RECIPIENT_HEADER_WORDS + j] =
        replyAddresses[slot * wordsPerReplyAddress + j]!
  }

  /**
   * Forwards the first `count` info_hashes of the scrape in datagram `i`. Returns false if the queue has no
   * room for the first one. If it has no room for a later one, the scrape fails when the others are done.
   */
  tryForwardScrape(
    inbox: Inbox,
    i: number,
    count: number,
    socket: number,
    client: ScrapeClient,
    nowMs: number,
  ): boolean {
    const recipient = new Int32Array(this.recipientWords)
    const w = i * inbox.strideWords
    recipient[0] = socket
    recipient[1] = inbox.words[w + REQUEST.transactionId]!
    saveReplyAddress(inbox, i, recipient, RECIPIENT_HEADER_WORDS)
    const scrape = {
      recipient,
      counts: new Int32Array(count * 3),
      missingParts: 0,
      hasFailedPart: false,
    }
    for (let index = 0; index < count && !scrape.hasFailedPart; index++) {
      const entry = this.queue.tryQueueScrape(inbox.words, w + 4 + 5 * index, client, nowMs)
      if (entry < 0) scrape.hasFailedPart = true
      else this.scrapePartsByEntry.set(entry, { scrape, index: scrape.missingParts++ })
    }
    return scrape.missingParts > 0
  }

  /** Reads up to the next complete response. Returns the index of its socket, or -1 if there is none. */
  readNextResponse(): number {
    const { queue, scrapePartsByEntry } = this
    for (let entry = queue.readResponse(); entry >= 0; entry = queue.readResponse()) {
      const part = scrapePartsByEntry.size === 0 ? undefined : scrapePartsByEntry.get(entry)
      if (part !== undefined) {
        scrapePartsByEntry.delete(entry)
        addScrapePart(part.scrape, part.index, queue.response)
        if (part.scrape.missingParts > 0) continue
      }
      this.completedScrape = part?.scrape ?? null
      this.recipients = part?.scrape.recipient ?? this.recipientsByEntry
      this.recipientOffset = part === undefined ? entry * this.recipientWords : 0
      return this.recipients[this.recipientOffset]!
    }
    return -1
  }

  get transactionId(): number {
    return this.recipients[this.recipientOffset + 1]!
  }

  /**
   * Writes the response to `completedScrape` and returns its length, or 0 for no response. BEP 15 cannot mark
   * a torrent as unavailable, so a scrape with such a torrent gets none.
   */
  writeScrapeResponse(outbox: Outbox): number {
    const { counts, hasFailedPart } = this.completedScrape!
    const o = outbox.queuedCount * outbox.strideWords
    outbox.words[o] = ACTION_SCRAPE
    outbox.words[o + RESPONSE.transactionId] = this.transactionId
    outbox.words.set(counts, o + 2)
    return hasFailedPart ? 0 : 8 + counts.byteLength
  }

  /** Addresses the response of `length` bytes in the outbox's next slot to the current recipient. */
  queueResponse(outbox: Outbox, length: number): void {
    outbox.queueReplyToSavedAddress(this.recipients, this.recipientOffset + RECIPIENT_HEADER_WORDS, length)
  }
}

function addScrapePart(scrape: PendingScrape, index: number, response: Int32Array): void {
  scrape.missingParts--
  if (response[records.RESPONSE_STATUS] !== SERVED) scrape.hasFailedPart = true
  scrape.counts[index * 3] = swapBytes32(response[records.RESPONSE_SEEDERS]!)
  scrape.counts[index * 3 + 1] = swapBytes32(response[records.RESPONSE_COMPLETED]!)
  scrape.counts[index * 3 + 2] = swapBytes32(response[records.RESPONSE_LEECHERS]!)
}

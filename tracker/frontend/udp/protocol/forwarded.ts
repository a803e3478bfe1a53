// UDP requests that wait for another shard. It remembers where their responses go, and joins the parts of a
// scrape. The response leaves through the socket that received the request. Announces allocate nothing.

import { SCRAPE_RESPONSE_BYTES } from '@skep/wire/tracker/udp-tracker.ts'
import { SERVED } from '../../../announce/outcomes.ts'
import { type ForwardQueue, QUEUE_ENTRIES, type ScrapeClient } from '../../../shard/forward/queue.ts'
import * as records from '../../../shard/forward/records.ts'
import { int32 } from '../../../swarm/records/fields.ts'
import { defineRecord } from '../../../swarm/records/record.ts'
import { INFO_HASH_WORDS } from '../../../swarm/records/torrent.ts'
import { type Inbox, type Outbox, saveReplyAddress } from '../socket/slots.ts'
import { ACTION_SCRAPE, REQUEST, RESPONSE, swapBytes32 } from './constants.ts'
import type { PendingCommits } from './pending.ts'

/** The start of a recipient. Its reply address follows. */
const RECIPIENT_HEADER = defineRecord({ socket: int32, transactionId: int32 })
const { socket: SOCKET, transactionId: TRANSACTION_ID } = RECIPIENT_HEADER.offsets
const RECIPIENT_HEADER_WORDS = RECIPIENT_HEADER.wordCount

/** One torrent in a scrape response, in network byte order. */
const SCRAPE_ENTRY = defineRecord({ seeders: int32, completed: int32, leechers: int32 })

type PendingScrape = {
  /** A copy of the recipient, because the entries of the first parts may be reused meanwhile. */
  readonly recipient: Int32Array
  /** One SCRAPE_ENTRY for each torrent. */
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
    this.recipientsByEntry[at + SOCKET] = socket
    this.recipientsByEntry[at + TRANSACTION_ID] = inbox.words[i * inbox.strideWords + REQUEST.transactionId]!
    saveReplyAddress(inbox, i, this.recipientsByEntry, at + RECIPIENT_HEADER_WORDS)
  }

  /** Remembers that the response for `entry` goes to the client of a pending commit. */
  setRecipientOfCommit(entry: number, commits: PendingCommits, slot: number): void {
    const at = entry * this.recipientWords
    const { replyAddresses, wordsPerReplyAddress } = commits
    this.recipientsByEntry[at + SOCKET] = commits.socketIndexes[slot]!
    this.recipientsByEntry[at + TRANSACTION_ID] = commits.transactionIds[slot]!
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
    recipient[SOCKET] = socket
    recipient[TRANSACTION_ID] = inbox.words[w + REQUEST.transactionId]!
    saveReplyAddress(inbox, i, recipient, RECIPIENT_HEADER_WORDS)
    const scrape = {
      recipient,
      counts: new Int32Array(count * SCRAPE_ENTRY.wordCount),
      missingParts: 0,
      hasFailedPart: false,
    }
    for (let index = 0; index < count && !scrape.hasFailedPart; index++) {
      const infoHashAt = w + REQUEST.infoHash + INFO_HASH_WORDS * index
      const entry = this.queue.tryQueueScrape(inbox.words, infoHashAt, client, nowMs)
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
      return this.recipients[this.recipientOffset + SOCKET]!
    }
    return -1
  }

  get transactionId(): number {
    return this.recipients[this.recipientOffset + TRANSACTION_ID]!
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
    outbox.words.set(counts, o + RESPONSE.scrapeEntries)
    return hasFailedPart ? 0 : SCRAPE_RESPONSE_BYTES + counts.byteLength
  }

  /** Addresses the response of `length` bytes in the outbox's next slot to the current recipient. */
  queueResponse(outbox: Outbox, length: number): void {
    outbox.queueReplyToSavedAddress(this.recipients, this.recipientOffset + RECIPIENT_HEADER_WORDS, length)
  }
}

function addScrapePart(scrape: PendingScrape, index: number, response: Int32Array): void {
  scrape.missingParts--
  if (response[records.RESPONSE_STATUS] !== SERVED) scrape.hasFailedPart = true
  const entry = SCRAPE_ENTRY.over(scrape.counts, index * SCRAPE_ENTRY.wordCount)
  entry.seeders = swapBytes32(response[records.RESPONSE_SEEDERS]!)
  entry.completed = swapBytes32(response[records.RESPONSE_COMPLETED]!)
  entry.leechers = swapBytes32(response[records.RESPONSE_LEECHERS]!)
}

// The pages that one peer has lately exchanged offers with, and what has become of its own last offer. The
// caller supplies the time, in milliseconds.

import { ANSWER_TIMEOUT_MS } from './handshakes.ts'

/** The oldest meeting is forgotten to make room. */
const MAX_MEETINGS = 16
/** A sent offer counts as this much later than a received one, so that two pages take turns. */
const TURN_MS = 2000
/** A page that the peer has met is probably linked to it, and then ignores its offer. */
export const KNOWN_PAGE_ANSWER_TIMEOUT_MS = 1500

export class Meetings {
  /** Page IDs (`pageIdOf`), and the time of the last offer to or from each. */
  private readonly pageIds: number[] = []
  private readonly timesMs: number[] = []
  /** The ID of the last offer that was forwarded for the peer. */
  lastOfferId = ''
  /** True once the peer has sent an offer. p2p-media-loader 5 joins without any. */
  hasOffered = false
  /** True once the peer has sent an offer twice, as Trystero does until it gets an answer. */
  repeatsOffers = false
  /** Until this time, a second recipient of the last offer would answer in vain. */
  offerTakenUntilMs = 0

  /** Returns the time of the last offer to or from that page, or 0 if there was none. */
  metAtMs(pageId: number): number {
    const index = this.pageIds.indexOf(pageId)
    return index < 0 ? 0 : this.timesMs[index]!
  }

  recordSentOffer(to: number, offerId: string, nowMs: number): void {
    const untilMs = nowMs + (this.metAtMs(to) > 0 ? KNOWN_PAGE_ANSWER_TIMEOUT_MS : ANSWER_TIMEOUT_MS)
    this.offerTakenUntilMs = Math.max(untilMs, offerId === this.lastOfferId ? this.offerTakenUntilMs : 0)
    this.lastOfferId = offerId
    this.recordMeeting(to, nowMs + TURN_MS)
  }

  recordReceivedAnswer(offerId: string, nowMs: number): void {
    if (offerId === this.lastOfferId) this.offerTakenUntilMs = nowMs + ANSWER_TIMEOUT_MS
  }

  recordMeeting(pageId: number, atMs: number): void {
    const { pageIds, timesMs } = this
    let index = pageIds.indexOf(pageId)
    if (index < 0)
      index = pageIds.length < MAX_MEETINGS ? pageIds.length : timesMs.indexOf(Math.min(...timesMs))
    pageIds[index] = pageId
    timesMs[index] = atMs
  }
}

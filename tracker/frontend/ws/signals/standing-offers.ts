// Passes Trystero's offer on to further pages of its room, one at a time, until one answers. Trystero sends
// one offer per interval, and only a page that has no link to it answers. In a room of ten, its announces
// alone would take 45 s or more to try every link. The caller supplies the time, in milliseconds.

import type { Offer } from '@skep/wire/tracker/web-tracker.ts'
import { isLateBrowser } from '../../../swarm/peers/browser-detail.ts'
import type { OfferRecipient } from '../../../swarm/queries/web-announce.ts'
import { MAX_PAGE_INTERVAL_SECONDS } from '../peers/intervals.ts'
import { KNOWN_PAGE_ANSWER_TIMEOUT_MS, type Meetings } from '../peers/meetings.ts'
import type { WebPeer } from '../peers/registry.ts'

/** Two pages that have exchanged no offer for this long get one, in case they have lost their link. */
const LINK_CHECK_INTERVAL_MS = 21_000
const SCAN_INTERVAL_MS = 500
/** An offer stands until the next announce is due, and this much longer. */
const GRACE_MS = 2000
/** Trystero's has about 1,000 characters. */
const MAX_SDP_LENGTH = 4096

type StandingOffer = {
  readonly offer: Offer
  readonly recipients: readonly OfferRecipient[]
  readonly endsAtMs: number
}

export class StandingOffers {
  private readonly offersBySender = new Map<WebPeer, StandingOffer>()
  private nextCheckAtMs = 0

  /** Keeps the offer if its sender has a short interval. The budget of those limits their number. */
  keep(sender: WebPeer, offer: Offer, candidates: readonly OfferRecipient[], nowMs: number): void {
    // Only the first connection draws on that budget, and another may be an impostor's.
    if (sender.lastAnnouncingClient !== sender.connections[0]) return
    const { intervalMs } = sender.activity
    if (intervalMs > 1000 * MAX_PAGE_INTERVAL_SECONDS || offer.sdp.length > MAX_SDP_LENGTH) return
    const recipients = candidates.filter(({ detail }) => !isLateBrowser(detail))
    this.offersBySender.set(sender, { offer, recipients, endsAtMs: nowMs + intervalMs + GRACE_MS })
  }

  /** Yields the offers that are due, at most twice per second, each with its possible recipients. */
  *due(nowMs: number): Generator<[sender: WebPeer, offer: Offer, recipients: OfferRecipient[]]> {
    if (nowMs < this.nextCheckAtMs) return
    this.nextCheckAtMs = nowMs + SCAN_INTERVAL_MS
    for (const [sender, { offer, recipients, endsAtMs }] of this.offersBySender) {
      const { meetings } = sender
      if (nowMs >= endsAtMs || offer.id !== meetings.lastOfferId) this.offersBySender.delete(sender)
      else if (nowMs >= meetings.offerTakenUntilMs) {
        const due = dueRecipientsOf(meetings, recipients, nowMs)
        if (due.length > 0) yield [sender, offer, due]
      }
    }
  }
}

/**
 * Returns the recipients whose link needs a check, the most urgent first. Pages that met at the same time are
 * checked one after another, so the checks begin early enough that the last one is in time.
 */
function dueRecipientsOf(meetings: Meetings, recipients: readonly OfferRecipient[], nowMs: number) {
  const metAtMs = ({ pageId }: OfferRecipient) => meetings.metAtMs(pageId)
  const queue = recipients.toSorted((a, b) => metAtMs(a) - metAtMs(b))
  const last = queue.findLastIndex((each, position) => {
    const checkAtMs = nowMs + position * KNOWN_PAGE_ANSWER_TIMEOUT_MS
    return metAtMs(each) <= Math.max(0, checkAtMs - LINK_CHECK_INTERVAL_MS)
  })
  return queue.slice(0, last + 1)
}

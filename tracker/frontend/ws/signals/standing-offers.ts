// Passes Trystero's offer on to further pages of its room, one at a time, until one answers. Trystero sends
// one offer per interval, and only a page that has no link to it answers. In a room of ten, its announces
// alone would take 45 s or more to try every link. The caller supplies the time, in milliseconds.

import type { Offer } from '@skep/wire/tracker/web-tracker.ts'
import { isLateBrowser } from '../../../swarm/peers/browser-detail.ts'
import type { OfferRecipient } from '../../../swarm/queries/web-announce.ts'
import { MIN_INTERVAL_SECONDS } from '../peers/intervals.ts'
import type { WebPeer } from '../peers/registry.ts'

/** Two pages that have exchanged no offer for this long get one, in case they have lost their link. */
const LINK_CHECK_INTERVAL_MS = 18_000
/** An offer stands until the next announce is due, and a little longer. */
const LIFETIME_MS = 1000 * MIN_INTERVAL_SECONDS + 2000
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

  /** Keeps the offer if its sender has the shortest interval. The budget of those limits their number. */
  keep(sender: WebPeer, offer: Offer, candidates: readonly OfferRecipient[], nowMs: number): void {
    // Only the first connection draws on that budget, and another may be an impostor's.
    if (sender.lastAnnouncingClient !== sender.connections[0]) return
    if (sender.activity.intervalMs > 1000 * MIN_INTERVAL_SECONDS || offer.sdp.length > MAX_SDP_LENGTH) return
    const recipients = candidates.filter(({ detail }) => !isLateBrowser(detail))
    this.offersBySender.set(sender, { offer, recipients, endsAtMs: nowMs + LIFETIME_MS })
  }

  /** Yields the offers that are due, at most once per second, each with its possible recipients. */
  *due(nowMs: number): Generator<[sender: WebPeer, offer: Offer, recipients: OfferRecipient[]]> {
    if (nowMs < this.nextCheckAtMs) return
    this.nextCheckAtMs = nowMs + 1000
    for (const [sender, { offer, recipients, endsAtMs }] of this.offersBySender) {
      const { meetings } = sender
      if (nowMs >= endsAtMs || offer.id !== meetings.lastOfferId) this.offersBySender.delete(sender)
      else if (nowMs >= meetings.offerTakenUntilMs) {
        const metAtMs = ({ pageId }: OfferRecipient) => meetings.metAtMs(pageId)
        const due = recipients.filter((each) => metAtMs(each) <= Math.max(0, nowMs - LINK_CHECK_INTERVAL_MS))
        if (due.length > 0) yield [sender, offer, due.sort((a, b) => metAtMs(a) - metAtMs(b))]
      }
    }
  }
}

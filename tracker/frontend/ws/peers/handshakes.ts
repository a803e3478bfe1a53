// The WebRTC handshakes of one peer that are in flight. If two peers offer to each other at the same time,
// they get two connections. WebTorrent then closes a different one at each end, and has none. The caller
// supplies the time, in milliseconds.

/** A peer may take 5 s to gather the ICE candidates of its answer. After this, it has ignored the offer. */
export const ANSWER_TIMEOUT_MS = 8000
/** The time from an answer to an open connection. */
const CONNECT_TIMEOUT_MS = 4000
/** The time until a relayed offer has reached the other replica. */
const RELAY_TIMEOUT_MS = 2000
/** The oldest handshake is forgotten to make room. */
const MAX_HANDSHAKES = 32

type Handshake = {
  readonly otherPeerId: string
  /** The ID of an offer that the peer has received, or null for one that it has sent. */
  readonly offerId: string | null
  /** The member that relayed a received offer, or 0 if its sender is connected to this replica. */
  readonly viaMember: number
  endsAtMs: number
  isAnswered?: boolean
}

export class Handshakes {
  /** Oldest first. */
  private handshakes: readonly Handshake[] = []

  recordReceivedOffer(from: string, offerId: string, viaMember: number, nowMs: number): void {
    this.add({ otherPeerId: from, offerId, viaMember, endsAtMs: nowMs + ANSWER_TIMEOUT_MS }, nowMs)
  }

  /** Records an offer that the peer receives through another replica, which also gets the answer. */
  recordOfferElsewhere(from: string, nowMs: number): void {
    this.recordReceivedOffer(from, '', 0, nowMs)
  }

  recordRelayedOffer(to: string, nowMs: number): void {
    this.add({ otherPeerId: to, offerId: null, viaMember: 0, endsAtMs: nowMs + RELAY_TIMEOUT_MS }, nowMs)
  }

  /**
   * Returns the `viaMember` of the offer that the peer answers, or null if that offer is unknown or already
   * has an answer.
   */
  recordAnswer(to: string, offerId: string, nowMs: number): number | null {
    const offer = this.handshakes.findLast((each) => each.otherPeerId === to && each.offerId === offerId)
    if (offer === undefined || offer.isAnswered) return null
    offer.isAnswered = true
    offer.endsAtMs = nowMs + CONNECT_TIMEOUT_MS
    return offer.viaMember
  }

  /** True while an offer from the other peer may still become a connection. */
  hasOfferFrom(peerId: string, nowMs: number): boolean {
    return this.handshakes.some(
      ({ otherPeerId, offerId, endsAtMs }) => nowMs < endsAtMs && offerId !== null && otherPeerId === peerId,
    )
  }

  /** True while an offer to the other peer may be on its way to another replica. */
  hasRelayedOfferTo(peerId: string, nowMs: number): boolean {
    return this.handshakes.some(
      ({ otherPeerId, offerId, endsAtMs }) => nowMs < endsAtMs && offerId === null && otherPeerId === peerId,
    )
  }

  private add(handshake: Handshake, nowMs: number): void {
    const current = this.handshakes.filter(({ endsAtMs }) => nowMs < endsAtMs)
    if (current.push(handshake) > MAX_HANDSHAKES) current.shift()
    this.handshakes = current
  }
}

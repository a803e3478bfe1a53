// Routes WebRTC offers and answers to their recipients, on this replica or through a relay to another. It
// counts each one that it does not deliver, by reason. It has no sockets or timers.
//
// Every member of a swarm knows the others' peer IDs. An offer therefore goes to the socket that announced
// the ID first, or to one from the same address. An answer returns the way that its offer came. A page that
// lists several replicas sends offers through each, so all of them get a notice of an offer to that page.

import { encodeForwardedSignal, type Offer } from '@skep/wire/tracker/web-tracker.ts'
import { MAX_ROOM_SIZE, type OfferHistory } from '../../../swarm/queries/offer-recipients.ts'
import { type OfferRecipient, pageIdOf, type WebAnnouncer } from '../../../swarm/queries/web-announce.ts'
import type { WebCounts } from '../connection/counters.ts'
import type { PeerRegistry, WebPeer } from '../peers/registry.ts'
import { OfferRates } from './offer-rates.ts'
import type { Announce, Answer } from './offers.ts'
import { decodeRelayBody, type Signal, type SignalRelay } from './relay.ts'
import { StandingOffers } from './standing-offers.ts'

/** A relayed offer counts as this many, because its recipient gets others that this replica does not see. */
const RELAYED_OFFER_WEIGHT = 2

type OfferFailure = 'offersCrossing' | 'offersUnreachable' | 'offersWithoutRecipient'

export type SignalRouterOptions = {
  readonly counts: WebCounts
  readonly registry: PeerRegistry
  readonly relay: SignalRelay
  readonly announcer: WebAnnouncer
  /** Called with the key of a peer that the swarm table wrongly lists at this replica. */
  readonly onMissingPeer: (key: string) => void
}

export class SignalRouter {
  private readonly options: SignalRouterOptions
  private readonly offerRates = new OfferRates()
  private readonly standingOffers = new StandingOffers()

  constructor(options: SignalRouterOptions) {
    this.options = options
  }

  historyOf(sender: WebPeer | undefined, nowMs: number): OfferHistory {
    return {
      metAtMs: (pageId) => sender?.meetings.metAtMs(pageId) ?? 0,
      isBusy: (pageId) => this.offerRates.isBusy(pageId, nowMs),
    }
  }

  /**
   * Forwards the offers of an announce to the recipients that the announcer has just selected, except for a
   * repeated offer whose recipient may still answer.
   */
  forwardOffers(announce: Announce, offers: readonly Offer[], nowMs: number): void {
    const { counts, registry, announcer, relay } = this.options
    const sender = registry.get(announce.infoHash + announce.peerId)
    const isRoom = announcer.browserCount <= MAX_ROOM_SIZE
    // A page sends its first offers to all its replicas at once, and they order a room alike. They therefore
    // divide it, except for Trystero's only offer. Later offers reach everyone, in case a replica has failed.
    const isDivided = isRoom && sender?.meetings.hasOffered === false && offers.length > 1
    const recipients = isDivided
      ? announcer.ownShareOfRecipients(announce.peerId, (member) => relay.isReachable(member))
      : announcer.recipients
    if (sender !== undefined && offers.length > 0) sender.meetings.hasOffered = true
    if (sender !== undefined && offers.length === 1) {
      const { meetings } = sender
      const isRepeat = offers[0]!.id === meetings.lastOfferId
      meetings.repeatsOffers ||= isRepeat
      if (meetings.repeatsOffers && isRoom) this.standingOffers.keep(sender, offers[0]!, recipients, nowMs)
      if (isRepeat && nowMs < meetings.offerTakenUntilMs) return void counts.offersRepeated++
    }
    for (const reason of this.distribute(announce, sender, offers, recipients, nowMs)) counts[reason]++
  }

  /** Call several times per second. */
  passOnStandingOffers(nowMs: number): void {
    const { counts, registry } = this.options
    for (const [sender, offer, recipients] of this.standingOffers.due(nowMs)) {
      const key = sender.infoHashAndPeerId
      const ids = { infoHash: key.slice(0, 20), peerId: key.slice(20) }
      if (
        registry.get(key) === sender &&
        this.distribute(ids, sender, [offer], recipients, nowMs).length === 0
      )
        counts.offersPassedOn++
    }
  }

  /**
   * Gives each offer to the first of the remaining recipients that can take it. Returns why the rest failed.
   */
  private distribute(
    { infoHash, peerId: from }: Pick<Announce, 'infoHash' | 'peerId'>,
    sender: WebPeer | undefined,
    offers: readonly Offer[],
    recipients: readonly OfferRecipient[],
    nowMs: number,
  ): OfferFailure[] {
    const failures: OfferFailure[] = []
    let sentCount = 0
    for (const recipient of recipients) {
      const offer = offers[sentCount]
      if (offer === undefined) break
      const to = recipient.peerId
      const failure = sender?.handshakes.hasOfferFrom(to, nowMs)
        ? 'offersCrossing'
        : this.routeOffer(signalOf('offer', infoHash, from, to, offer), sender, recipient, nowMs)
      if (failure !== null) failures.push(failure)
      else {
        sentCount++
        sender?.meetings.recordSentOffer(recipient.pageId, offer.id, nowMs)
      }
    }
    return offers.slice(sentCount).map((_, i) => failures[i] ?? 'offersWithoutRecipient')
  }

  private routeOffer(
    offer: Signal,
    sender: WebPeer | undefined,
    recipient: OfferRecipient,
    nowMs: number,
  ): OfferFailure | null {
    const { registry, announcer } = this.options
    const peer = registry.get(offer.infoHash + offer.to)
    const relayVia = (member: number): boolean => {
      if (!this.tryRelay(member, offer)) return false
      sender?.handshakes.recordRelayedOffer(offer.to, nowMs)
      this.offerRates.record(recipient.pageId, RELAYED_OFFER_WEIGHT, nowMs)
      this.recordOfferElsewhere(peer, offer, nowMs)
      this.sendNotices(offer, recipient, member)
      return true
    }
    const firstMember = announcer.otherMembersOf(recipient.firstOwnerBit)[0]
    const mustUseFirst =
      firstMember !== undefined && !(peer && announcer.isAtAddress(recipient, peer.connections[0]!.from))
    if (mustUseFirst && relayVia(firstMember)) return null
    const failure = peer === undefined ? 'offersUnreachable' : this.deliverOffer(peer, offer, 0, nowMs)
    if (failure === null) this.sendNotices(offer, recipient, 0)
    if (failure !== 'offersUnreachable') return failure
    return announcer.otherMembersOf(recipient.ownerMask).some(relayVia) ? null : failure
  }

  /**
   * Records an offer that its recipient gets through another replica. `peer` is the recipient at this one.
   */
  private recordOfferElsewhere(peer: WebPeer | undefined, { from }: Signal, nowMs: number): void {
    peer?.handshakes.recordOfferElsewhere(from, nowMs)
    peer?.meetings.recordMeeting(pageIdOf(from), nowMs)
  }

  /** Tells the recipient's other replicas of an offer, except the one that it was relayed to. */
  private sendNotices(offer: Signal, { ownerMask }: OfferRecipient, viaMember: number): void {
    const { announcer, relay } = this.options
    for (const member of announcer.otherMembersOf(ownerMask))
      if (member !== viaMember) relay.tryAdd(member, { ...offer, type: 'notice', message: '' })
  }

  private deliverOffer(peer: WebPeer, offer: Signal, viaMember: number, nowMs: number): OfferFailure | null {
    // Two replicas may each have sent an offer before they got the other one. Exactly one drops it.
    if (offer.to < offer.from && peer.handshakes.hasRelayedOfferTo(offer.from, nowMs)) return 'offersCrossing'
    if (!peer.connections[0]!.send(offer.message)) return 'offersUnreachable'
    peer.handshakes.recordReceivedOffer(offer.from, offer.offerId, viaMember, nowMs)
    peer.meetings.recordMeeting(pageIdOf(offer.from), nowMs)
    this.offerRates.record(pageIdOf(offer.to), 1, nowMs)
    this.options.counts.offersDelivered++
    return null
  }

  /** `sender` is the answering peer, unless its connection has not announced it. */
  forwardAnswer({ infoHash, peerId, to, offer }: Answer, sender: WebPeer | undefined, nowMs: number): void {
    const { counts, announcer } = this.options
    const answer = signalOf('answer', infoHash, peerId, to, offer)
    // This replica may not have applied the join of the offer's sender, so the table comes second.
    const viaMember = sender?.handshakes.recordAnswer(to, offer.id, nowMs) ?? 0
    if (this.tryRelay(viaMember, answer)) return
    let isSent = this.deliverAnswer(answer, nowMs)
    if (isSent && sender?.handshakes.hasOfferFrom(to, nowMs)) return
    for (const member of announcer.otherMembersOf(announcer.ownerMaskOf(infoHash, to)))
      isSent = this.tryRelay(member, answer) || isSent
    if (!isSent) counts.answersUndelivered++
  }

  /** Sends an answer on all connections of a peer, because only the peer knows which one sent the offer. */
  private deliverAnswer({ infoHash, to, offerId, message }: Signal, nowMs: number): boolean {
    const peer = this.options.registry.get(infoHash + to)
    peer?.meetings.recordReceivedAnswer(offerId, nowMs)
    let isSent = false
    for (const client of peer?.connections ?? []) isSent = client.send(message) || isSent
    if (isSent) this.options.counts.answersDelivered++
    return isSent
  }

  private tryRelay(member: number, signal: Signal): boolean {
    const isQueued = this.options.relay.tryAdd(member, signal)
    if (isQueued) this.options.counts.relayed++
    return isQueued
  }

  /** Delivers the signals that `member` has relayed for local peers. */
  receiveRelayed(body: string, member: number, nowMs: number): void {
    const { counts, registry, onMissingPeer } = this.options
    for (const signal of decodeRelayBody(body)) {
      const peer = registry.get(signal.infoHash + signal.to)
      if (signal.type === 'notice') {
        this.recordOfferElsewhere(peer, signal, nowMs)
        registry
          .get(signal.infoHash + signal.from)
          ?.meetings.recordSentOffer(pageIdOf(signal.to), signal.offerId, nowMs)
        continue
      }
      counts.relaysReceived++
      if (peer === undefined) onMissingPeer(signal.infoHash + signal.to)
      if (signal.type === 'offer') {
        const failure =
          peer === undefined ? 'offersUnreachable' : this.deliverOffer(peer, signal, member, nowMs)
        if (failure !== null) counts[failure]++
      } else if (!this.deliverAnswer(signal, nowMs)) counts.answersUndelivered++
    }
  }

  /** Counts the signals of a body that the link to another member has dropped. */
  countDropped(body: string): void {
    for (const { type } of decodeRelayBody(body))
      if (type !== 'notice')
        this.options.counts[type === 'offer' ? 'offersLostInRelay' : 'answersUndelivered']++
  }
}

function signalOf(
  type: 'offer' | 'answer',
  infoHash: string,
  from: string,
  to: string,
  offer: Offer,
): Signal {
  const message = encodeForwardedSignal(type, infoHash, from, offer)
  return { type, infoHash, from, to, offerId: offer.id, message }
}

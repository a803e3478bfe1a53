// Bounds the total size of the WebRTC offers and answers that wait for a leader or for their announce to be
// committed.

import type { Offer, WebRequest } from '@skep/wire/tracker/web-tracker.ts'
import type { WebCounts } from '../connection/counters.ts'

/** Maximum total length of waiting SDP text, in characters. */
const MAX_WAITING_SDP_CHARACTERS = 32 * 1024 * 1024

export type Announce = Extract<WebRequest, { kind: 'announce' }>
export type Answer = Extract<WebRequest, { kind: 'answer' }>

export const NO_OFFERS: readonly Offer[] = []

export function offersOf(request: WebRequest): readonly Offer[] {
  return request.kind === 'announce'
    ? request.offers
    : request.kind === 'answer'
      ? [request.offer]
      : NO_OFFERS
}

/** Counts the offers or the answer of a request that has failed. */
export function countRejectedSignals(counts: WebCounts, request: WebRequest): void {
  if (request.kind === 'announce') counts.offersRejected += request.offers.length
  else if (request.kind === 'answer') counts.answersUndelivered++
}

function totalSdpLength(offers: readonly Offer[]): number {
  return offers.reduce((sum, { sdp }) => sum + sdp.length, 0)
}

export class WaitingOfferSizeBudget {
  private waitingSdpLength = 0

  /** Reserves space for the offers. Returns false if they do not fit. */
  tryReserve(offers: readonly Offer[]): boolean {
    const more = totalSdpLength(offers)
    if (this.waitingSdpLength + more > MAX_WAITING_SDP_CHARACTERS) return false
    this.waitingSdpLength += more
    return true
  }

  release(offers: readonly Offer[]): void {
    this.waitingSdpLength -= totalSdpLength(offers)
  }
}

// Hole punching (BEP 55). If a peer cannot be dialed, the agent asks a peer that is connected to both sides
// to act as the relay. The relay tells each side the other's endpoint, and both send uTP packets at the same
// time, which opens both routers. This module decides which messages to send. It has no socket or clock.

import { HOLE_PUNCH_ERROR, type HolePunchMessage } from '@skep/wire/bittorrent/hole-punch.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { maySourceAdvertisePeer } from '../network/address-policy.ts'
import type { Candidate } from '../torrent/state/events.ts'

/** Maximum number of messages per peer and minute that are acted on, so that we cannot flood a host. */
const MAX_MESSAGES_PER_MINUTE = 30
/** Maximum number of remembered endpoints from one peer's PEX messages. The oldest is forgotten first. */
const MAX_PEX_ENDPOINTS = 200

/** A peer connection, as far as hole punching needs it. */
export type HolePunchPeer = {
  readonly transport: Candidate & { readonly isIncoming: boolean; readonly isUtp?: boolean }
  readonly extendedHandshake: { readonly holePunch: number; readonly port: number } | null
  readonly holePunchState: HolePunchState
}

export type HolePunchEffects<P> = {
  send(to: P, message: HolePunchMessage): void
  dial(endpoint: Candidate): void
}

/** The hole punching state of one peer connection. */
export class HolePunchState {
  private readonly pexEndpoints = new Set<string>()
  private minuteStartedAtMs = Number.NEGATIVE_INFINITY
  private messageCount = 0

  /** Records the endpoints that the peer reported by PEX. It can be the relay for those. */
  addPexEndpoints(endpoints: readonly Candidate[]): void {
    for (const { address, port } of endpoints)
      dropOldestBeyond(this.pexEndpoints.add(`${address} ${port}`), MAX_PEX_ENDPOINTS)
  }

  hasReported({ address, port }: Candidate): boolean {
    return this.pexEndpoints.has(`${address} ${port}`)
  }

  /** Counts a message from the peer. Returns false if it exceeds the rate limit. */
  admitMessage(nowMs: number): boolean {
    if (nowMs - this.minuteStartedAtMs >= 60_000) [this.minuteStartedAtMs, this.messageCount] = [nowMs, 0]
    return ++this.messageCount <= MAX_MESSAGES_PER_MINUTE
  }
}

/** True if the peer has advertised the extension. An address with a zone ID cannot be sent in a message. */
export function supportsHolePunch({ extendedHandshake, transport }: HolePunchPeer): boolean {
  return (extendedHandshake?.holePunch ?? 0) > 0 && !transport.address.includes('%')
}

/** Returns the peer that is connected from this endpoint or listens on it. Clients use either port. */
export function findPeerAt<P extends HolePunchPeer>(
  peers: readonly P[],
  { address, port }: Candidate,
): P | undefined {
  return peers.find(
    ({ transport, extendedHandshake }) =>
      transport.address === address && (transport.port === port || extendedHandshake?.port === port),
  )
}

/**
 * Asks a relay for a rendezvous with an unreachable peer. The relay is a peer that reported the target by
 * PEX, or else any peer with the extension. `random` is a number from 0 to 1 that selects among several.
 */
export function requestRendezvous<P extends HolePunchPeer>(
  peers: readonly P[],
  target: Candidate,
  random: number,
  effects: HolePunchEffects<P>,
): void {
  if (findPeerAt(peers, target) !== undefined) return
  const capable = peers.filter(
    (peer) => supportsHolePunch(peer) && maySourceAdvertisePeer(peer.transport.address, target.address),
  )
  const reporters = capable.filter((peer) => peer.holePunchState.hasReported(target))
  const relays = reporters.length > 0 ? reporters : capable
  const relay = relays[Math.floor(random * relays.length)]
  if (relay !== undefined) effects.send(relay, messageAbout('rendezvous', target))
}

/** Handles a message from a peer. Errors are ignored, because the next failed dial asks again. */
export function onHolePunchMessage<P extends HolePunchPeer>(
  peers: readonly P[],
  from: P,
  message: HolePunchMessage,
  nowMs: number,
  effects: HolePunchEffects<P>,
): void {
  if (message.kind === 'error' || !supportsHolePunch(from) || !from.holePunchState.admitMessage(nowMs)) return
  const fromAddress = from.transport.address
  // As with PEX, an Internet peer must not reach, or learn about, the hosts of a private network.
  const isAllowed = message.port > 0 && maySourceAdvertisePeer(fromAddress, message.address)
  const target = findPeerAt(peers, message)
  const refuse = (errorCode: number): void => effects.send(from, { ...message, kind: 'error', errorCode })
  if (message.kind === 'connect') {
    if (isAllowed && target === undefined) effects.dial({ address: message.address, port: message.port })
  } else if (target === from) refuse(HOLE_PUNCH_ERROR.noSelf)
  else if (!isAllowed || !maySourceAdvertisePeer(message.address, fromAddress))
    refuse(HOLE_PUNCH_ERROR.noSuchPeer)
  else if (target === undefined) refuse(HOLE_PUNCH_ERROR.notConnected)
  else if (!supportsHolePunch(target)) refuse(HOLE_PUNCH_ERROR.noSupport)
  else {
    effects.send(target, messageAbout('connect', udpEndpointOf(from)))
    effects.send(from, messageAbout('connect', udpEndpointOf(target)))
  }
}

/**
 * Returns the endpoint for uTP packets. The source port of an incoming TCP connection is of no use for that.
 */
function udpEndpointOf({ transport, extendedHandshake }: HolePunchPeer): Candidate {
  const listenPort = transport.isIncoming && !transport.isUtp ? extendedHandshake?.port : 0
  return { address: transport.address, port: listenPort || transport.port }
}

function messageAbout(kind: HolePunchMessage['kind'], { address, port }: Candidate): HolePunchMessage {
  return {
    kind,
    address,
    port,
    errorCode: 0,
  }
}

// Decides when to contact the router again and what to report about reachability. It performs no I/O.

import type { Reachability, ReachabilityState } from '@skep/wire/agent/reachability.ts'
import { backoffMs } from '@skep/wire/backoff.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'

export const REQUESTED_LIFETIME_SECONDS = 3600
/** Maximum time between requests. It bounds how long a mapping stays lost after the router restarts. */
export const MAX_REFRESH_DELAY_MS = 5 * 60_000
const MIN_REFRESH_DELAY_MS = 1000
const RETRY_BACKOFF = { initialMs: 5000, maxMs: MAX_REFRESH_DELAY_MS }
/** Time for which an incoming connection counts as proof of reachability. */
const PROOF_LIFETIME_MS = 24 * 3600_000

/** Returns the time until a mapping is renewed: half of its granted lifetime (RFC 6886 section 3.3). */
export function renewalDelayMs(lifetimeSeconds: number): number {
  return Math.max(MIN_REFRESH_DELAY_MS, Math.min(MAX_REFRESH_DELAY_MS, lifetimeSeconds * 500))
}

export function retryDelayMs(consecutiveFailures: number): number {
  return backoffMs(RETRY_BACKOFF, consecutiveFailures - 1)
}

export type ReachabilityFacts = Omit<Reachability, 'state'> & {
  readonly isProxied: boolean
  readonly listenHost: string
  readonly isMappingEnabled: boolean
  /** Time since the last TCP connection from the Internet, or Infinity. */
  readonly msSinceIncoming: number
}

export function reachabilityState(facts: ReachabilityFacts): ReachabilityState {
  const { mapping, localAddress } = facts
  if (facts.isProxied) return 'proxied'
  if (scopeOf(facts.listenHost) === 'loopback') return 'loopback'
  if (facts.msSinceIncoming < PROOF_LIFETIME_MS) return 'reachable'
  if (mapping !== null) return scopeOf(mapping.externalAddress ?? '') === 'private' ? 'double-nat' : 'mapped'
  if (scopeOf(localAddress ?? '') === 'global') return 'public-address'
  if (!facts.isMappingEnabled) return 'mapping-off'
  return facts.problem === null ? 'searching' : 'mapping-failed'
}

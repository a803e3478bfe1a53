// Decision logic for Lease-based leader election, without I/O (see leader-elector.ts). Expiry is measured on
// the local clock from when this process last saw the Lease change, so clocks need not be synchronized.

/** The relevant fields of a coordination.k8s.io/v1 Lease. */
export type Lease = {
  /** Holder identity, or '' if the Lease is not held. */
  readonly holder: string
  readonly renewTime: string
  readonly durationSeconds: number
  readonly leaderTransitionCount: number
  readonly resourceVersion: string
}

export const LEASE_SECONDS = 15
/**
 * The leading operator stops if it cannot renew its Lease for this long. This is shorter than the Lease
 * duration, so it stops before another operator can take over.
 */
export const RENEW_DEADLINE_MS = 10_000
export const RETRY_MS = 2000

/** The last observed Lease and the time when that version was first seen. */
export type ObservedLease = { readonly lease: Lease | null; readonly firstSeenAtMs: number }

export const observeLease = (
  before: ObservedLease | null,
  lease: Lease | null,
  nowMs: number,
): ObservedLease =>
  before !== null && before.lease?.resourceVersion === lease?.resourceVersion
    ? before
    : { lease, firstSeenAtMs: nowMs }

export type ElectionAction =
  | { readonly kind: 'create' }
  /** This process already holds the Lease. */
  | { readonly kind: 'renew' }
  /** The Lease is free or expired. */
  | { readonly kind: 'take' }
  | { readonly kind: 'wait' }

export const nextAction = (
  { lease, firstSeenAtMs }: ObservedLease,
  own: string,
  nowMs: number,
): ElectionAction => {
  if (lease === null) return { kind: 'create' }
  if (lease.holder === own) return { kind: 'renew' }
  if (lease.holder === '' || nowMs - firstSeenAtMs > lease.durationSeconds * 1000) return { kind: 'take' }
  return { kind: 'wait' }
}

// Leader election loop: acquires and renews the Lease, or waits for it. The operator stops immediately if it
// loses the Lease, because two operators must never reconcile at the same time. The decision logic is in
// election.ts.

import { ApiError, CONFLICT } from '../api/clients.ts'
import { getOrNull } from './api.ts'
import type { Kube } from './client.ts'
import type { Clock } from './clock.ts'
import {
  LEASE_SECONDS,
  type Lease,
  nextAction,
  type ObservedLease,
  observeLease,
  RENEW_DEADLINE_MS,
  RETRY_MS,
} from './election.ts'
import { pathOf } from './kinds.ts'

export type ElectionOptions = {
  readonly namespace: string
  readonly leaseName: string
  /** Unique holder identity of this process. */
  readonly holderIdentity: string
}

type LeaseObject = {
  readonly metadata: { readonly resourceVersion: string }
  readonly spec?: {
    readonly holderIdentity?: string
    readonly renewTime?: string
    readonly leaseDurationSeconds?: number
    readonly leaseTransitions?: number
  }
}

/**
 * Runs the election until the signal is aborted, then releases the Lease so that another operator can take
 * over immediately. Calls `onChange` whenever the holder changes. Resolves with `lost` if a held Lease could
 * not be renewed; the process must then exit.
 */
export const runLeaderElection = async (
  kube: Pick<Kube, 'request'>,
  election: ElectionOptions,
  clock: Clock,
  signal: AbortSignal,
  onChange: (isLeader: boolean, holder: string) => void,
): Promise<'stopped' | 'lost'> => {
  let watching: ObservedLease | null = null
  let renewedMs: number | null = null
  let lastHolder = ''
  while (!signal.aborted) {
    try {
      watching = observeLease(watching, await readLease(kube, election), clock.nowMs())
      const action = nextAction(watching, election.holderIdentity, clock.nowMs())
      if (renewedMs !== null && action.kind !== 'renew') return 'lost'
      if (action.kind !== 'wait') {
        const requestedMs = clock.nowMs()
        const lease: Lease = await writeLease(kube, election, watching.lease, action.kind !== 'renew')
        watching = observeLease(watching, lease, clock.nowMs())
        // Measure the renew deadline from when the request was sent, since the response may have been
        // delayed.
        renewedMs = requestedMs
      }
      const holder = watching.lease?.holder ?? ''
      if (holder !== lastHolder) onChange(holder === election.holderIdentity, holder)
      lastHolder = holder
    } catch {
      // The Lease request failed or timed out. The loop retries, and a leader gives up at the renew deadline.
    }
    if (renewedMs !== null && clock.nowMs() - renewedMs > RENEW_DEADLINE_MS) return 'lost'
    await clock.wait(RETRY_MS * (0.8 + 0.4 * clock.random()), signal)
  }
  if (renewedMs !== null) await releaseLease(kube, election).catch(() => {})
  return 'stopped'
}

/**
 * Timeout for Lease requests. It is shorter than `RENEW_DEADLINE_MS`, so that there is time to retry a
 * request that hangs.
 */
const LEASE_REQUEST_TIMEOUT_MS = 4000

const readLease = async (
  kube: Pick<Kube, 'request'>,
  { namespace, leaseName }: ElectionOptions,
): Promise<Lease | null> => {
  const object = await getOrNull(
    { request: (request) => kube.request({ ...request, timeoutMs: LEASE_REQUEST_TIMEOUT_MS }) },
    pathOf('Lease', namespace, leaseName),
  )
  return object === null ? null : leaseOf(object as unknown as LeaseObject)
}

const leaseOf = ({ metadata, spec = {} }: LeaseObject): Lease => ({
  holder: spec.holderIdentity ?? '',
  renewTime: spec.renewTime ?? '',
  durationSeconds: spec.leaseDurationSeconds ?? LEASE_SECONDS,
  leaderTransitionCount: spec.leaseTransitions ?? 0,
  resourceVersion: metadata.resourceVersion,
})

const writeLease = async (
  kube: Pick<Kube, 'request'>,
  { namespace, leaseName, holderIdentity }: ElectionOptions,
  before: Lease | null,
  acquired: boolean,
): Promise<Lease> => {
  const now = `${new Date().toISOString().slice(0, 23)}000Z`
  const transitions = (before?.leaderTransitionCount ?? -1) + (acquired ? 1 : 0)
  const spec = {
    holderIdentity,
    leaseDurationSeconds: LEASE_SECONDS,
    renewTime: now,
    ...(acquired ? { acquireTime: now } : {}),
    leaseTransitions: Math.max(0, transitions),
  }
  const head = { apiVersion: 'coordination.k8s.io/v1', kind: 'Lease' }
  const timeoutMs = LEASE_REQUEST_TIMEOUT_MS
  const done =
    before === null
      ? await kube.request({
          method: 'POST',
          path: pathOf('Lease', namespace),
          body: { ...head, metadata: { name: leaseName, namespace }, spec },
          timeoutMs,
        })
      : // The resourceVersion makes the write conditional: the second writer gets 409.
        await kube.request({
          method: 'PATCH',
          path: pathOf('Lease', namespace, leaseName),
          contentType: 'application/merge-patch+json',
          body: { metadata: { resourceVersion: before.resourceVersion }, spec },
          timeoutMs,
        })
  return leaseOf(done as LeaseObject)
}

const releaseLease = async (kube: Pick<Kube, 'request'>, election: ElectionOptions): Promise<void> => {
  const lease = await readLease(kube, election)
  if (lease?.holder !== election.holderIdentity) return
  try {
    await kube.request({
      method: 'PATCH',
      path: pathOf('Lease', election.namespace, election.leaseName),
      contentType: 'application/merge-patch+json',
      body: { metadata: { resourceVersion: lease.resourceVersion }, spec: { holderIdentity: '' } },
      timeoutMs: LEASE_REQUEST_TIMEOUT_MS,
    })
  } catch (error) {
    if (!(error instanceof ApiError) || error.code !== CONFLICT) throw error
  }
}

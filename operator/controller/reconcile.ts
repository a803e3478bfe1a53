// Reconciles one TrackerCluster: observes, plans one step, executes it and writes the status. The status is
// written even if the step fails, and the next reconcile goes on even if the status cannot be written.

import { errorMessageOf, isWriteConflict } from '../api/clients.ts'
import type { ObservedCluster } from '../api/observed.ts'
import type { ReconcilePlan } from '../api/steps.ts'
import type { TrackerCluster, TrackerClusterStatus } from '../api/types.ts'
import { withOutcome } from '../plan/attempts.ts'
import { planReconcile } from '../plan/plan.ts'
import { executeStep } from './act.ts'
import { clusterKey, clusterState, type ReconcileContext } from './context.ts'
import { observeCluster } from './observe.ts'
import { writeStatusIfChanged } from './status.ts'

const STATUS_RETRY_MS = 2000

/** Result of a reconcile, or null if the resource no longer exists. */
export type ReconcileResult = {
  readonly plan: ReconcilePlan
  readonly wroteStatus: boolean
  /** Why the step and the status write failed, or null. */
  readonly stepError: unknown
  readonly statusError: unknown
} | null

/** Reconciles one TrackerCluster. Rejects only if it cannot be observed; the planner retries failed steps. */
export async function reconcileCluster(
  context: ReconcileContext,
  namespace: string,
  name: string,
): Promise<ReconcileResult> {
  const found = context.api.getCached('TrackerCluster', namespace, name)
  if (found === null) {
    context.clusterStates.delete(clusterKey(namespace, name))
    return null
  }
  const state = clusterState(context, found)
  const stored = JSON.stringify([found.metadata.uid, found.status])
  const unsaved = state.unsavedStatus?.stored === stored ? state.unsavedStatus.status : null
  // A recovery deletes volumes, so it advances only by phases that survive a restart of the operator.
  const current = unsaved ? { ...found, status: { ...unsaved, recovery: found.status?.recovery } } : found
  const seen = await observeCluster(context, current)
  const plan = planReconcile(seen, context.nowMs())
  const { resource, stepError } = await executePlan(context, seen, plan)
  const result = { plan, stepError, wroteStatus: false, statusError: null }
  // Write the status only if the watch caches that it was computed from were up to date.
  if (seen.staleCacheReason !== null) return result
  state.unsavedStatus = null
  try {
    const asStored = { ...resource, status: found.status ?? {} }
    return { ...result, wroteStatus: await writeClusterStatusIfChanged(context, asStored, plan.status) }
  } catch (statusError) {
    state.unsavedStatus = { status: plan.status, stored }
    await recordFailure(context, found, 'StatusWriteFailed', statusError)
    const requeueAfterMs = Math.min(plan.requeueAfterMs, STATUS_RETRY_MS)
    return { ...result, plan: { ...plan, requeueAfterMs }, statusError }
  }
}

async function executePlan(context: ReconcileContext, seen: ObservedCluster, plan: ReconcilePlan) {
  const regarding = seen.trackerCluster
  const state = clusterState(context, regarding)
  const outcome = await executeStep(context, seen, plan.step).then(
    (resource) => ({ resource, stepError: null }),
    (stepError: unknown) => ({ resource: regarding, stepError }),
  )
  const { stepError } = outcome
  const error = stepError === null ? '' : errorMessageOf(stepError)
  state.attempts = plan.step.kind === 'none' ? plan.attempts : withOutcome(plan.attempts, error)
  for (const event of plan.events) await context.api.recordEvent({ regarding, ...event })
  // A first failure may come from an outdated report, or from a disruption budget that is not updated yet.
  if (stepError !== null && plan.attempts.at(-1)!.error !== '')
    await recordFailure(context, regarding, 'StepFailed', stepError)
  return outcome
}

/** Records a Warning event, except for a write conflict, which is routine. */
export async function recordFailure(
  { api }: ReconcileContext,
  regarding: TrackerCluster,
  reason: string,
  error: unknown,
) {
  if (!isWriteConflict(error))
    await api.recordEvent({ regarding, type: 'Warning', reason, message: errorMessageOf(error) })
}

/** Writes the status if it changed, and returns whether it did. */
async function writeClusterStatusIfChanged(
  context: ReconcileContext,
  resource: TrackerCluster,
  status: TrackerClusterStatus,
): Promise<boolean> {
  // Skip the status write if a deleted resource has no finalizers left, because it no longer exists.
  const { deletionTimestamp, finalizers = [] } = resource.metadata
  if (deletionTimestamp !== undefined && finalizers.length === 0) return false
  const done = await writeStatusIfChanged(context, resource, status)
  if (done === null) return false
  clusterState(context, resource).recentWrites.recordWrite(
    { ...done, kind: 'TrackerCluster' },
    context.nowMs(),
  )
  return true
}

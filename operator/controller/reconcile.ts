// Reconciles one TrackerCluster: observes, plans one step, executes it and writes the status. The status is
// written even if the step fails.

import { isWriteConflict } from '../api/clients.ts'
import type { ReconcilePlan } from '../api/steps.ts'
import type { TrackerCluster, TrackerClusterStatus } from '../api/types.ts'
import { planReconcile } from '../plan/plan.ts'
import { executeStep } from './act.ts'
import { clusterKey, clusterState, type ReconcileContext } from './context.ts'
import { observeCluster } from './observe.ts'
import { writeStatusIfChanged } from './status.ts'

/** Result of a reconcile, or null if the resource no longer exists. */
export type ReconcileResult = { readonly plan: ReconcilePlan; readonly wroteStatus: boolean } | null

/**
 * Reconciles one TrackerCluster. Rejects if the step or the status write fails, so that the work queue
 * retries with backoff. `onStep` is called with the result of the step, if there is one.
 */
export async function reconcileCluster(
  context: ReconcileContext,
  namespace: string,
  name: string,
  onStep: (step: string, result: 'done' | 'failed') => void = () => {},
): Promise<ReconcileResult> {
  const found = context.api.getCached('TrackerCluster', namespace, name)
  if (found === null) {
    context.clusterStates.delete(clusterKey(namespace, name))
    return null
  }
  const seen = await observeCluster(context, found)
  const planned = planReconcile(seen, context.nowMs())
  let resource = seen.trackerCluster
  let failure: unknown = null
  try {
    resource = await executeStep(context, seen, planned.step)
    if (planned.step.kind !== 'none') clusterState(context, resource).lastStepError = ''
    for (const event of planned.events) await context.api.recordEvent({ regarding: found, ...event })
  } catch (error) {
    failure = error
    const message = errorMessageOf(error)
    // Write conflicts (HTTP 409) are routine, so only other errors are recorded as a Warning event.
    if (!isWriteConflict(error)) {
      clusterState(context, resource).lastStepError = message
      await context.api.recordEvent({
        regarding: found,
        type: 'Warning',
        reason: 'StepFailed',
        message,
      })
    }
  }
  if (planned.step.kind !== 'none') onStep(planned.step.kind, failure === null ? 'done' : 'failed')
  // Write the TrackerCluster's status only if the watch caches that it was computed from were up to date.
  const wroteStatus =
    seen.staleCacheReason === null && (await writeClusterStatusIfChanged(context, resource, planned.status))
  if (failure !== null) throw failure
  return { plan: planned, wroteStatus }
}

export function errorMessageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error)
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

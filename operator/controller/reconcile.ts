// Reconciles one TrackerCluster: observes, plans one step, executes it and writes the status. The status is
// written even if the step fails.

import { ApiError, CONFLICT, type KubeObject } from '../api/clients.ts'
import type { Plan } from '../api/steps.ts'
import type { TrackerCluster, TrackerClusterStatus } from '../api/types.ts'
import { plan } from '../plan/plan.ts'
import { executeStep, StepFailed } from './act.ts'
import { clusterKey, clusterStateOf, type ReconcileContext } from './context.ts'
import { observe } from './observe.ts'
import { writeStatusIfChanged } from './status.ts'

/** Result of a reconcile, or null if the resource no longer exists. */
export type ReconcileResult = { readonly plan: Plan; readonly wroteStatus: boolean } | null

/**
 * Reconciles one TrackerCluster. Rejects if the step or the status write fails, so that the work queue
 * retries with backoff.
 */
export const reconcile = async (
  context: ReconcileContext,
  namespace: string,
  name: string,
): Promise<ReconcileResult> => {
  const found = context.api.cached('TrackerCluster', namespace, name)
  if (found === null) {
    context.clusterStates.delete(clusterKey(namespace, name))
    return null
  }
  const seen = await observe(context, found as unknown as TrackerCluster)
  const planned = plan(seen, context.nowMs())
  let resource = seen.resource
  let failure: unknown = null
  try {
    resource = await executeStep(context, seen, planned.step)
    if (planned.step.kind !== 'none') clusterStateOf(context, resource).lastStepError = ''
    for (const event of planned.events) await context.api.recordEvent({ regarding: found, ...event })
  } catch (error) {
    failure = error
    const message = reasonOf(error)
    // Write conflicts (HTTP 409) are routine, so only other errors are recorded as a Warning event.
    if (!(error instanceof ApiError && error.code === CONFLICT)) {
      clusterStateOf(context, resource).lastStepError = message
      await context.api.recordEvent({ regarding: found, type: 'Warning', reason: 'StepFailed', message })
    }
  }
  // Do not write a status that was computed from a stale cache.
  const wroteStatus = seen.staleCacheReason === null && (await writeStatus(context, resource, planned.status))
  if (failure !== null) throw failure
  return { plan: planned, wroteStatus }
}

export const reasonOf = (error: unknown): string =>
  error instanceof StepFailed || error instanceof ApiError || error instanceof Error
    ? error.message
    : String(error)

/** Writes the status if it changed, and returns whether it did. */
const writeStatus = async (
  context: ReconcileContext,
  resource: TrackerCluster,
  status: TrackerClusterStatus,
): Promise<boolean> => {
  // Skip the status write if a deleted resource has no finalizers left, because it no longer exists.
  const { deletionTimestamp, finalizers = [] } = resource.metadata
  if (deletionTimestamp !== undefined && finalizers.length === 0) return false
  const done = await writeStatusIfChanged(context, resource as unknown as KubeObject, status)
  if (done === null) return false
  clusterStateOf(context, resource).recentWrites.recordWrite(
    { ...done, kind: 'TrackerCluster' },
    context.nowMs(),
  )
  return true
}

// Reconciles one TrackerCluster: observes, plans one step, executes it and writes the status. The status is
// written even if the step fails.

import { ApiError, CONFLICT, type KubeObject } from '../api/clients.ts'
import type { Plan } from '../api/steps.ts'
import type { TrackerCluster, TrackerClusterStatus } from '../api/types.ts'
import { plan } from '../plan/plan.ts'
import { act, StepFailed } from './act.ts'
import { clusterKey, memoryOf, type World } from './context.ts'
import { observe } from './observe.ts'
import { writeIfNew } from './status.ts'

/** Result of a reconcile, or null if the resource no longer exists. */
export type ReconcileResult = { readonly plan: Plan; readonly wroteStatus: boolean } | null

/** Rejects if the step or the status write fails, which makes the queue back off. */
export const reconcile = async (world: World, namespace: string, name: string): Promise<ReconcileResult> => {
  const found = world.api.cached('TrackerCluster', namespace, name)
  if (found === null) {
    world.memories.delete(clusterKey(namespace, name))
    return null
  }
  const seen = await observe(world, found as unknown as TrackerCluster)
  const planned = plan(seen, world.nowMs())
  let resource = seen.resource
  let failure: unknown = null
  try {
    resource = await act(world, seen, planned.step)
    if (planned.step.kind !== 'none') memoryOf(world, resource).failure = ''
    for (const event of planned.events) await world.api.event({ about: found, ...event })
  } catch (error) {
    failure = error
    const message = reasonOf(error)
    // Write conflicts are routine and are not reported.
    if (!(error instanceof ApiError && error.code === CONFLICT)) {
      memoryOf(world, resource).failure = message
      await world.api.event({ about: found, type: 'Warning', reason: 'StepFailed', message })
    }
  }
  // Do not write a status that was computed from a stale cache.
  const wroteStatus = seen.stale === null && (await writeStatus(world, resource, planned.status))
  if (failure !== null) throw failure
  return { plan: planned, wroteStatus }
}

export const reasonOf = (error: unknown): string =>
  error instanceof StepFailed || error instanceof ApiError || error instanceof Error
    ? error.message
    : String(error)

/** Writes the status if it changed, and returns whether it did. */
const writeStatus = async (
  world: World,
  resource: TrackerCluster,
  status: TrackerClusterStatus,
): Promise<boolean> => {
  // The last finalizer was removed, so the resource no longer exists.
  const { deletionTimestamp, finalizers = [] } = resource.metadata
  if (deletionTimestamp !== undefined && finalizers.length === 0) return false
  const done = await writeIfNew(world, resource as unknown as KubeObject, status)
  if (done === null) return false
  memoryOf(world, resource).written.wrote({ ...done, kind: 'TrackerCluster' }, world.nowMs())
  return true
}

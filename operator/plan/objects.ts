// Planner checks that keep the owned objects and Jobs as the spec describes them. Each object is a step of
// its own, so that the API server's refusal of one does not hold back the others.

import type { DriftedObject } from '../api/observed.ts'
import { type PlannerDecision, type PlannerView, stepDecision, waitDecision } from './view.ts'

/** True if a pod of the desired template could not start. */
function isNeededByPods({ kind, isMissing }: DriftedObject): boolean {
  return isMissing && ['ConfigMap', 'Secret', 'ServiceAccount'].includes(kind)
}

export function planApplyOfDriftedObjects({ objectDecisions, observed }: PlannerView): PlannerDecision[] {
  const { driftedObjects } = observed
  const set = driftedObjects.find(({ kind }) => kind === 'StatefulSet')
  const mayApplySet = objectDecisions.mayStartPods && !driftedObjects.some(isNeededByPods)
  // If only one of a replica's two Services could fail over, an apply would undo that.
  const rerouted = observed.perReplicaServices.filter(
    (s) => s.selectedPodOrdinal !== objectDecisions.serviceTargets[s.ordinal],
  )
  const decisions = driftedObjects
    .filter((d) => (d === set ? mayApplySet : !rerouted.some(({ name }) => name === d.name)))
    .map(
      ({ kind, name, isMissing }): PlannerDecision =>
        stepDecision(
          { kind: 'apply', objects: [{ kind, name }], objectDecisions },
          isMissing ? 'Creating' : 'Applying',
          `${isMissing ? 'creating' : 'updating'} ${kind} ${name}`,
          100,
        ),
    )
  // Without a StatefulSet, no deleted pod would return.
  return set?.isMissing && objectDecisions.mayStartPods
    ? [...decisions, waitDecision('Creating', `StatefulSet ${set.name} does not exist yet`)]
    : decisions
}

/** True if a new pod would match the spec and find all objects that it needs. */
export function isPodTemplateCurrent({ observed }: PlannerView): boolean {
  return !observed.driftedObjects.some((d) => d.kind === 'StatefulSet' || isNeededByPods(d))
}

/**
 * Deletes a Job whose pod is refused, or a failed restore, once the spec has changed. The change may be the
 * remedy, but a Job's pod template is immutable.
 */
export function planJobRecreation({ observed, spec }: PlannerView): PlannerDecision[] {
  if (spec.paused) return []
  const { generation } = observed.trackerCluster.metadata
  return observed.jobs
    .filter(({ clusterGeneration = generation }) => clusterGeneration !== generation)
    .filter((job) =>
      job.state === 'failed'
        ? job.purpose === 'restore'
        : job.isWithoutPod && observed.podCreationError !== '',
    )
    .map(({ name }) =>
      stepDecision(
        { kind: 'delete-job', jobName: name },
        'Applying',
        `recreating Job ${name} from the changed spec`,
      ),
    )
}

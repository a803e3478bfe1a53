// Decides whether multicast can be enabled, and computes the MulticastReady condition. If it cannot work, it
// is not rolled out, the condition explains why, and the rest of the spec still applies. This avoids
// replacing a pod with one that cannot be scheduled. A cluster that already has sidecars keeps them when
// nodes change.

import { type SpecWithDefaults, withSpecDefaults } from '../api/defaults.ts'
import type { ObservedInputs, ObservedMulticast } from '../api/observed.ts'
import { type ConditionState, conditionState } from '../api/types.ts'
import type { PlannerView } from './view.ts'

type MulticastRejection = { readonly reason: string; readonly message: string }

/**
 * True if pods get the multicast sidecar. Once enabled, the sidecar stays as long as the spec requests it.
 */
export function shouldAddMulticastSidecar(observed: ObservedInputs): boolean {
  if (observed.multicast === null) return false
  return (
    observed.statefulSet?.hasMulticastSidecar === true ||
    findMulticastRejection(observed, observed.multicast) === null
  )
}

/** Returns why multicast cannot work, or null if no obstacle is known. */
function findMulticastRejection(
  observed: ObservedInputs,
  environment: ObservedMulticast,
): MulticastRejection | null {
  const spec = withSpecDefaults(observed.trackerCluster.spec)
  const { eligibleNodeCount, clustersUsingHostPorts, olderClusterUsingSameGroup, podSecurityLevel } =
    environment
  if (podSecurityLevel === 'baseline' || podSecurityLevel === 'restricted')
    return {
      reason: 'PodSecurity',
      message:
        `namespace ${observed.trackerCluster.metadata.namespace} enforces Pod Security "${podSecurityLevel}", which forbids host networking: ` +
        'label it pod-security.kubernetes.io/enforce=privileged, or move the cluster to a dedicated namespace',
    }
  if (olderClusterUsingSameGroup !== '')
    return {
      reason: 'MulticastGroupInUse',
      message: `TrackerCluster ${olderClusterUsingSameGroup} already listens on ${spec.multicast.group}, so each request would get two responses: choose a different spec.multicast.group`,
    }
  const needed = countNodesNeeded(spec, observed.statefulSet?.replicasWhenNotHibernated ?? 0)
  if (eligibleNodeCount === null || eligibleNodeCount >= needed) return null
  const surge = spec.rollout.surge ? ' (including one for spec.rollout.surge)' : ''
  const held =
    clustersUsingHostPorts.length === 0
      ? ''
      : `; ${clustersUsingHostPorts.join(', ')} uses the same host ports on other nodes`
  return {
    reason: 'TooFewNodes',
    message: `multicast requires one node per replica: ${needed} needed${surge}, ${eligibleNodeCount} available${held}`,
  }
}

function countNodesNeeded(spec: SpecWithDefaults, size: number): number {
  return Math.max(size, spec.autoscaling?.min ?? spec.replicas) + (spec.rollout.surge ? 1 : 0)
}

/**
 * Returns the maximum number of replicas that the eligible nodes can hold, and at least the current size.
 * Returns Infinity if it is unknown or multicast is off.
 */
export function maxSchedulableReplicas(observed: ObservedInputs, spec: SpecWithDefaults): number {
  const nodes = observed.multicast?.eligibleNodeCount ?? null
  if (nodes === null || observed.statefulSet?.hasMulticastSidecar !== true) return Number.POSITIVE_INFINITY
  return Math.max(observed.statefulSet.replicasWhenNotHibernated, nodes - (spec.rollout.surge ? 1 : 0))
}

/**
 * Returns the MulticastReady condition, or null if multicast is disabled. Only the leader's sidecar responds
 * to requests.
 */
export function multicastReadyCondition(v: PlannerView): ConditionState | null {
  const { multicast: environment, statefulSet } = v.observed
  if (environment === null) return null
  const rejection = findMulticastRejection(v.observed, environment)
  // Report a group conflict even if this cluster keeps its sidecars, as it does when an older cluster
  // switches to the same group.
  if (
    rejection !== null &&
    (!v.objectDecisions.hasMulticastSidecar || rejection.reason === 'MulticastGroupInUse')
  )
    return conditionState('False', rejection.reason, rejection.message)
  if (v.pods.size === 0) return conditionState('Unknown', 'Stopped', 'no replicas are running')
  const has = new Map(environment.sidecars.map((s) => [s.ordinal, s.error]))
  if (statefulSet?.hasMulticastSidecar !== true || has.size < v.pods.size)
    return conditionState(
      'Unknown',
      'RollingOut',
      `${has.size} of ${v.pods.size} replicas have the multicast sidecar`,
    )
  if (v.leader === null)
    return conditionState(
      'Unknown',
      'NoLeader',
      "the cluster has no leader, and only the leader's sidecar responds",
    )
  const { group } = v.spec.multicast
  const error = has.get(v.leader.podOrdinal) ?? ''
  if (error !== '')
    return conditionState(
      'False',
      'SidecarFailed',
      `the sidecar of the leader ${v.leader.podName} is not listening: ${error}`,
    )
  return conditionState('True', 'Listening', `the leader is listening on ${group}`)
}

// Computes the condition on a cluster's Services. It is separate from Degraded, because a cluster without a
// load balancer can be what its user wants.

import { type ConditionState, conditionState } from '../api/types.ts'
import { joinNames, type PlannerView } from './view.ts'

/** Time that Kubernetes gets to add a ready pod to its Service. */
const ENDPOINT_GRACE_MS = 30_000

/** Returns the ServicesReady condition, or null if the cluster has no Services of its own. */
export function servicesReadyCondition(v: PlannerView): ConditionState | null {
  const { services, perReplicaServices, pods, readyUdpEndpointCount } = v.observed
  if (services.length === 0) return null
  const pending = [...services, ...perReplicaServices.flatMap(({ exposure }) => exposure ?? [])].filter(
    ({ type, loadBalancerAddresses }) => type === 'LoadBalancer' && loadBalancerAddresses.length === 0,
  )
  // With host networking, clients use the addresses of the nodes.
  if (pending.length > 0 && !v.spec.hostNetwork && !v.objectDecisions.hasMulticastSidecar)
    return conditionState(
      'False',
      'LoadBalancerPending',
      `no load balancer address yet for ${joinNames(pending)}. Without a load balancer, set the type in spec.services to NodePort`,
    )
  if (readyUdpEndpointCount > 0)
    return conditionState(
      'True',
      'EndpointsReady',
      'no address is pending, and the UDP Service has ready endpoints',
    )
  const isOverdue = pods.some(
    (p) =>
      p.isReady && !p.isTerminating && v.nowMs - (p.readinessChangedAtMs ?? v.nowMs) >= ENDPOINT_GRACE_MS,
  )
  return isOverdue
    ? conditionState(
        'False',
        'NoEndpoint',
        'replicas are ready, but the UDP Service has no ready endpoint. Check its EndpointSlices',
      )
    : conditionState('Unknown', 'WaitingForReplicas', 'the UDP Service has no ready endpoint yet')
}

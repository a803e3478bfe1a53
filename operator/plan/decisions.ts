// Decisions about owned objects that precede any step: the bootstrap mode, the initial size of a new
// StatefulSet, and whether pods may start. observe.ts compares the live objects with those built from these
// decisions. The rules ensure that a second cluster is never bootstrapped under the same name; see
// docs/decisions/0006-operator-bootstrap.md.

import { withDefaults } from '../api/defaults.ts'
import type { BootstrapMode, ObservedCluster } from '../api/observed.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerClusterSpec } from '../api/types.ts'
import { certificatesAllowStart, decideTls } from './certificates.ts'
import { decideMulticast } from './multicast.ts'
import { decideXdp } from './xdp.ts'

/** The observed state without `drift`, which is derived from these decisions. */
type DecisionInput = Omit<ObservedCluster, 'drift'>

/** Returns the recorded cluster ID, or else one that a replica reports. Returns null if there is neither. */
export const clusterIdOf = (observed: DecisionInput): string | null => {
  const recorded = recordedClusterId(observed)
  if (recorded !== null) return recorded
  const reported = observed.members.map((m) => m.report?.clusterID ?? '').filter((id) => id !== '')
  return reported[0] ?? null
}

/** Returns the cluster ID from the status or, if the status was lost, from the ConfigMap. */
export const recordedClusterId = (observed: DecisionInput): string | null => {
  const inStatus = observed.resource.status?.clusterID ?? ''
  if (inStatus !== '') return inStatus
  return observed.config?.clusterID ?? null
}

export const decide = (observed: DecisionInput): OwnedObjectDecisions => {
  const { statefulSet, claims } = observed
  const highest = Math.max(-1, ...claims.map((c) => c.ordinal))
  const size = statefulSet?.size ?? Math.max(1, highest + 1)
  return {
    bootstrap: bootstrapMode(observed),
    clusterID: recordedClusterId(observed),
    replicas: statefulSet?.replicas ?? size,
    size,
    targets: serviceTargetOrdinals(observed),
    multicast: decideMulticast(observed),
    xdp: decideXdp(observed),
    ...decideTls(observed),
    startPods: shouldStartPods(observed) && certificatesAllowStart(observed),
  }
}

/**
 * Returns the number of replicas that get per-replica Services. Replicas above the autoscaling minimum get
 * none, because an address published in torrents must be permanent.
 */
export const perReplicaServiceCount = (spec: TrackerClusterSpec): number => {
  const { services, replicas, autoscaling } = withDefaults(spec, '')
  return services.perReplica.enabled ? (autoscaling?.min ?? replicas) : 0
}

/**
 * Returns, for each replica, the ordinal of the pod that its per-replica Services currently select. A Service
 * that does not exist yet selects its own replica.
 */
const serviceTargetOrdinals = ({ resource, replicaServices }: DecisionInput): number[] =>
  Array.from({ length: perReplicaServiceCount(resource.spec) }, (_, i) => {
    const existing = replicaServices.find((s) => s.ordinal === i && s.target !== null)
    return existing?.target ?? i
  })

/**
 * Returns the bootstrap mode, which never changes from `join` back to `create`. `create` is chosen only if no
 * prior state exists, because existing claims or a restored volume may already hold a cluster.
 */
const bootstrapMode = (observed: DecisionInput): BootstrapMode => {
  if (recordedClusterId(observed) !== null) return 'join'
  if (observed.config !== null) return observed.config.bootstrap
  if (observed.resource.spec.restoreFrom !== undefined) return 'join'
  return observed.claims.length > 0 || observed.statefulSet !== null ? 'join' : 'create'
}

/** False while pod 0's volume still has to be restored from a backup. */
const shouldStartPods = (observed: DecisionInput): boolean => {
  if (observed.statefulSet !== null || recordedClusterId(observed) !== null) return true
  if (observed.resource.spec.restoreFrom === undefined) return true
  return observed.jobs.some((j) => j.purpose === 'restore' && j.state === 'succeeded')
}

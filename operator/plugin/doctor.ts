// Checks for `kubectl skep doctor`. Inspects the objects that plugin.ts fetched for common problems and
// suggests a fix for each. A kind that could not be read is reported as unchecked.

import { formatCount } from '@skep/wire/format.ts'
import { migrateOldStatusNames } from '../api/aliases.ts'
import type { KubeObject } from '../api/clients.ts'
import { withSpecDefaults } from '../api/defaults.ts'
import type { TrackerCluster } from '../api/types.ts'

/**
 * The result of one check. Replicas print this format with `skep ctl doctor --json`, so its keys are fixed.
 */
export type DoctorFinding = {
  /** Pod name. Absent if the finding applies to the whole cluster. */
  readonly pod?: string
  readonly verdict: 'good' | 'fair' | 'bad'
  readonly message: string
  /** How to fix the problem, or an empty string. */
  readonly fix: string
}

/** The cluster's objects. A list is null if it could not be read. */
export type ClusterObjects = {
  readonly cluster: TrackerCluster
  readonly services: readonly KubeObject[] | null
  readonly slices: readonly KubeObject[] | null
  readonly pods: readonly KubeObject[] | null
  readonly claims: readonly KubeObject[] | null
  readonly budgets: readonly KubeObject[] | null
}

/** `kubectl skep doctor` warns about a tracker container that has restarted more often than this. */
const MAX_RESTARTS_WITHOUT_WARNING = 3
/** If a cluster has no status this long after its creation, doctor reports that no operator reconciled it. */
const FIRST_RECONCILE_DEADLINE_MS = 120_000

const healthyFinding = (message: string): DoctorFinding => ({ verdict: 'good', message, fix: '' })
const warningFinding = (message: string, fix: string): DoctorFinding => ({ verdict: 'fair', message, fix })
const errorFinding = (message: string, fix: string): DoctorFinding => ({ verdict: 'bad', message, fix })

export const diagnoseCluster = (seen: ClusterObjects, nowMs: number): DoctorFinding[] => [
  ...checkOperatorHasReconciled(seen.cluster, nowMs),
  ...checkConditions(seen.cluster),
  ...reportUnreadableKinds(seen),
  ...checkServices(seen),
  ...checkServicesHaveEndpoints(seen),
  ...checkPods(seen),
  ...checkVolumeClaimsAreBound(seen),
  ...checkDisruptionBudget(seen),
]

function checkOperatorHasReconciled({ metadata, status }: TrackerCluster, nowMs: number): DoctorFinding[] {
  const fix =
    'check the operator pods and their logs: kubectl get pods -A -l app.kubernetes.io/name=skep-operator'
  if (status?.observedGeneration === undefined) {
    const ageMs = nowMs - Date.parse(metadata.creationTimestamp ?? '')
    return ageMs > FIRST_RECONCILE_DEADLINE_MS
      ? [errorFinding('no operator has reconciled this cluster', fix)]
      : [warningFinding('the cluster was just created', '')]
  }
  return status.observedGeneration === metadata.generation
    ? [healthyFinding('the operator has observed the current spec')]
    : [warningFinding('the operator has not observed the latest spec change', fix)]
}

/** Types of TrackerCluster conditions that indicate a problem when they are True. */
const CONDITIONS_HEALTHY_WHEN_FALSE = ['Degraded', 'QuorumAtRisk', 'Stalled']

function checkConditions({ status }: TrackerCluster): DoctorFinding[] {
  return (status?.conditions ?? []).flatMap(({ type, status: is, reason, message }) => {
    const text = `${type} is ${is}: ${message} (${reason})`
    if (type === 'Progressing') return is === 'True' ? [warningFinding(text, '')] : []
    if (is === 'Unknown') return [warningFinding(text, '')]
    if ((is === 'True') !== CONDITIONS_HEALTHY_WHEN_FALSE.includes(type))
      return /Ready$/.test(type) ? [healthyFinding(text)] : []
    return [
      type === 'Degraded' ? warningFinding(text, '') : errorFinding(text, `docs/kubernetes/runbooks.md`),
    ]
  })
}

function reportUnreadableKinds(seen: ClusterObjects): DoctorFinding[] {
  const kinds = ['services', 'slices', 'pods', 'claims', 'budgets'] as const
  const not = kinds.filter((kind) => seen[kind] === null)
  return not.length === 0
    ? []
    : [warningFinding(`skipped ${not.join(', ')}: you lack permission to read them`, '')]
}

type ServiceSpec = {
  readonly type?: string
  readonly externalTrafficPolicy?: string
  readonly ports?: readonly { readonly nodePort?: number; readonly protocol?: string }[]
}
type LoadBalancerStatus = { readonly loadBalancer?: { readonly ingress?: readonly unknown[] } }

function checkServices({ cluster, services }: ClusterObjects): DoctorFinding[] {
  return (services ?? []).flatMap((object) => {
    const part = serviceProtocolLabelOf(object)
    if (part !== 'udp' && part !== 'http') return []
    const { name } = object.metadata
    const { type, externalTrafficPolicy: policy } = (object.spec ?? {}) as ServiceSpec
    const waiting = ((object.status ?? {}) as LoadBalancerStatus).loadBalancer?.ingress === undefined
    const found: DoctorFinding[] = []
    if (type === 'LoadBalancer' && waiting)
      found.push(
        warningFinding(
          `Service ${name} has no load balancer address yet`,
          `if this Kubernetes cluster has no load balancer, set spec.services.${part}.type: NodePort`,
        ),
      )
    if (type !== 'ClusterIP' && policy !== 'Local' && !cluster.spec.hostNetwork)
      found.push(
        errorFinding(
          `Service ${name} does not preserve client IP addresses (externalTrafficPolicy: ${policy ?? 'Cluster'})`,
          `set spec.services.${part}.externalTrafficPolicy: Local`,
        ),
      )
    return found.length === 0 ? [healthyFinding(`Service ${name} preserves client IP addresses`)] : found
  })
}

/**
 * Returns the skep.dev/part label, with `own-udp` and `own-http` (per-replica Services) mapped to `udp` and
 * `http`.
 */
const serviceProtocolLabelOf = (object: KubeObject): string =>
  (object.metadata.labels?.['skep.dev/part'] ?? '').replace('own-', '')

type Endpoint = { readonly conditions?: { readonly ready?: boolean }; readonly nodeName?: string }

function checkServicesHaveEndpoints({ services, slices }: ClusterObjects): DoctorFinding[] {
  const parts = (services ?? []).filter((s) => ['udp', 'http'].includes(serviceProtocolLabelOf(s)))
  if (slices === null) return []
  return parts.map(({ metadata }) => {
    const own = slices.filter((s) => s.metadata.labels?.['kubernetes.io/service-name'] === metadata.name)
    const all = own.flatMap((s) => (s as unknown as { endpoints?: readonly Endpoint[] }).endpoints ?? [])
    const ready = all.filter((e) => e.conditions?.ready !== false)
    if (ready.length === 0)
      return errorFinding(`Service ${metadata.name} has no ready endpoints`, 'check the pods')
    const nodes = [...new Set(ready.map((e) => e.nodeName ?? '?'))].sort()
    return healthyFinding(`Service ${metadata.name}: ${ready.length} ready replicas, on ${nodes.join(', ')}`)
  })
}

type PodStatus = {
  readonly phase?: string
  readonly conditions?: readonly {
    readonly type: string
    readonly status: string
    readonly message?: string
  }[]
  readonly containerStatuses?: readonly {
    readonly name: string
    readonly restartCount: number
    readonly ready: boolean
    readonly image: string
    readonly state?: { readonly waiting?: { readonly reason?: string; readonly message?: string } }
    readonly lastState?: { readonly terminated?: { readonly exitCode: number; readonly reason?: string } }
  }[]
}

function checkPods({ cluster, pods }: ClusterObjects): DoctorFinding[] {
  if (pods === null) return []
  const desired =
    migrateOldStatusNames(cluster.status ?? {}).desiredReplicas ?? withSpecDefaults(cluster.spec, '').replicas
  const count =
    pods.length >= desired || cluster.spec.hibernated
      ? []
      : [
          warningFinding(
            `${pods.length} of ${formatCount(desired, 'pod')} created`,
            'wait: the operator adds pods gradually',
          ),
        ]
  const nodes = pods.map((p) => (p.spec as { nodeName?: string } | undefined)?.nodeName)
  const shared = pods.length > 1 && new Set(nodes).size < pods.length
  const spread = shared
    ? [
        warningFinding(
          'some replicas share a node and would fail together',
          'add nodes, or set spec.topologySpread.nodes: Required',
        ),
      ]
    : []
  return [...count, ...pods.flatMap(checkPod), ...spread]
}

function checkPod(object: KubeObject): DoctorFinding[] {
  const name = object.metadata.name
  const { phase, conditions: list, containerStatuses } = (object.status ?? {}) as PodStatus
  const container = containerStatuses?.find((c) => c.name === 'tracker')
  const other = containerStatuses?.find((c) => c !== container && !c.ready)
  const waiting = container?.state?.waiting
  const scheduled = list?.find((c) => c.type === 'PodScheduled')
  if (scheduled?.status === 'False')
    return [
      {
        pod: name,
        ...errorFinding(
          `cannot be scheduled: ${scheduled.message ?? ''}`,
          'check node capacity, volume zones and taints',
        ),
      },
    ]
  if (waiting !== undefined)
    return [
      {
        pod: name,
        ...errorFinding(`${waiting.reason ?? 'waits'}: ${waiting.message ?? ''}`, `kubectl logs -p ${name}`),
      },
    ]
  if (container?.ready === true && other !== undefined)
    return [
      {
        pod: name,
        ...errorFinding(
          `container ${other.name} is not running, so the replica is excluded from its Services`,
          `kubectl logs ${name} -c ${other.name}`,
        ),
      },
    ]
  const restarts = container?.restartCount ?? 0
  const last = container?.lastState?.terminated
  const often =
    restarts > MAX_RESTARTS_WITHOUT_WARNING
      ? [
          {
            pod: name,
            ...warningFinding(
              `restarted ${formatCount(restarts, 'time')}; last termination: ${last?.reason ?? last?.exitCode ?? '?'}`,
              `kubectl logs -p ${name}`,
            ),
          },
        ]
      : []
  return container?.ready === true
    ? [{ pod: name, ...healthyFinding(`ready, ${container.image}`) }, ...often]
    : [{ pod: name, ...warningFinding(`not ready (${phase ?? '?'})`, `kubectl logs ${name}`) }, ...often]
}

function checkVolumeClaimsAreBound({ claims }: ClusterObjects): DoctorFinding[] {
  const waiting = (claims ?? []).filter(
    (c) => (c.status as { phase?: string } | undefined)?.phase !== 'Bound',
  )
  return waiting.map((c) =>
    errorFinding(
      `PersistentVolumeClaim ${c.metadata.name} is not bound`,
      `run kubectl describe pvc ${c.metadata.name}, and check that a StorageClass exists`,
    ),
  )
}

function checkDisruptionBudget({ cluster, budgets }: ClusterObjects): DoctorFinding[] {
  if (budgets === null) return []
  const own = budgets.find((b) => b.metadata.name === cluster.metadata.name)
  if (own === undefined)
    return [errorFinding('no PodDisruptionBudget found: a node drain may evict several replicas at once', '')]
  const { disruptionsAllowed } = (own.status ?? {}) as { disruptionsAllowed?: number }
  return disruptionsAllowed === 1
    ? [healthyFinding('one replica may be evicted now')]
    : [warningFinding('no replica may be evicted now', 'do not drain nodes until all replicas are ready')]
}

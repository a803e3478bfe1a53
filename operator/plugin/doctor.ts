// Checks for `kubectl skep doctor`. Inspects the objects that plugin.ts fetched for common problems and
// suggests a fix for each. A kind that could not be read is reported as unchecked.

import { formatCount } from '@skep/wire/format.ts'
import { upgradeStatus } from '../api/aliases.ts'
import type { KubeObject } from '../api/clients.ts'
import { withDefaults } from '../api/defaults.ts'
import type { TrackerCluster } from '../api/types.ts'

/**
 * The result of one check. Replicas print this format with `skep ctl doctor --json`, so its keys are fixed.
 */
export type Finding = {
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
const MAX_NORMAL_RESTARTS = 3
/** If a cluster has no status this long after its creation, doctor reports that no operator reconciled it. */
const OPERATOR_TIMEOUT_MS = 120_000

const goodFinding = (message: string): Finding => ({ verdict: 'good', message, fix: '' })
const fairFinding = (message: string, fix: string): Finding => ({ verdict: 'fair', message, fix })
const badFinding = (message: string, fix: string): Finding => ({ verdict: 'bad', message, fix })

export const diagnoseCluster = (seen: ClusterObjects, nowMs: number): Finding[] => [
  ...checkOperator(seen.cluster, nowMs),
  ...checkConditions(seen.cluster),
  ...checkReadAccess(seen),
  ...checkServices(seen),
  ...checkEndpoints(seen),
  ...checkPods(seen),
  ...checkClaims(seen),
  ...checkDisruptionBudget(seen),
]

function checkOperator({ metadata, status }: TrackerCluster, nowMs: number): Finding[] {
  const fix =
    'check the operator pods and their logs: kubectl get pods -A -l app.kubernetes.io/name=skep-operator'
  if (status?.observedGeneration === undefined) {
    const ageMs = nowMs - Date.parse(metadata.creationTimestamp ?? '')
    return ageMs > OPERATOR_TIMEOUT_MS
      ? [badFinding('no operator has reconciled this cluster', fix)]
      : [fairFinding('the cluster was just created', '')]
  }
  return status.observedGeneration === metadata.generation
    ? [goodFinding('the operator has observed the current spec')]
    : [fairFinding('the operator has not observed the latest spec change', fix)]
}

/** Conditions that are healthy when False. */
const NEGATIVE_CONDITIONS = ['Degraded', 'QuorumAtRisk', 'Stalled']

function checkConditions({ status }: TrackerCluster): Finding[] {
  return (status?.conditions ?? []).flatMap(({ type, status: is, reason, message }) => {
    const text = `${type} is ${is}: ${message} (${reason})`
    if (type === 'Progressing') return is === 'True' ? [fairFinding(text, '')] : []
    if (is === 'Unknown') return [fairFinding(text, '')]
    if ((is === 'True') !== NEGATIVE_CONDITIONS.includes(type))
      return /Ready$/.test(type) ? [goodFinding(text)] : []
    return [type === 'Degraded' ? fairFinding(text, '') : badFinding(text, `docs/kubernetes/runbooks.md`)]
  })
}

function checkReadAccess(seen: ClusterObjects): Finding[] {
  const kinds = ['services', 'slices', 'pods', 'claims', 'budgets'] as const
  const not = kinds.filter((kind) => seen[kind] === null)
  return not.length === 0
    ? []
    : [fairFinding(`skipped ${not.join(', ')}: you lack permission to read them`, '')]
}

type ServiceSpec = {
  readonly type?: string
  readonly externalTrafficPolicy?: string
  readonly ports?: readonly { readonly nodePort?: number; readonly protocol?: string }[]
}
type LoadBalancerStatus = { readonly loadBalancer?: { readonly ingress?: readonly unknown[] } }

function checkServices({ cluster, services }: ClusterObjects): Finding[] {
  return (services ?? []).flatMap((object) => {
    const part = partLabelOf(object)
    if (part !== 'udp' && part !== 'http') return []
    const { name } = object.metadata
    const { type, externalTrafficPolicy: policy } = (object.spec ?? {}) as ServiceSpec
    const waiting = ((object.status ?? {}) as LoadBalancerStatus).loadBalancer?.ingress === undefined
    const found: Finding[] = []
    if (type === 'LoadBalancer' && waiting)
      found.push(
        fairFinding(
          `Service ${name} has no load balancer address yet`,
          `if this Kubernetes cluster has no load balancer, set spec.services.${part}.type: NodePort`,
        ),
      )
    if (type !== 'ClusterIP' && policy !== 'Local' && !cluster.spec.hostNetwork)
      found.push(
        badFinding(
          `Service ${name} does not preserve client IP addresses (externalTrafficPolicy: ${policy ?? 'Cluster'})`,
          `set spec.services.${part}.externalTrafficPolicy: Local`,
        ),
      )
    return found.length === 0 ? [goodFinding(`Service ${name} preserves client IP addresses`)] : found
  })
}

/**
 * Returns the skep.dev/part label, with `own-udp` and `own-http` (per-replica Services) mapped to `udp` and
 * `http`.
 */
const partLabelOf = (object: KubeObject): string =>
  (object.metadata.labels?.['skep.dev/part'] ?? '').replace('own-', '')

type Endpoint = { readonly conditions?: { readonly ready?: boolean }; readonly nodeName?: string }

function checkEndpoints({ services, slices }: ClusterObjects): Finding[] {
  const parts = (services ?? []).filter((s) => ['udp', 'http'].includes(partLabelOf(s)))
  if (slices === null) return []
  return parts.map(({ metadata }) => {
    const own = slices.filter((s) => s.metadata.labels?.['kubernetes.io/service-name'] === metadata.name)
    const all = own.flatMap((s) => (s as unknown as { endpoints?: readonly Endpoint[] }).endpoints ?? [])
    const ready = all.filter((e) => e.conditions?.ready !== false)
    if (ready.length === 0)
      return badFinding(`Service ${metadata.name} has no ready endpoints`, 'check the pods')
    const nodes = [...new Set(ready.map((e) => e.nodeName ?? '?'))].sort()
    return goodFinding(`Service ${metadata.name}: ${ready.length} ready replicas, on ${nodes.join(', ')}`)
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

function checkPods({ cluster, pods }: ClusterObjects): Finding[] {
  if (pods === null) return []
  const desired =
    upgradeStatus(cluster.status ?? {}).desiredReplicas ?? withDefaults(cluster.spec, '').replicas
  const count =
    pods.length >= desired || cluster.spec.hibernated
      ? []
      : [
          fairFinding(
            `${pods.length} of ${formatCount(desired, 'pod')} created`,
            'the operator adds one at a time',
          ),
        ]
  const nodes = pods.map((p) => (p.spec as { nodeName?: string } | undefined)?.nodeName)
  const shared = pods.length > 1 && new Set(nodes).size < pods.length
  const spread = shared
    ? [
        fairFinding(
          'some replicas share a node and would fail together',
          'add nodes, or set spec.topologySpread.nodes: Required',
        ),
      ]
    : []
  return [...count, ...pods.flatMap(checkPod), ...spread]
}

function checkPod(object: KubeObject): Finding[] {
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
        ...badFinding(
          `cannot be scheduled: ${scheduled.message ?? ''}`,
          'check node capacity, volume zones and taints',
        ),
      },
    ]
  if (waiting !== undefined)
    return [
      {
        pod: name,
        ...badFinding(`${waiting.reason ?? 'waits'}: ${waiting.message ?? ''}`, `kubectl logs -p ${name}`),
      },
    ]
  if (container?.ready === true && other !== undefined)
    return [
      {
        pod: name,
        ...badFinding(
          `container ${other.name} is not running, so the replica is excluded from its Services`,
          `kubectl logs ${name} -c ${other.name}`,
        ),
      },
    ]
  const restarts = container?.restartCount ?? 0
  const last = container?.lastState?.terminated
  const often =
    restarts > MAX_NORMAL_RESTARTS
      ? [
          {
            pod: name,
            ...fairFinding(
              `restarted ${formatCount(restarts, 'time')}; last termination: ${last?.reason ?? last?.exitCode ?? '?'}`,
              `kubectl logs -p ${name}`,
            ),
          },
        ]
      : []
  return container?.ready === true
    ? [{ pod: name, ...goodFinding(`ready, ${container.image}`) }, ...often]
    : [{ pod: name, ...fairFinding(`not ready (${phase ?? '?'})`, `kubectl logs ${name}`) }, ...often]
}

function checkClaims({ claims }: ClusterObjects): Finding[] {
  const waiting = (claims ?? []).filter(
    (c) => (c.status as { phase?: string } | undefined)?.phase !== 'Bound',
  )
  return waiting.map((c) =>
    badFinding(
      `PersistentVolumeClaim ${c.metadata.name} is not bound`,
      `run kubectl describe pvc ${c.metadata.name}, and check that a StorageClass exists`,
    ),
  )
}

function checkDisruptionBudget({ cluster, budgets }: ClusterObjects): Finding[] {
  if (budgets === null) return []
  const own = budgets.find((b) => b.metadata.name === cluster.metadata.name)
  if (own === undefined)
    return [badFinding('no PodDisruptionBudget found: a node drain may evict several replicas at once', '')]
  const { disruptionsAllowed } = (own.status ?? {}) as { disruptionsAllowed?: number }
  return disruptionsAllowed === 1
    ? [goodFinding('one replica may be evicted now')]
    : [fairFinding('no replica may be evicted now', 'do not drain nodes until all replicas are ready')]
}

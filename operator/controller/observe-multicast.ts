// Observes the multicast prerequisites outside a cluster's own objects: nodes, other clusters, the
// namespace's Pod Security level and each sidecar's readiness. Nodes are read only when multicast is being
// enabled or the cluster may grow. Lacking permission to read them is not an error.

import type { KubeObject, MemberAddress } from '../api/clients.ts'
import { type ResolvedSpec, withDefaults } from '../api/defaults.ts'
import { CLUSTER_LABEL, PART_LABEL } from '../api/labels.ts'
import type { ObservedMulticast, ObservedPod, ObservedStatefulSet } from '../api/observed.ts'
import type { TrackerCluster } from '../api/types.ts'
import { SIDECAR_CONTAINER_NAME } from '../resources/sidecar.ts'
import { clusterStateOf, type ReconcileContext } from './context.ts'

const POD_SECURITY_LABEL = 'pod-security.kubernetes.io/enforce'
/** How long the Node list and the namespace's Pod Security level are cached. */
const ENVIRONMENT_TTL_MS = 15_000

/**
 * Returns the observed multicast state, or null if multicast is disabled. `pods` are this cluster's pods with
 * their addresses.
 */
export const observeMulticast = async (
  context: ReconcileContext,
  resource: TrackerCluster,
  set: ObservedStatefulSet | null,
  pods: readonly {
    readonly observed: ObservedPod
    readonly object: KubeObject
    readonly at: MemberAddress | null
  }[],
): Promise<ObservedMulticast | null> => {
  const spec = withDefaults(resource.spec, context.version)
  if (!spec.multicast.enabled) return null
  const maxReplicas = spec.autoscaling?.max ?? spec.replicas
  const needsNodes = set?.multicast !== true || maxReplicas > set.size
  const environment = needsNodes
    ? await readMulticastEnvironment(context, resource)
    : { nodes: null, podSecurityLevel: '' }
  const others = hostPortHoldersOf(context, resource)
  const sidecars = pods.flatMap(({ observed, object, at }) => {
    const { containers = [] } = (object.spec ?? {}) as { containers?: readonly { name: string }[] }
    return containers.some((c) => c.name === SIDECAR_CONTAINER_NAME)
      ? [{ ordinal: observed.ordinal, at }]
      : []
  })
  return {
    eligibleNodeCount:
      environment.nodes === null ? null : eligibleNodes(environment.nodes, spec, pods, others).length,
    clustersUsingHostPorts: [...new Set(others.map((o) => o.cluster))],
    conflictingCluster: conflictingCluster(context, resource, spec.multicast.group),
    podSecurityLevel: environment.podSecurityLevel,
    sidecars: await Promise.all(
      sidecars.map(async ({ ordinal, at }) => ({
        ordinal,
        error:
          at === null ? 'its pod has no IP address yet' : await context.replicaControl.fetchSidecarError(at),
      })),
    ),
  }
}

type MulticastEnvironment = {
  readonly nodes: readonly KubeObject[] | null
  readonly podSecurityLevel: string
}

const readMulticastEnvironment = async (
  context: ReconcileContext,
  resource: TrackerCluster,
): Promise<MulticastEnvironment> => {
  const state = clusterStateOf(context, resource)
  if (
    state.multicastEnvironment !== null &&
    context.nowMs() - state.multicastEnvironment.recordedAtMs < ENVIRONMENT_TTL_MS
  )
    return state.multicastEnvironment
  const { namespace } = resource.metadata
  const [nodes, own] = await Promise.all([
    context.api.readClusterScoped('Node'),
    context.api.readClusterScoped('Namespace', namespace),
  ])
  const podSecurityLevel = own?.[0]?.metadata.labels?.[POD_SECURITY_LABEL] ?? ''
  state.multicastEnvironment = { nodes, podSecurityLevel, recordedAtMs: context.nowMs() }
  return state.multicastEnvironment
}

type HostPortHolder = { readonly cluster: string; readonly node: string }

/**
 * Returns the replicas of other clusters that use host networking. They need the same ports as this cluster's
 * replicas.
 */
const hostPortHoldersOf = ({ api }: ReconcileContext, { metadata }: TrackerCluster): HostPortHolder[] =>
  api.list('Pod', null, { [PART_LABEL]: 'replica' }).flatMap((pod) => {
    const { hostNetwork, nodeName = '' } = (pod.spec ?? {}) as { hostNetwork?: boolean; nodeName?: string }
    const cluster = pod.metadata.labels?.[CLUSTER_LABEL] ?? ''
    const ours = cluster === metadata.name && pod.metadata.namespace === metadata.namespace
    return hostNetwork !== true || ours
      ? []
      : [{ cluster: `${pod.metadata.namespace}/${cluster}`, node: nodeName }]
  })

/**
 * Returns `namespace/name` of an older TrackerCluster that uses the same multicast group, or '' if there is
 * none. Equal creation times are ordered by name.
 */
const conflictingCluster = (
  { api, version }: ReconcileContext,
  { metadata }: TrackerCluster,
  group: string,
): string => {
  const rank = (m: KubeObject['metadata']): string => `${m.creationTimestamp} ${m.namespace}/${m.name}`
  const older = api.list('TrackerCluster', null).find((other) => {
    const { multicast } = withDefaults((other as unknown as TrackerCluster).spec, version)
    return multicast.enabled && multicast.group === group && rank(other.metadata) < rank(metadata)
  })
  return older === undefined ? '' : `${older.metadata.namespace}/${older.metadata.name}`
}

type Taint = { readonly key: string; readonly value?: string; readonly effect: string }
type Toleration = Partial<Taint> & { readonly operator?: string }
type NodeSpec = { readonly unschedulable?: boolean; readonly taints?: readonly Taint[] }

/** Transient taints that Kubernetes sets while a node is unreachable or under pressure. */
const TRANSIENT_TAINT = /^node\.kubernetes\.io\/(not-ready|unreachable|\w+-pressure)$/

/**
 * Returns the nodes that can run a replica. A node that already runs one of this cluster's replicas counts
 * regardless of cordons and taints.
 */
const eligibleNodes = (
  nodes: readonly KubeObject[],
  { pod }: Pick<ResolvedSpec, 'pod'>,
  own: readonly { readonly observed: Pick<ObservedPod, 'node'> }[],
  others: readonly HostPortHolder[],
): KubeObject[] =>
  nodes.filter(({ metadata, spec = {} }) => {
    if (others.some((o) => o.node === metadata.name)) return false
    if (own.some(({ observed }) => observed.node === metadata.name)) return true
    const { unschedulable = false, taints = [] } = spec as NodeSpec
    const selected = Object.entries(pod.nodeSelector).every(([k, v]) => metadata.labels?.[k] === v)
    const excluded = taints.filter((t) => t.effect !== 'PreferNoSchedule' && !TRANSIENT_TAINT.test(t.key))
    return (
      !unschedulable && selected && excluded.every((t) => pod.tolerations.some((one) => tolerates(one, t)))
    )
  })

const tolerates = ({ key, operator = 'Equal', value = '', effect = '' }: Toleration, taint: Taint): boolean =>
  (effect === '' || effect === taint.effect) &&
  (key === undefined || key === '' ? operator === 'Exists' : key === taint.key) &&
  (operator === 'Exists' || value === (taint.value ?? ''))

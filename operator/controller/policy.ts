// Reconciles a TorrentPolicy: writes its list to the cluster's leader and reports in the status how many
// replicas have applied it. Deleting the policy disables the list. Policies for the same list are not merged;
// the oldest wins.

import { formatCount } from '@skep/wire/format.ts'
import type { KubeObject, MemberAddress } from '../api/clients.ts'
import type { Condition, TorrentPolicy, TrackerCluster } from '../api/types.ts'
import { rfc3339 } from '../api/units.ts'
import type { AccessLists, ObservedAccessList } from './access-lists.ts'
import { type ReconcileContext, replicaPodsOf } from './context.ts'
import { addressOf } from './observe.ts'
import { desiredList, precedingPolicy } from './policy-list.ts'
import { writeStatusIfChanged } from './status.ts'

const POLICY_FINALIZER = 'skep.dev/policy'
const RETRY_MS = 5000
/** How often a policy's list is reapplied, which reverts manual changes made with `skep ctl access`. */
const RESYNC_MS = 60_000

type ReadyState = { readonly isReady: boolean; readonly reason: string; readonly message: string }
type PolicyOutcome = {
  readonly readyCondition: ReadyState
  readonly statusFields: Partial<NonNullable<TorrentPolicy['status']>>
  readonly requeueMs: number
  /** The updated policy if this reconcile patched it, or null. */
  readonly patchedPolicy: KubeObject | null
}

/** Reconciles one TorrentPolicy. Returns the requeue delay in milliseconds, or null if it was deleted. */
export const reconcilePolicy = async (
  context: ReconcileContext,
  lists: AccessLists,
  namespace: string,
  name: string,
): Promise<number | null> => {
  const found = context.api.cached('TorrentPolicy', namespace, name)
  if (found === null) return null
  const policy = found as unknown as TorrentPolicy
  const cluster = context.api.cached('TrackerCluster', namespace, policy.spec.clusterName)
  const resource = cluster === null ? null : (cluster as unknown as TrackerCluster)
  if (policy.metadata.deletionTimestamp !== undefined) return await finalize(context, lists, policy, resource)
  const { readyCondition, statusFields, requeueMs, patchedPolicy } = await enforcePolicy(
    context,
    lists,
    policy,
    resource,
  )
  const condition: Condition = {
    type: 'Ready',
    status: readyCondition.isReady ? 'True' : 'False',
    reason: readyCondition.reason,
    message: readyCondition.message,
    observedGeneration: policy.metadata.generation,
    lastTransitionTime: readyTransitionTime(policy, readyCondition.isReady) ?? rfc3339(context.nowMs()),
  }
  const status = { ...statusFields, observedGeneration: policy.metadata.generation, conditions: [condition] }
  const before = policy.status?.conditions?.find((c) => c.type === 'Ready')
  if (before?.reason !== readyCondition.reason)
    await context.api.recordEvent({
      regarding: found,
      type: readyCondition.isReady ? 'Normal' : 'Warning',
      reason: readyCondition.reason,
      message: readyCondition.message,
    })
  await writeStatusIfChanged(context, patchedPolicy ?? found, status)
  return requeueMs
}

const readyTransitionTime = ({ status }: TorrentPolicy, ok: boolean): string | undefined => {
  const before = status?.conditions?.find((c) => c.type === 'Ready')
  return (before?.status === 'True') === ok ? before?.lastTransitionTime : undefined
}

const enforcePolicy = async (
  context: ReconcileContext,
  lists: AccessLists,
  policy: TorrentPolicy,
  cluster: TrackerCluster | null,
): Promise<PolicyOutcome> => {
  const { namespace, finalizers = [] } = policy.metadata
  const notReady = (reason: string, message: string, requeueMs = RETRY_MS): PolicyOutcome => ({
    readyCondition: { isReady: false, reason, message },
    statusFields: {},
    requeueMs,
    patchedPolicy: null,
  })
  if (cluster === null) return notReady('NoCluster', `TrackerCluster ${policy.spec.clusterName} not found`)
  const all = context.api.list('TorrentPolicy', namespace) as unknown as readonly TorrentPolicy[]
  const preceding = precedingPolicy(policy, all)
  if (preceding !== null)
    return notReady(
      'Conflict',
      `the older TorrentPolicy ${preceding.metadata.name} already manages this list`,
      RESYNC_MS,
    )
  const texts = await readSourceTexts(context, policy)
  if (texts === null)
    return notReady(
      'NoConfigMap',
      `ConfigMap ${policy.spec.infoHashesFrom?.configMapName} or the requested entry was not found`,
    )
  const desired = desiredList(policy.spec, texts)
  if (desired.kind === 'error') return notReady('InvalidSpec', desired.message)
  const replicas = memberAddressesOf(context, cluster)
  const leader = replicas.find((at) => at.pod === cluster.status?.leader)
  if (leader === undefined) return notReady('NoLeader', 'cannot update the list: the cluster has no leader')
  if (cluster.spec.paused === true) return notReady('Paused', 'the cluster is paused')
  // Add the finalizer before changing the list, so that deleting the policy always cleans up.
  const patchedPolicy = finalizers.includes(POLICY_FINALIZER)
    ? null
    : await setFinalizers(context, policy, [...finalizers, POLICY_FINALIZER])
  const { list } = policy.spec
  const current = await lists.read(leader, list)
  const revision = matchesDesiredList(current, desired.hashes)
    ? current.revision
    : await lists.replace(leader, list, desired.hashes, current.revision)
  const seen = await Promise.allSettled(replicas.map((at) => lists.read(at, list)))
  const applied = seen.filter(
    (s) => s.status === 'fulfilled' && matchesDesiredList(s.value, desired.hashes),
  ).length
  const appliedText = `${applied} of ${replicas.length}`
  const complete = applied === replicas.length
  return {
    readyCondition: {
      isReady: complete,
      reason: complete ? 'Applied' : 'Propagating',
      message: `${formatCount(desired.hashes.length, 'torrent')}, applied on ${appliedText} replicas`,
    },
    statusFields: {
      entries: desired.hashes.length,
      revision,
      appliedReplicas: appliedText,
      inForce: appliedText,
    },
    requeueMs: complete ? RESYNC_MS : RETRY_MS,
    patchedPolicy,
  }
}

const matchesDesiredList = (current: ObservedAccessList, desired: readonly string[]): boolean =>
  current.active &&
  current.hashes.length === desired.length &&
  current.hashes.every((h, i) => h === desired[i])

const readSourceTexts = async (
  { api }: ReconcileContext,
  { metadata, spec }: TorrentPolicy,
): Promise<Readonly<Record<string, string>> | null> => {
  const from = spec.infoHashesFrom
  if (from === undefined) return {}
  // The user's ConfigMap lacks the cluster label, so it is not cached.
  const found = await api.get('ConfigMap', metadata.namespace, from.configMapName)
  const data = found?.data
  if (data === undefined) return null
  if (from.key === undefined) return data
  return data[from.key] === undefined ? null : { [from.key]: data[from.key]! }
}

const memberAddressesOf = ({ api }: ReconcileContext, cluster: TrackerCluster): MemberAddress[] =>
  replicaPodsOf(api, cluster).flatMap((pod) => addressOf(cluster, pod) ?? [])

const setFinalizers = (
  context: ReconcileContext,
  policy: TorrentPolicy,
  finalizers: readonly string[],
): Promise<KubeObject> => {
  const { name, namespace, resourceVersion } = policy.metadata
  return context.api.patchMetadata('TorrentPolicy', namespace, name, { finalizers, resourceVersion })
}

/**
 * Finalizes a deleted policy by disabling its list. This is skipped if the cluster is gone or the policy was
 * never applied.
 */
const finalize = async (
  context: ReconcileContext,
  lists: AccessLists,
  policy: TorrentPolicy,
  cluster: TrackerCluster | null,
): Promise<number | null> => {
  const { finalizers = [], namespace } = policy.metadata
  if (!finalizers.includes(POLICY_FINALIZER)) return null
  if (cluster !== null && cluster.metadata.deletionTimestamp === undefined) {
    const others = (
      context.api.list('TorrentPolicy', namespace) as unknown as readonly TorrentPolicy[]
    ).filter(
      (p) =>
        p.metadata.uid !== policy.metadata.uid &&
        p.metadata.deletionTimestamp === undefined &&
        p.spec.clusterName === policy.spec.clusterName &&
        p.spec.list === policy.spec.list,
    )
    const leader = memberAddressesOf(context, cluster).find((at) => at.pod === cluster.status?.leader)
    if (leader === undefined) return RETRY_MS
    // If another policy exists for the list, leave the list enabled for it to take over.
    if (others.length === 0) await lists.disable(leader, policy.spec.list)
  }
  await setFinalizers(
    context,
    policy,
    finalizers.filter((f) => f !== POLICY_FINALIZER),
  )
  return null
}

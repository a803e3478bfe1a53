// Reconciles a TorrentPolicy: writes its list to the cluster's leader and reports in the status how many
// replicas have applied it. Policies for the same list are not merged; the oldest wins. A finalizer would
// block the deletion of the operator's namespace. Instead, an annotation of the cluster records that a policy
// has written a list, and the list is disabled once no policy names it.

import { createHmac } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { datasetSwarmId } from '@skep/wire/crypto/dataset-swarm.ts'
import { formatCount } from '@skep/wire/format.ts'
import { policyAnnotationOf } from '../api/labels.ts'
import {
  type ConditionState,
  conditionState,
  nextCondition,
  type TorrentPolicy,
  type TrackerCluster,
} from '../api/types.ts'
import { type AccessListClient, consequenceRecorder, type ObservedAccessList } from './access-lists.ts'
import { type ReconcileContext, readAgentsToken } from './context.ts'
import { controlApiAddressesOf, leaderOf } from './observe.ts'
import { buildDesiredAccessList, olderConflictingPolicy } from './policy-list.ts'
import { recordChangeOfReason, writeStatusIfChanged } from './status.ts'

const REQUEUE_WHEN_NOT_READY_MS = 5000
/** How often a policy's list is reapplied, which reverts manual changes made with `skep ctl access`. */
const POLICY_RESYNC_INTERVAL_MS = 60_000

type PolicyOutcome = {
  readonly readyCondition: ConditionState
  readonly statusFields?: TorrentPolicy['status']
  readonly requeueAfterMs: number
}

/** Reconciles one TorrentPolicy. Returns the requeue delay in milliseconds, or null to wait for a change. */
export async function reconcilePolicy(
  context: ReconcileContext,
  lists: AccessListClient,
  namespace: string,
  name: string,
): Promise<number | null> {
  const policy = context.api.getCached('TorrentPolicy', namespace, name)
  if (policy === null || policy.metadata.deletionTimestamp !== undefined) return null
  const cluster = context.api.getCached('TrackerCluster', namespace, policy.spec.clusterName)
  const { readyCondition, statusFields, requeueAfterMs } = await applyPolicyToCluster(
    context,
    lists,
    policy,
    cluster,
  )

  // As on the cluster, Hibernated replaces Ready, for which kstatus would wait.
  const type = readyCondition.reason === 'Hibernated' ? 'Hibernated' : 'Ready'
  const condition = nextCondition(policy, type, readyCondition, context.nowMs())
  // Only this condition tells kstatus of a failure.
  const stalled = ['Conflict', 'InvalidSpec'].includes(condition.reason)
    ? [{ ...condition, type: 'Stalled', status: 'True' }]
    : []
  const status = {
    ...statusFields,
    observedGeneration: policy.metadata.generation,
    conditions: [condition, ...stalled],
  }
  await recordChangeOfReason(context, policy, condition)
  await writeStatusIfChanged(context, policy, status)
  return requeueAfterMs
}

async function applyPolicyToCluster(
  context: ReconcileContext,
  lists: AccessListClient,
  policy: TorrentPolicy,
  cluster: TrackerCluster | null,
): Promise<PolicyOutcome> {
  const { namespace, name } = policy.metadata
  const notReady = (
    reason: string,
    message: string,
    requeueAfterMs = REQUEUE_WHEN_NOT_READY_MS,
  ): PolicyOutcome => ({
    readyCondition: conditionState('False', reason, message),
    requeueAfterMs,
  })
  if (cluster === null) return notReady('NoCluster', `TrackerCluster ${policy.spec.clusterName} not found`)
  const preceding = olderConflictingPolicy(policy, context.api.listCached('TorrentPolicy', namespace))
  if (preceding !== null)
    return notReady(
      'Conflict',
      `the older TorrentPolicy ${preceding.metadata.name} already manages this list`,
      POLICY_RESYNC_INTERVAL_MS,
    )
  const texts = await readInfoHashConfigMap(context, policy)
  if (texts === null)
    return notReady(
      'NoConfigMap',
      `ConfigMap ${policy.spec.infoHashesFrom?.configMapName} or the requested entry was not found`,
    )
  const desired = buildDesiredAccessList(policy.spec, texts)
  if (desired.kind === 'error') return notReady('InvalidSpec', desired.message)
  if (cluster.spec.hibernated === true)
    return {
      readyCondition: conditionState('True', 'Hibernated', 'the list is applied when the cluster resumes'),
      requeueAfterMs: POLICY_RESYNC_INTERVAL_MS,
    }
  const replicas = controlApiAddressesOf(context, cluster)
  const leader = leaderOf(context, cluster)
  if (leader === undefined) return notReady('NoLeader', 'cannot update the list: the cluster has no leader')
  if (cluster.spec.paused === true) return notReady('Paused', 'the cluster is paused')
  const { list } = policy.spec
  // Record the policy before writing the access list, so that deleting the policy always disables the list.
  await recordPolicyOfList(context, cluster, list, name)
  const datasets = list === 'Allow' ? await datasetSwarmIdsOf(context, cluster) : []
  const entries = [...new Set([...desired.infoHashes, ...datasets])].sort()
  const current = await lists.readList(leader, list)
  const revision = matchesDesiredList(current, entries)
    ? current.revision
    : await lists.replaceList(
        leader,
        list,
        entries,
        current.revision,
        consequenceRecorder(context.api, policy),
      )
  const seen = await Promise.allSettled(replicas.map((at) => lists.readList(at, list)))
  const applied = seen.filter((s) => s.status === 'fulfilled' && matchesDesiredList(s.value, entries)).length
  const appliedText = `${applied} of ${replicas.length}`
  const complete = applied === replicas.length
  return {
    readyCondition: {
      status: complete ? 'True' : 'False',
      reason: complete ? 'Applied' : 'Propagating',
      message: `${formatCount(entries.length, 'torrent')}, applied on ${appliedText} replicas`,
    },
    statusFields: {
      entries: entries.length,
      revision,
      appliedReplicas: appliedText,
    },
    requeueAfterMs: complete ? POLICY_RESYNC_INTERVAL_MS : REQUEUE_WHEN_NOT_READY_MS,
  }
}

/** Returns the secret swarm IDs of the Torrents on the cluster's agents, which a user cannot list. */
async function datasetSwarmIdsOf({ api }: ReconcileContext, { metadata }: TrackerCluster): Promise<string[]> {
  const { namespace, name } = metadata
  const infoHashes = api
    .listCached('Torrent', null)
    .filter(
      ({ spec, status }) => status?.agentsNamespace === namespace && (spec.clusterName ?? name) === name,
    )
    .flatMap(({ status }) => status!.infoHash ?? [])
  const token = infoHashes.length === 0 ? null : await readAgentsToken(api, namespace, name)
  return token === null
    ? []
    : infoHashes.map((infoHash) => datasetSwarmId(createHmac, token, infoHash).toHex())
}

function matchesDesiredList(current: ObservedAccessList, desired: readonly string[]): boolean {
  return current.isEnabled && isDeepStrictEqual(current.hexEntries, desired)
}

async function readInfoHashConfigMap(
  { api }: ReconcileContext,
  { metadata, spec }: TorrentPolicy,
): Promise<Readonly<Record<string, string>> | null> {
  const from = spec.infoHashesFrom
  if (from === undefined) return {}
  // Read the user's ConfigMap from the API server. It lacks the skep.dev/cluster label, so it is not cached.
  const found = await api.getFromServer('ConfigMap', metadata.namespace, from.configMapName)
  const data = found?.data
  if (data === undefined) return null
  if (from.key === undefined) return data
  return data[from.key] === undefined ? null : { [from.key]: data[from.key]! }
}

/** Sets the cluster's annotation for a list, or removes it if `policyName` is null. */
async function recordPolicyOfList(
  { api }: ReconcileContext,
  { metadata }: TrackerCluster,
  list: string,
  policyName: string | null,
): Promise<void> {
  const { namespace, name, uid, annotations } = metadata
  const [key, value] = [policyAnnotationOf(list), policyName && `${uid}/${policyName}`]
  if (annotations?.[key] !== value)
    await api.patchMetadata('TrackerCluster', namespace, name, { annotations: { [key]: value } })
}

/** Disables each list of a cluster whose policy was deleted, or now names another list or cluster. */
export async function disableOrphanedLists(
  context: ReconcileContext,
  lists: AccessListClient,
  namespace: string,
  name: string,
): Promise<void> {
  const { api } = context
  const cluster = api.getCached('TrackerCluster', namespace, name)
  if (cluster === null || cluster.metadata.deletionTimestamp !== undefined || cluster.spec.paused) return
  for (const list of ['Allow', 'Deny'] as const) {
    const [uid, policyName] = cluster.metadata.annotations?.[policyAnnotationOf(list)]?.split('/') ?? []
    // A cluster that is restored from a backup has a new UID, and its policy may be restored after it.
    if (uid !== cluster.metadata.uid) continue
    const managesList = (policy: TorrentPolicy | null): boolean =>
      policy?.spec.clusterName === name &&
      policy.spec.list === list &&
      policy.metadata.deletionTimestamp === undefined
    if (policyName === undefined || api.listCached('TorrentPolicy', namespace).some(managesList)) continue
    const leader = leaderOf(context, cluster)
    // The cache could be outdated, so only the API server's word counts.
    if (!leader || managesList(await api.getFromServer('TorrentPolicy', namespace, policyName))) continue
    await lists.disableList(leader, list)
    await recordPolicyOfList(context, cluster, list, null)
  }
}

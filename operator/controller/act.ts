// Executes the step that the planner chose. Each step checks its preconditions (UID, size, resource version)
// and is safe to repeat after a crash at any point. If another writer changed the object first, the step
// fails and the next reconcile plans again.

import { hkdfSync } from 'node:crypto'
import { networkKeyId } from '@skep/wire/crypto/network-key.ts'
import {
  ApiError,
  CONFLICT,
  type KubeObject,
  type MemberAddress,
  type MemberResponse,
  type WatchedKind,
} from '../api/clients.ts'
import { withDefaults } from '../api/defaults.ts'
import { FINALIZER, standardLabels } from '../api/labels.ts'
import { claimName, configMapName, jobName } from '../api/names.ts'
import type { ObservedCluster } from '../api/observed.ts'
import type { OwnedObjectDecisions, Step } from '../api/steps.ts'
import type { TrackerBackup, TrackerCluster } from '../api/types.ts'
import { backupClaimName } from '../resources/backup.ts'
import { buildJob, type RestoreSource } from '../resources/jobs.ts'
import { desiredObjects, withHashAnnotation } from '../resources/objects.ts'
import { keySecret, keysOf } from '../resources/secret.ts'
import { claimSpec } from '../resources/statefulset.ts'
import { clusterStateOf, type ReconcileContext } from './context.ts'
import { addressOf, existingState } from './observe.ts'

/** A step could not be executed. The message is shown to users. */
export class StepFailed extends Error {
  override readonly name = 'StepFailed'
}

type StepOf<K extends Step['kind']> = Extract<Step, { kind: K }>

/** Executes `step` and returns the resulting TrackerCluster. Rejects with `ApiError` or `StepFailed`. */
export const executeStep = async (
  context: ReconcileContext,
  observed: ObservedCluster,
  step: Step,
): Promise<TrackerCluster> => {
  const writer = createWriter(context, observed.resource)
  switch (step.kind) {
    case 'none':
    case 'record-bootstrap':
    case 'record-recovery':
      return observed.resource
    case 'add-finalizer':
    case 'remove-finalizer':
      return await setFinalizer(writer, step.kind === 'add-finalizer')
    case 'clear-recover':
      return await clearRecoverAnnotation(writer, step)
    case 'apply':
      await applyObjects(writer, step)
      return observed.resource
    case 'set-size':
      await setSize(writer, step)
      return observed.resource
    case 'delete-pod':
      await deletePod(writer, observed, step)
      return observed.resource
    case 'delete-claim':
      await deleteClaim(writer, observed, step.claim, step.uid)
      return observed.resource
    case 'grow-claim':
      await growClaim(writer, step)
      return observed.resource
    case 'replace-member':
      await replaceMember(writer, observed, step)
      return observed.resource
    case 'promote':
    case 'demote':
    case 'remove-member':
    case 'transfer':
    case 'drain':
      await callMember(writer, step)
      return observed.resource
    case 'rotate-key':
      await rotateKey(writer, step)
      return observed.resource
    case 'run-job':
      await runJob(writer, step)
      return observed.resource
    case 'delete-service':
      await writer.deleteObject('Service', step.service, step.uid)
      return observed.resource
    case 'delete-job':
      await writer.deleteObject('Job', step.job)
      return observed.resource
  }
}

/**
 * Kubernetes API write operations for one cluster. Each write is recorded so that the next reconcile can wait
 * until the watch caches contain it.
 */
type ClusterWriter = {
  readonly context: ReconcileContext
  readonly resource: TrackerCluster
  apply(object: KubeObject): Promise<KubeObject>
  patchClusterMetadata(metadata: Readonly<Record<string, unknown>>): Promise<TrackerCluster>
  deleteObject(kind: WatchedKind, name: string, uid?: string, force?: boolean): Promise<void>
}

const createWriter = (context: ReconcileContext, resource: TrackerCluster): ClusterWriter => {
  const { api } = context
  const { name, namespace } = resource.metadata
  const { recentWrites } = clusterStateOf(context, resource)
  return {
    context,
    resource,
    async apply(object) {
      const done = await api.apply(object)
      recentWrites.recordWrite({ ...done, kind: object.kind }, context.nowMs())
      return done
    },
    async patchClusterMetadata(metadata) {
      const { resourceVersion } = resource.metadata
      const done = await api.patchMetadata('TrackerCluster', namespace, name, {
        ...metadata,
        resourceVersion,
      })
      recentWrites.recordWrite({ ...done, kind: 'TrackerCluster' }, context.nowMs())
      return done as unknown as TrackerCluster
    },
    async deleteObject(kind, what, uid, force = false) {
      await api.delete(kind, namespace, what, { force, ...(uid === undefined ? {} : { uid }) })
      if (uid !== undefined) recentWrites.recordDelete(kind, namespace, what, uid, context.nowMs())
    },
  }
}

const setFinalizer = (
  { resource, patchClusterMetadata }: ClusterWriter,
  desired: boolean,
): Promise<TrackerCluster> => {
  const others = (resource.metadata.finalizers ?? []).filter((f) => f !== FINALIZER)
  return patchClusterMetadata({ finalizers: desired ? [...others, FINALIZER] : others })
}

const clearRecoverAnnotation = async (
  { resource, patchClusterMetadata }: ClusterWriter,
  { value }: StepOf<'clear-recover'>,
): Promise<TrackerCluster> => {
  const found = Object.entries(resource.metadata.annotations ?? {}).find(([, v]) => v === value)
  return found === undefined ? resource : await patchClusterMetadata({ annotations: { [found[0]]: null } })
}

const desiredObjectsOf = (
  { context, resource }: ClusterWriter,
  decisions: OwnedObjectDecisions,
): readonly KubeObject[] => {
  const s = withDefaults(resource.spec, context.version)
  return desiredObjects(resource, s, decisions, existingState(context.api, resource), {
    generateNetworkKey: context.generateNetworkKey,
    issueCertificate: context.issueCertificate,
    nowMs: context.nowMs,
  })
}

const applyObjects = async (
  writer: ClusterWriter,
  { objects, decisions }: StepOf<'apply'>,
): Promise<void> => {
  const { api } = writer.context
  const { certificates } = existingState(api, writer.resource)
  for (const object of desiredObjectsOf(writer, decisions)) {
    const { kind, metadata } = object
    if (!objects.some((o) => o.kind === kind && o.name === metadata.name)) continue
    // Check the API server before generating a Secret. A stale cache must not cause the network key, or a CA
    // that clients trust, to be replaced.
    const renewed = certificates.has(metadata.name)
    if (kind === 'Secret' && !renewed && (await api.get(kind, metadata.namespace!, metadata.name)) !== null)
      continue
    await writer.apply(object)
  }
}

const setSize = async (writer: ClusterWriter, step: StepOf<'set-size'>): Promise<void> => {
  const { name, namespace } = writer.resource.metadata
  const existing = await writer.context.api.get('StatefulSet', namespace, name)
  const now = (existing?.spec as { replicas?: number } | undefined)?.replicas
  if (existing === null || now !== step.from)
    throw new ApiError(CONFLICT, `StatefulSet ${name} has ${now ?? 'no'} replicas, expected ${step.from}`)
  const desired = desiredObjectsOf(writer, step.decisions)
  const config = desired.find((o) => o.kind === 'ConfigMap' && o.metadata.name === configMapName(name))!
  const set = desired.find((o) => o.kind === 'StatefulSet')!
  const { resourceVersion } = existing.metadata
  const sized = {
    ...set,
    metadata: { ...set.metadata, ...(resourceVersion === undefined ? {} : { resourceVersion }) },
  }
  // When scaling up, write the ConfigMap first so that new pods find their join addresses. When scaling down,
  // write it last.
  for (const object of step.to > step.from ? [config, sized] : [sized, config]) await writer.apply(object)
}

const deletePod = async (
  writer: ClusterWriter,
  observed: ObservedCluster,
  step: StepOf<'delete-pod'>,
): Promise<void> => {
  const { namespace } = writer.resource.metadata
  const ready = observed.pods.find((p) => p.uid === step.uid)?.ready === true
  // Evict a ready pod so that the disruption budget applies, since a node drain may be in progress. Delete an
  // unready pod directly: the budget would block its eviction for as long as it is broken.
  if (step.why === 'rollout' && ready) {
    await writer.context.api.evict(namespace, step.pod, step.uid)
    clusterStateOf(writer.context, writer.resource).recentWrites.recordDelete(
      'Pod',
      namespace,
      step.pod,
      step.uid,
      writer.context.nowMs(),
    )
  } else await writer.deleteObject('Pod', step.pod, step.uid, step.force)
}

/**
 * Expands a claim. Only the requested size changes; the storage class is reapplied with its current value.
 */
const growClaim = async (writer: ClusterWriter, step: StepOf<'grow-claim'>): Promise<void> => {
  const { name, namespace } = writer.resource.metadata
  const existing = await writer.context.api.get('PersistentVolumeClaim', namespace, step.claim)
  if (existing === null || existing.metadata.uid !== step.uid)
    throw new ApiError(
      CONFLICT,
      `PersistentVolumeClaim ${step.claim} was deleted or recreated (expected UID ${step.uid})`,
    )
  const { storageClassName: className } = existing.spec as { storageClassName?: string }
  await writer.apply({
    apiVersion: 'v1',
    kind: 'PersistentVolumeClaim',
    metadata: { name: step.claim, namespace, uid: step.uid, labels: standardLabels(name, 'replica') },
    spec: claimSpec({ size: step.size, ...(className === undefined ? {} : { className }) }) as Record<
      string,
      unknown
    >,
  })
}

/**
 * Deletes a claim and the finished Jobs that used it. PVC protection would otherwise wait forever for the
 * pods of those Jobs.
 */
const deleteClaim = async (
  writer: ClusterWriter,
  observed: ObservedCluster,
  claim: string,
  uid: string,
): Promise<void> => {
  const ordinal = observed.claims.find((c) => c.name === claim)?.ordinal
  for (const ended of observed.jobs.filter((j) => j.ordinal === ordinal && j.state !== 'running'))
    await writer.deleteObject('Job', ended.name)
  await writer.deleteObject('PersistentVolumeClaim', claim, uid)
}

const replaceMember = async (
  writer: ClusterWriter,
  observed: ObservedCluster,
  step: StepOf<'replace-member'>,
): Promise<void> => {
  // Delete the PersistentVolumeClaim before the pod, so that the recreated pod cannot reuse the old volume.
  // Kubernetes removes the claim once the old pod is gone.
  if (step.claimUid !== null) await deleteClaim(writer, observed, step.claim, step.claimUid)
  if (step.podUid !== null) await writer.deleteObject('Pod', step.pod, step.podUid, true)
}

const callMember = async (
  writer: ClusterWriter,
  step: StepOf<'promote' | 'demote' | 'remove-member' | 'transfer' | 'drain'>,
): Promise<void> => {
  const { replicaControl } = writer.context
  const at = memberAddress(writer, step.at)
  const response = await (step.kind === 'promote'
    ? replicaControl.promote(at, step.members)
    : step.kind === 'demote'
      ? replicaControl.demote(at, step.members)
      : step.kind === 'remove-member'
        ? replicaControl.remove(at, step.member)
        : step.kind === 'drain'
          ? replicaControl.drain(at, step.undo)
          : replicaControl.transferLeadership(at, step.to))
  assertDone(step.at, response)
}

const assertDone = (pod: string, response: MemberResponse): void => {
  if (response.kind === 'done') return
  const how = { retry: 'temporarily unavailable', rejected: 'rejected', unknown: 'no response' }[
    response.kind
  ]
  throw new StepFailed(`${pod}: ${how}: ${response.message}`)
}

const memberAddress = ({ context, resource }: ClusterWriter, pod: string): MemberAddress => {
  const object = context.api.cached('Pod', resource.metadata.namespace, pod)
  const address = object === null ? null : addressOf(resource, object)
  if (address === null) throw new StepFailed(`pod ${pod} no longer has an IP address`)
  return address
}

const rotateKey = async (writer: ClusterWriter, step: StepOf<'rotate-key'>): Promise<void> => {
  const { context, resource } = writer
  const { namespace } = resource.metadata
  const secret = await context.api.get('Secret', namespace, step.secretName)
  if (secret === null) throw new StepFailed(`Secret ${step.secretName} not found`)
  const { keyLines } = keysOf(secret, withDefaults(resource.spec, context.version).networkKey.key)
  const names = keyLines.map((line) => networkKeyId(line, hkdfSync))
  if (names.join() !== step.from.join())
    throw new ApiError(CONFLICT, `the keys in Secret ${step.secretName} changed during the rotation step`)
  const next = {
    add: { keyLines: [...keyLines, context.generateNetworkKey()], phase: 'Adding' },
    swap: { keyLines: [...keyLines.slice(-1), ...keyLines.slice(0, -1)], phase: 'Swapping' },
    drop: { keyLines: keyLines.slice(0, 1), phase: 'Done' },
  } as const
  const desired = withHashAnnotation(
    keySecret(resource, { ...next[step.phase], rotationRequest: step.rotation }),
  )
  const { resourceVersion } = secret.metadata
  const pinned = { ...desired.metadata, ...(resourceVersion === undefined ? {} : { resourceVersion }) }
  await writer.apply({ ...desired, metadata: pinned })
  clusterStateOf(context, resource).networkKeys = next[step.phase].keyLines
}

const runJob = async (writer: ClusterWriter, { purpose, ordinal }: StepOf<'run-job'>): Promise<void> => {
  const { context, resource } = writer
  const { name, namespace } = resource.metadata
  const s = withDefaults(resource.spec, context.version)
  if ((await context.api.get('Job', namespace, jobName(name, purpose, ordinal))) !== null) return
  const source = purpose === 'restore' ? restoreSource(writer) : null
  if (purpose === 'restore') {
    // Create the claim here: the StatefulSet is created only after the restore, and adopts the claim by name.
    const claim = claimName(name, ordinal)
    if ((await context.api.get('PersistentVolumeClaim', namespace, claim)) === null)
      await writer.apply({
        apiVersion: 'v1',
        kind: 'PersistentVolumeClaim',
        metadata: { name: claim, namespace, labels: standardLabels(name, 'replica') },
        spec: claimSpec(s.storage) as Record<string, unknown>,
      })
  }
  await writer.apply(buildJob(resource, s, purpose, ordinal, source))
}

const restoreSource = ({ context, resource }: ClusterWriter): RestoreSource => {
  const { backup, claimName: claim, file } = resource.spec.restoreFrom ?? {}
  if (claim !== undefined) return { claimName: claim, ...(file === undefined ? {} : { file }) }
  if (backup === undefined) throw new StepFailed('spec.restoreFrom sets neither backup nor claimName')
  const found = context.api.cached('TrackerBackup', resource.metadata.namespace, backup)
  if (found === null) throw new StepFailed(`spec.restoreFrom.backup: TrackerBackup ${backup} not found`)
  const taken = found as unknown as TrackerBackup
  const last = file ?? taken.status?.lastFile
  return { claimName: backupClaimName(taken), ...(last === undefined ? {} : { file: last }) }
}

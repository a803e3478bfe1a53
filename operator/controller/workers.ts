// Maps watch events to work queue keys, and runs reconciles for due keys with bounded concurrency.
// Reconciliation is level-triggered: an event only identifies the resource to reconcile.

import type { KubeObject, WatchedKind } from '../api/clients.ts'
import { BACKUP_NAME_LABEL, CLUSTER_NAME_LABEL, COMPONENT_LABEL } from '../api/labels.ts'
import type { TorrentPolicy } from '../api/types.ts'
import { CUSTOM_RESOURCE_KINDS } from '../kube/api.ts'
import type { Clock } from '../kube/clock.ts'
import type { WorkQueue } from '../kube/queue.ts'
import type { CacheChange } from '../kube/watch.ts'

/** Queue key of a custom resource: `Kind/namespace/name`. */
export type QueueKey =
  `${'TrackerCluster' | 'TorrentPolicy' | 'TrackerBackup' | 'Torrent'}/${string}/${string}`

export function queueKeyOf(kind: string, namespace: string, name: string): QueueKey {
  return `${kind}/${namespace}/${name}` as QueueKey
}

/** The one key under which all Torrents are reconciled together. */
const TORRENTS_QUEUE_KEY: QueueKey = 'Torrent/*/*'

export function parseQueueKey(key: string): { kind: string; namespace: string; name: string } {
  const [kind = '', namespace = '', name = ''] = key.split('/')
  return { kind, namespace, name }
}

/**
 * Returns the keys to reconcile after a change. Status-only changes to a custom resource are ignored, because
 * the operator's own status writes would otherwise cause an endless loop. `fingerprints` holds a fingerprint
 * of each resource's last seen metadata. A Torrent's new info-hash does count, because an Allow list in the
 * namespace of its agents must include it. So does what a TrackerBackup needs to know of its cluster.
 */
export function keysToReconcile(
  kind: WatchedKind,
  { type, object }: CacheChange,
  fingerprints: Map<string, string>,
  namesIn: (namespace: string, kind: 'TorrentPolicy' | 'TrackerBackup') => readonly string[] = () => [],
): QueueKey[] {
  const { namespace = '', name, labels = {} } = object.metadata
  if (CUSTOM_RESOURCE_KINDS.includes(kind)) {
    const key = queueKeyOf(kind, namespace, name)
    const fingerprint = type === 'gone' ? '' : serializeWatchedMetadata(object)
    if (fingerprints.get(key) === fingerprint) return []
    if (fingerprint === '') fingerprints.delete(key)
    else fingerprints.set(key, fingerprint)
    if (kind === 'TrackerBackup') return [key]
    // The cluster's reconcile disables the list of a deleted policy.
    if (kind === 'TorrentPolicy')
      return [key, queueKeyOf('TrackerCluster', namespace, (object as TorrentPolicy).spec.clusterName)]
    const clusterNamespace = String(object.status?.agentsNamespace ?? namespace)
    const keysOfAll = (other: 'TorrentPolicy' | 'TrackerBackup') =>
      namesIn(clusterNamespace, other).map((one) => queueKeyOf(other, clusterNamespace, one))
    return [
      kind === 'Torrent' ? TORRENTS_QUEUE_KEY : key,
      ...keysOfAll('TorrentPolicy'),
      ...(kind === 'TrackerCluster' ? keysOfAll('TrackerBackup') : []),
    ]
  }
  if (kind === 'Pod' && labels[COMPONENT_LABEL] === 'agent') return [TORRENTS_QUEUE_KEY]
  const cluster = labels[CLUSTER_NAME_LABEL]
  const backup = labels[BACKUP_NAME_LABEL]
  if (backup !== undefined) return [queueKeyOf('TrackerBackup', namespace, backup)]
  if (cluster === undefined) return []
  // A backup takes the number of replicas and their TLS mode from the StatefulSet.
  const backups = kind === 'StatefulSet' ? namesIn(namespace, 'TrackerBackup') : []
  return [
    queueKeyOf('TrackerCluster', namespace, cluster),
    ...backups.map((one) => queueKeyOf('TrackerBackup', namespace, one)),
  ]
}

function serializeWatchedMetadata({ metadata, status }: KubeObject): string {
  const { uid, generation, annotations, finalizers, deletionTimestamp } = metadata
  const watchedStatus = [status?.infoHash, status?.clusterID, status?.usesPasskeys, status?.replicas === 0]
  return JSON.stringify([uid, generation, annotations, finalizers, deletionTimestamp, watchedStatus])
}

/**
 * Runs reconciles until the signal is aborted and the running ones have finished. `reconcile` reconciles one
 * key and returns the requeue delay, or null to wait for the next event.
 */
export async function runReconcileWorkers(
  queue: WorkQueue,
  workers: number,
  clock: Clock,
  signal: AbortSignal,
  reconcile: (key: string) => Promise<number | null>,
  onFailure: (key: string, error: unknown, waitMs: number) => void,
): Promise<void> {
  let sleeping = new AbortController()
  const running = new Set<Promise<void>>()
  const wakeWorkers = (): void => sleeping.abort()
  queue.onAdd = wakeWorkers
  const one = async (key: string): Promise<void> => {
    try {
      const requeueMs = await reconcile(key)
      queue.markSucceeded(key, requeueMs === null ? null : clock.nowMs() + requeueMs)
    } catch (error) {
      onFailure(key, error, queue.markFailed(key, clock.nowMs(), clock.random()))
    }
  }
  while (!signal.aborted) {
    sleeping = new AbortController()
    const key = running.size < workers ? queue.takeDueKey(clock.nowMs()) : null
    if (key !== null) {
      const done = one(key).then(() => {
        running.delete(done)
        wakeWorkers()
      })
      running.add(done)
      continue
    }
    const next =
      running.size < workers ? (queue.nextDueAtMs() ?? Number.POSITIVE_INFINITY) : Number.POSITIVE_INFINITY
    const waitMs = Math.min(60_000, Math.max(0, next - clock.nowMs()))
    await clock.sleep(waitMs, AbortSignal.any([signal, sleeping.signal]))
  }
  await Promise.all(running)
}

// Maps watch events to work queue keys, and runs reconciles for due keys with bounded concurrency.
// Reconciliation is level-triggered: an event only identifies the resource to reconcile.

import type { KubeObject, WatchedKind } from '../api/clients.ts'
import { BACKUP_LABEL, CLUSTER_LABEL } from '../api/labels.ts'
import type { Clock } from '../kube/clock.ts'
import type { Queue } from '../kube/queue.ts'
import type { CacheChange } from '../kube/watch.ts'

/** Queue key of a custom resource: `Kind/namespace/name`. */
export type QueueKey = `${'TrackerCluster' | 'TorrentPolicy' | 'TrackerBackup'}/${string}/${string}`

export const keyOf = (kind: string, namespace: string, name: string): QueueKey =>
  `${kind}/${namespace}/${name}` as QueueKey

export const parseQueueKey = (key: string): { kind: string; namespace: string; name: string } => {
  const [kind = '', namespace = '', name = ''] = key.split('/')
  return { kind, namespace, name }
}

const CUSTOM_KINDS: readonly string[] = ['TrackerCluster', 'TorrentPolicy', 'TrackerBackup']

/**
 * Returns the keys to reconcile after a change. Status-only changes to a custom resource are ignored, because
 * the operator's own status writes would otherwise cause an endless loop. `fingerprints` holds a fingerprint
 * of each resource's last seen metadata.
 */
export const keysToReconcile = (
  kind: WatchedKind,
  { type, object }: CacheChange,
  fingerprints: Map<string, string>,
): QueueKey[] => {
  const { namespace = '', name, labels = {} } = object.metadata
  if (CUSTOM_KINDS.includes(kind)) {
    const key = keyOf(kind, namespace, name)
    const fingerprint = type === 'gone' ? '' : fingerprintOf(object)
    if (fingerprints.get(key) === fingerprint) return []
    if (fingerprint === '') fingerprints.delete(key)
    else fingerprints.set(key, fingerprint)
    return [key]
  }
  const keys: QueueKey[] = []
  const cluster = labels[CLUSTER_LABEL]
  const backup = labels[BACKUP_LABEL]
  if (backup !== undefined) keys.push(keyOf('TrackerBackup', namespace, backup))
  else if (cluster !== undefined) keys.push(keyOf('TrackerCluster', namespace, cluster))
  return keys
}

const fingerprintOf = ({ metadata }: KubeObject): string => {
  const { uid, generation, annotations, finalizers, deletionTimestamp } = metadata
  return JSON.stringify([uid, generation, annotations, finalizers, deletionTimestamp])
}

/**
 * Runs reconciles until the signal is aborted and the running ones have finished. `reconcile` reconciles one
 * key and returns the requeue delay, or null to wait for the next event.
 */
export const startWorkers = (
  queue: Queue,
  workers: number,
  clock: Clock,
  signal: AbortSignal,
  reconcile: (key: string) => Promise<number | null>,
  onFailure: (key: string, error: unknown, waitMs: number) => void,
): { notify(): void; readonly whenStopped: Promise<void> } => {
  let sleeping = new AbortController()
  const running = new Set<Promise<void>>()
  const notify = (): void => sleeping.abort()
  const one = async (key: string): Promise<void> => {
    try {
      const requeueMs = await reconcile(key)
      if (requeueMs === null) queue.markSucceeded(key, null)
      else queue.markSucceeded(key, clock.nowMs() + requeueMs)
    } catch (error) {
      onFailure(key, error, queue.markFailed(key, clock.nowMs(), clock.random()))
    }
  }
  const loop = async (): Promise<void> => {
    while (!signal.aborted) {
      sleeping = new AbortController()
      const key = running.size < workers ? queue.takeDueKey(clock.nowMs()) : null
      if (key !== null) {
        const done = one(key).then(() => {
          running.delete(done)
          notify()
        })
        running.add(done)
        continue
      }
      const next =
        running.size < workers ? (queue.nextDueAtMs() ?? Number.POSITIVE_INFINITY) : Number.POSITIVE_INFINITY
      const waitMs = Math.min(60_000, Math.max(0, next - clock.nowMs()))
      await clock.wait(waitMs, AbortSignal.any([signal, sleeping.signal]))
    }
    await Promise.all(running)
  }
  return { notify, whenStopped: loop() }
}

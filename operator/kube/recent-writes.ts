// Tracks the operator's recent writes for one cluster, so that a reconcile can tell whether the caches have
// caught up. Planning from a stale cache would repeat a step. Entries expire, because another writer may have
// undone a write before the cache saw it.

import type { KubeObject, KubernetesApi, WatchedKind } from '../api/clients.ts'

/**
 * How long the operator waits for one of its writes to appear in the watch cache. After that, it assumes that
 * the watch has stalled or another writer has undone the write.
 */
const CACHE_CATCH_UP_TIMEOUT_MS = 30_000

export type RecentWriteTracker = ReturnType<typeof createRecentWriteTracker>

type WriteAwaitedInCache = {
  readonly kind: WatchedKind
  readonly namespace: string
  readonly name: string
  /** Resource version that the cache must reach. Null means that the object must be gone or terminating. */
  readonly resourceVersion: bigint | null
  readonly uid: string
  readonly writtenAtMs: number
}

export function createRecentWriteTracker() {
  const notes = new Map<string, WriteAwaitedInCache>()
  const put = (note: WriteAwaitedInCache): void =>
    void notes.set(`${note.kind}/${note.namespace}/${note.name}`, note)
  return {
    /** Records a write, given the object that the API server returned. */
    recordWrite(object: KubeObject, nowMs: number): void {
      const { name, namespace = '', resourceVersion, uid = '' } = object.metadata
      const version = parseResourceVersion(resourceVersion)
      const kind = object.kind as WatchedKind
      if (version !== null) put({ kind, namespace, name, resourceVersion: version, uid, writtenAtMs: nowMs })
    },
    recordDelete(kind: WatchedKind, namespace: string, name: string, uid: string, nowMs: number): void {
      put({ kind, namespace, name, resourceVersion: null, uid, writtenAtMs: nowMs })
    },
    /** Returns `Kind name` of a write that the cache has not seen yet, or null if there is none. */
    nameOfStaleCachedObject(api: Pick<KubernetesApi, 'getCached'>, nowMs: number): string | null {
      for (const [key, note] of notes) {
        if (
          nowMs - note.writtenAtMs > CACHE_CATCH_UP_TIMEOUT_MS ||
          isWriteInCache(note, api.getCached(note.kind, note.namespace, note.name))
        )
          notes.delete(key)
        else return `${note.kind} ${note.name}`
      }
      return null
    },
  }
}

function isWriteInCache(note: WriteAwaitedInCache, cached: KubeObject | null): boolean {
  if (note.resourceVersion === null)
    return (
      cached === null || cached.metadata.uid !== note.uid || cached.metadata.deletionTimestamp !== undefined
    )
  if (cached === null) return false
  const version = parseResourceVersion(cached.metadata.resourceVersion)
  return version === null || version >= note.resourceVersion
}

/**
 * Parses a resource version as a number. Kubernetes guarantees that they are comparable as of 1.35, and etcd
 * revisions always were.
 */
function parseResourceVersion(text: string | undefined): bigint | null {
  return text !== undefined && /^\d+$/.test(text) ? BigInt(text) : null
}

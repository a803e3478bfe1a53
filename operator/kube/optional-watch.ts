// Watches a kind that the operator may not be permitted to read. The watch starts when it is first needed.

import type { KubeObject, ObjectOfKind, WatchedKind } from '../api/clients.ts'
import type { KubeClient } from './client.ts'
import type { Clock } from './clock.ts'
import { CACHE_STALE_AFTER_MS, WatchCache } from './watch.ts'

/** Returns a function that resolves to the objects of all namespaces, or to null if they cannot be read. */
export function createOptionalWatch<K extends WatchedKind>(
  kube: Pick<KubeClient, 'request' | 'streamLines'>,
  kind: K,
  clock: Clock,
  signal: AbortSignal,
): () => Promise<ObjectOfKind<K>[] | null> {
  const failed = Promise.withResolvers()
  const target = { kind, namespace: null, labelSelector: '', trim }
  const cache = new WatchCache(kube, target, clock, () => {}, failed.resolve)
  let started: Promise<unknown> | undefined
  return async () => {
    await (started ??= Promise.race([cache.runListAndWatchLoop(signal), cache.whenSynced, failed.promise]))
    return cache.hasSynced() && cache.msSinceLastContact() < CACHE_STALE_AFTER_MS
      ? ([...cache.allObjects()] as ObjectOfKind<K>[])
      : null
  }
}

/** Most of a Node is its list of images and its managed fields. */
function trim(object: KubeObject): KubeObject {
  const metadata = { ...object.metadata, managedFields: undefined }
  return { ...object, metadata, status: { conditions: object.status?.conditions } }
}

// Tests that a reconcile detects caches that lag behind the operator's own writes, and that it does not wait
// forever.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { KubeObject, KubernetesApi } from '../api/clients.ts'
import { createRecentWriteTracker } from './recent-writes.ts'

function statefulSetWithVersion(version: string, more: object = {}): KubeObject {
  return {
    apiVersion: 'apps/v1',
    kind: 'StatefulSet',
    metadata: { name: 'demo', namespace: 'ns', uid: 'u-1', resourceVersion: version, ...more },
  }
}

function cacheContaining(object: KubeObject | null): Pick<KubernetesApi, 'getCached'> {
  return {
    getCached: () => object as never,
  }
}

test('after a write, the cache counts as stale until it has that resourceVersion or a newer one', () => {
  const written = createRecentWriteTracker()
  written.recordWrite(statefulSetWithVersion('9'), 0)
  assert.equal(written.nameOfStaleCachedObject(cacheContaining(null), 1), 'StatefulSet demo')
  assert.equal(
    written.nameOfStaleCachedObject(cacheContaining(statefulSetWithVersion('8')), 1),
    'StatefulSet demo',
  )
  assert.equal(written.nameOfStaleCachedObject(cacheContaining(statefulSetWithVersion('10')), 1), null)
  // Once a write has appeared in the cache, the tracker of recent writes forgets it.
  assert.equal(written.nameOfStaleCachedObject(cacheContaining(null), 1), null)
})

test('after a deletion, the cache counts as stale until the object is gone or terminating', () => {
  const written = createRecentWriteTracker()
  written.recordDelete('StatefulSet', 'ns', 'demo', 'u-1', 0)
  assert.equal(
    written.nameOfStaleCachedObject(cacheContaining(statefulSetWithVersion('8')), 1),
    'StatefulSet demo',
  )
  assert.equal(
    written.nameOfStaleCachedObject(
      cacheContaining(statefulSetWithVersion('8', { deletionTimestamp: 'now' })),
      1,
    ),
    null,
  )
  written.recordDelete('StatefulSet', 'ns', 'demo', 'u-1', 0)
  assert.equal(
    written.nameOfStaleCachedObject(cacheContaining(statefulSetWithVersion('12', { uid: 'u-2' })), 1),
    null,
  )
})

test('the operator stops waiting after 30 s for a write that never appears in the cache', () => {
  const written = createRecentWriteTracker()
  written.recordWrite(statefulSetWithVersion('9'), 0)
  assert.equal(written.nameOfStaleCachedObject(cacheContaining(null), 29_000), 'StatefulSet demo')
  assert.equal(written.nameOfStaleCachedObject(cacheContaining(null), 31_000), null)
})

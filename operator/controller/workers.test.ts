// Tests which watch events trigger a reconcile, and the worker pool's concurrency.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { KubeObject } from '../api/clients.ts'
import { createWorkQueue } from '../kube/queue.ts'
import { keysToReconcile, runReconcileWorkers } from './workers.ts'

function fakeTrackerCluster(more: object = {}): KubeObject {
  return {
    apiVersion: 'skep.dev/v1alpha1',
    kind: 'TrackerCluster',
    metadata: { name: 'demo', namespace: 'ns', uid: 'u', generation: 1, ...more },
  }
}

function fakePodWithLabels(labels: Record<string, string>): KubeObject {
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name: 'x', namespace: 'ns', labels },
  }
}

test('a change to the spec or metadata triggers a reconcile, and a status change does not', () => {
  const fingerprints = new Map<string, string>()
  const woken = (object: KubeObject, type: 'put' | 'gone' = 'put'): string[] =>
    keysToReconcile('TrackerCluster', { type, object }, fingerprints)
  assert.deepEqual(woken(fakeTrackerCluster()), ['TrackerCluster/ns/demo'])
  assert.deepEqual(woken(fakeTrackerCluster({ resourceVersion: '2' })), [])
  assert.deepEqual(woken({ ...fakeTrackerCluster(), status: { replicas: 3 } }), [])
  for (const change of [
    { generation: 2 },
    { generation: 2, annotations: { 'skep.dev/restart': '1' } },
    { generation: 2, deletionTimestamp: 'now' },
  ])
    assert.deepEqual(woken(fakeTrackerCluster(change)), ['TrackerCluster/ns/demo'])
  assert.deepEqual(woken(fakeTrackerCluster(), 'gone'), ['TrackerCluster/ns/demo'])
  assert.equal(fingerprints.size, 0)
})

test('a new version of a Torrent triggers a reconcile of the policies next to its agents', () => {
  const fingerprints = new Map<string, string>()
  const woken = (status: object): string[] => {
    const object = {
      ...fakeTrackerCluster(),
      kind: 'Torrent',
      status: { agentsNamespace: 'skep', ...status },
    }
    return keysToReconcile('Torrent', { type: 'put', object }, fingerprints, (namespace) => [
      `in-${namespace}`,
    ])
  }
  woken({})
  assert.deepEqual(woken({ infoHash: 'a' }), ['Torrent/*/*', 'TorrentPolicy/skep/in-skep'])
  assert.deepEqual(woken({ infoHash: 'a', progress: '50%' }), [])
})

test('a deleted policy triggers a reconcile of its cluster, and a cluster triggers its policies and backups', () => {
  const object = { ...fakeTrackerCluster({ name: 'p' }), spec: { clusterName: 'demo' } }
  const keys = ['TorrentPolicy/ns/p', 'TrackerCluster/ns/demo']
  assert.deepEqual(keysToReconcile('TorrentPolicy', { type: 'gone', object }, new Map()), keys)
  const change = { type: 'put', object: fakeTrackerCluster() } as const
  assert.deepEqual(
    keysToReconcile('TrackerCluster', change, new Map(), () => ['p']).sort(),
    keys.toSpliced(1, 0, 'TrackerBackup/ns/p'),
  )
})

test("a cluster's StatefulSet also triggers the backups, whose Jobs list its replicas", () => {
  const object = { ...fakePodWithLabels({ 'skep.dev/cluster': 'demo' }), kind: 'StatefulSet' }
  const keys = keysToReconcile('StatefulSet', { type: 'put', object }, new Map(), () => ['b'])
  assert.deepEqual(keys, ['TrackerCluster/ns/demo', 'TrackerBackup/ns/b'])
})

test('a change to an owned object triggers a reconcile of its owner', () => {
  const woken = (labels: Record<string, string>): string[] =>
    keysToReconcile('Pod', { type: 'put', object: fakePodWithLabels(labels) }, new Map())
  assert.deepEqual(woken({ 'skep.dev/cluster': 'demo' }), ['TrackerCluster/ns/demo'])
  assert.deepEqual(woken({ 'skep.dev/cluster': 'demo', 'skep.dev/part': 'agent' }), ['Torrent/*/*'])
  assert.deepEqual(woken({ 'skep.dev/cluster': 'demo', 'skep.dev/backup': 'b' }), ['TrackerBackup/ns/b'])
  assert.deepEqual(woken({ app: 'other' }), [])
})

test('workers respect the concurrency limit, never reconcile one resource twice at once, and finish before shutdown', async () => {
  const queue = createWorkQueue()
  const stop = new AbortController()
  const open: (() => void)[] = []
  const now = new Set<string>()
  let maxConcurrent = 0
  let done = 0
  const working = runReconcileWorkers(
    queue,
    2,
    {
      nowMs: () => performance.now(),
      random: () => 0.5,
      // This test queues no delayed work, so the fake clock's `sleep` resolves only when it is aborted.
      sleep: (_, signal) =>
        new Promise((resolve) => signal.addEventListener('abort', () => resolve(), { once: true })),
    },
    stop.signal,
    async (key) => {
      assert.ok(!now.has(key))
      now.add(key)
      maxConcurrent = Math.max(maxConcurrent, now.size)
      await new Promise<void>((resolve) => open.push(resolve))
      now.delete(key)
      done++
      return null
    },
    () => assert.fail('no reconcile should fail'),
  )
  for (const key of ['a', 'b', 'c', 'a']) queue.add(key, 0)
  while (done < 3) {
    await new Promise((resolve) => setImmediate(resolve))
    open.shift()?.()
  }
  queue.add('a', 0)
  while (!now.has('a')) await new Promise((resolve) => setImmediate(resolve))
  stop.abort()
  let ended = false
  working.then(() => {
    ended = true
  })
  await new Promise((resolve) => setImmediate(resolve))
  assert.equal(ended, false)
  while (!ended) {
    open.shift()?.()
    await new Promise((resolve) => setImmediate(resolve))
  }
  assert.equal(maxConcurrent, 2)
  assert.equal(now.size, 0)
})

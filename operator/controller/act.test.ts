// Tests that steps execute only while their preconditions still hold. sim/ simulates whole cluster
// lifecycles; these tests cover details that the simulation would not catch.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Step } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { decide } from '../plan/decisions.ts'
import { keysOf } from '../resources/secret.ts'
import { executeStep } from './act.ts'
import { putCluster, putPods, type TestContext, testContext } from './context.case.ts'
import { observe } from './observe.ts'

const runStep = async (
  w: TestContext,
  chosen: (seen: Awaited<ReturnType<typeof observe>>) => Step,
): Promise<void> => {
  const seen = await observe(w, w.server.get('TrackerCluster', 'ns', 'demo') as unknown as TrackerCluster)
  await executeStep(w, seen, chosen(seen))
}
const applyAll = (w: TestContext): Promise<void> =>
  runStep(w, (seen) => ({
    kind: 'apply',
    objects: seen.drift.map(({ kind, name }) => ({ kind, name })),
    decisions: decide(seen),
  }))
const lines = (w: TestContext): readonly string[] =>
  keysOf(w.server.get('Secret', 'ns', 'demo-network-key')!, 'network.key').keyLines

test('the apply step creates each owned object once, in order, and afterwards none differs from the spec', async () => {
  const w = testContext()
  putCluster(w)
  await applyAll(w)
  assert.deepEqual(w.actionLog, [
    'apply ConfigMap demo-config',
    'apply Secret demo-network-key',
    'apply ServiceAccount demo-replica',
    'apply Service demo-replicas',
    'apply Service demo-udp',
    'apply Service demo-http',
    'apply PodDisruptionBudget demo',
    'apply StatefulSet demo',
  ])
  const seen = await observe(w, w.server.get('TrackerCluster', 'ns', 'demo') as unknown as TrackerCluster)
  assert.deepEqual(seen.drift, [])
})

test('an existing network key is not regenerated when the cache misses its Secret', async () => {
  const w = testContext()
  putCluster(w)
  await applyAll(w)
  const [key] = lines(w)
  const cached = w.api.cached
  const staleContext = {
    ...w,
    api: {
      ...w.api,
      cached: (...of: Parameters<typeof cached>) => (of[0] === 'Secret' ? null : cached(...of)),
    },
  }
  await applyAll(staleContext)
  assert.deepEqual(lines(w), [key])
})

test('key rotation adds a new key, activates it and drops the old one, and fails if the Secret changed meanwhile', async () => {
  const w = testContext()
  putCluster(w)
  await applyAll(w)
  const [old] = lines(w)
  const rotate = (phase: 'add' | 'swap' | 'drop', from?: readonly string[]): Promise<void> =>
    runStep(w, (seen) => ({
      kind: 'rotate-key',
      phase,
      secretName: 'demo-network-key',
      rotation: 'r1',
      from: from ?? seen.key!.names,
    }))
  await rotate('add')
  const [first, fresh] = lines(w)
  assert.equal(first, old)
  await assert.rejects(rotate('swap', ['other']), { code: 409 })
  await rotate('swap')
  assert.deepEqual(lines(w), [fresh, old])
  await rotate('drop')
  assert.deepEqual(lines(w), [fresh])
})

test('resizing fails with a conflict if the replica count changed, and writes the ConfigMap before adding pods', async () => {
  const w = testContext()
  putCluster(w)
  await applyAll(w)
  w.actionLog.length = 0
  const size = (from: number, to: number): Promise<void> =>
    runStep(w, (seen) => ({
      kind: 'set-size',
      from,
      to,
      why: to > from ? 'grow' : 'shrink',
      decisions: { ...decide(seen), replicas: to, size: to },
    }))
  await assert.rejects(size(2, 3), { code: 409 })
  assert.deepEqual(w.actionLog, [])
  await size(1, 3)
  assert.deepEqual(w.actionLog, ['apply ConfigMap demo-config', 'apply StatefulSet demo'])
  assert.ok(w.server.get('ConfigMap', 'ns', 'demo-config')!.data?.['demo-2.json'] !== undefined)
  w.actionLog.length = 0
  await size(3, 2)
  assert.deepEqual(w.actionLog, ['apply StatefulSet demo', 'apply ConfigMap demo-config'])
})

test('a rollout evicts ready pods subject to the disruption budget, and deletes unready pods', async () => {
  const w = testContext()
  putCluster(w)
  await applyAll(w)
  putPods(w, 2)
  const pod = w.server.get('Pod', 'ns', 'demo-0')!
  w.server.update(pod, { status: { ...pod.status, conditions: [{ type: 'Ready', status: 'True' }] } })
  w.actionLog.length = 0
  const remove = (name: string): Promise<void> =>
    runStep(w, (seen) => ({
      kind: 'delete-pod',
      pod: name,
      uid: seen.pods.find((p) => p.name === name)!.uid,
      force: false,
      why: 'rollout',
    }))
  w.evictionsBlocked = true
  await assert.rejects(remove('demo-0'), { code: 429 })
  await remove('demo-1')
  w.evictionsBlocked = false
  await remove('demo-0')
  assert.deepEqual(w.actionLog, ['delete Pod demo-1', 'evict demo-0'])
})

test('deleting a claim first deletes the finished Jobs whose pods would block it', async () => {
  const w = testContext()
  putCluster(w, { restoreFrom: { claimName: 'backups' } })
  await applyAll(w)
  await runStep(w, () => ({ kind: 'run-job', purpose: 'restore', ordinal: 0 }))
  const job = w.server.get('Job', 'ns', 'demo-restore-0')!
  w.server.update(job, { status: { conditions: [{ type: 'Complete', status: 'True' }] } })
  w.actionLog.length = 0
  await runStep(w, (seen) => ({ kind: 'delete-claim', claim: 'data-demo-0', uid: seen.claims[0]!.uid }))
  assert.deepEqual(w.actionLog, ['delete Job demo-restore-0', 'delete PersistentVolumeClaim data-demo-0'])
})

test('objects owned by an earlier TrackerCluster of the same name are treated as absent', async () => {
  const w = testContext()
  putCluster(w)
  await applyAll(w)
  w.server.delete('TrackerCluster', 'ns', 'demo', {})
  putCluster(w)
  const seen = await observe(w, w.server.get('TrackerCluster', 'ns', 'demo') as unknown as TrackerCluster)
  assert.deepEqual([seen.config, seen.key, seen.statefulSet], [null, null, null])
  assert.ok(seen.drift.every((d) => d.absent))
})

// Tests that a TorrentPolicy is applied to all replicas and that its list is disabled when the policy is
// deleted.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TorrentPolicy } from '../api/types.ts'
import type { AccessLists, ObservedAccessList } from './access-lists.ts'
import { putCluster, putPods, type TestContext, testContext } from './context.case.ts'
import { reconcilePolicy } from './policy.ts'
import { desiredList } from './policy-list.ts'

const HASH_A = 'a'.repeat(40)
const HASH_B = 'b'.repeat(40)

/** Fakes the replicas' lists. A write to the leader is replicated to the pods that `linked` returns. */
const fakeReplicas = (linked: () => readonly string[]) => {
  const off: ObservedAccessList = { active: false, revision: 0, hashes: [] }
  const at = new Map<string, ObservedAccessList>()
  const requests: string[] = []
  const write = (leader: string, seen: ObservedAccessList): void => {
    for (const pod of [leader, ...linked()]) at.set(pod, seen)
  }
  const lists: AccessLists = {
    async read(address, list) {
      assert.equal(list, 'Deny')
      return at.get(address.pod) ?? off
    },
    async replace(address, _list, hashes, revision) {
      const before = at.get(address.pod) ?? off
      assert.equal(revision, before.revision)
      requests.push(`${address.pod} replace ${hashes.length}`)
      write(address.pod, { active: true, revision: revision + 1, hashes: [...hashes] })
      return revision + 1
    },
    async disable(address) {
      requests.push(`${address.pod} off`)
      write(address.pod, off)
    },
    settings: async () => ({ allowPrivate: 'auto' }),
    setSettings: async () => {},
  }
  return { lists, asked: requests, at }
}

const putPolicy = ({ server }: TestContext, name: string, spec: Partial<TorrentPolicy['spec']>): void => {
  server.create({
    apiVersion: 'skep.dev/v1alpha1',
    kind: 'TorrentPolicy',
    metadata: { name, namespace: 'ns' },
    spec: { clusterName: 'demo', list: 'Deny', ...spec },
  })
}
const statusOf = ({ server }: TestContext, name: string): NonNullable<TorrentPolicy['status']> =>
  (server.get('TorrentPolicy', 'ns', name) as unknown as TorrentPolicy).status!
const readyCondition = (w: TestContext, name: string): string => {
  const [c] = statusOf(w, name).conditions ?? []
  return `${c?.status} ${c?.reason}: ${c?.message}`
}

test('a TorrentPolicy writes its list to the leader, counts replicas that have it, and disables it on deletion', async () => {
  const w = testContext()
  let linked: string[] = ['demo-0']
  const { lists, asked: requests } = fakeReplicas(() => linked)
  putCluster(w, {}, { leader: 'demo-1' })
  putPods(w, 3)
  putPolicy(w, 'p', { infoHashes: [HASH_A], infoHashesFrom: { configMapName: 'more' } })
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.equal(
    readyCondition(w, 'p'),
    'False NoConfigMap: ConfigMap more or the requested entry was not found',
  )
  w.server.create({
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name: 'more', namespace: 'ns' },
    data: { list: `# comment\n${HASH_B} # why\n` },
  })
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.equal(readyCondition(w, 'p'), 'False Propagating: 2 torrents, applied on 2 of 3 replicas')
  linked = ['demo-0', 'demo-2']
  const { revision, entries } = statusOf(w, 'p')
  assert.deepEqual([revision, entries], [1, 2])
  lists.replace({ pod: 'demo-1' } as never, 'Deny', [HASH_A, HASH_B], 1)
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.equal(readyCondition(w, 'p'), 'True Applied: 2 torrents, applied on 3 of 3 replicas')
  requests.length = 0
  const { version } = { version: w.server.get('TorrentPolicy', 'ns', 'p')!.metadata.resourceVersion }
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.deepEqual(requests, [], 'nothing is written when nothing changes')
  assert.equal(w.server.get('TorrentPolicy', 'ns', 'p')!.metadata.resourceVersion, version)
  w.server.delete('TorrentPolicy', 'ns', 'p', {})
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.deepEqual(requests, ['demo-1 off'])
  assert.equal(w.server.get('TorrentPolicy', 'ns', 'p'), null)
})

test('the older of two TorrentPolicies for one list is applied, and the newer takes over when the older is deleted', async () => {
  const w = testContext()
  const { lists, asked: requests } = fakeReplicas(() => [])
  putCluster(w, {}, { leader: 'demo-0' })
  putPods(w, 1)
  putPolicy(w, 'old', { infoHashes: [HASH_A] })
  w.currentTimeMs += 5000
  putPolicy(w, 'young', { infoHashes: [HASH_B] })
  for (const name of ['old', 'young']) await reconcilePolicy(w, lists, 'ns', name)
  assert.match(readyCondition(w, 'old'), /^True Applied/)
  assert.equal(
    readyCondition(w, 'young'),
    'False Conflict: the older TorrentPolicy old already manages this list',
  )
  w.server.delete('TorrentPolicy', 'ns', 'old', {})
  for (const name of ['old', 'young']) await reconcilePolicy(w, lists, 'ns', name)
  assert.deepEqual(requests, ['demo-0 replace 1', 'demo-0 replace 1'], 'never off between')
  assert.match(readyCondition(w, 'young'), /^True Applied/)
})

test('a policy reports a missing cluster or leader, and can be deleted after its cluster is gone', async () => {
  const w = testContext()
  const { lists, asked: requests } = fakeReplicas(() => [])
  putPolicy(w, 'p', { infoHashes: [HASH_A] })
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.equal(readyCondition(w, 'p'), 'False NoCluster: TrackerCluster demo not found')
  putCluster(w, {}, {})
  putPods(w, 1)
  await reconcilePolicy(w, lists, 'ns', 'p')
  assert.match(readyCondition(w, 'p'), /^False NoLeader/)
  w.server.delete('TrackerCluster', 'ns', 'demo', {})
  w.server.delete('TorrentPolicy', 'ns', 'p', {})
  assert.equal(await reconcilePolicy(w, lists, 'ns', 'p'), null)
  assert.deepEqual(requests, [])
})

test('one invalid info hash invalidates the whole policy list, and the error names its location', () => {
  const spec = { clusterName: 'demo', list: 'Deny' } as const
  const errorOf = (more: object, texts: Record<string, string> = {}): string => {
    const desired = desiredList({ ...spec, ...more }, texts)
    return desired.kind === 'error' ? desired.message : 'none'
  }
  assert.match(errorOf({ infoHashes: [HASH_A, 'nonsense'] }), /spec\.infoHashes\[1\]: nonsense/)
  assert.match(errorOf({}, { list: `${HASH_A}\nzz` }), /list line 2: zz/)
  assert.match(errorOf({ infoHashes: Array.from({ length: 9 }, () => 'x') }), /and 4 more$/)
  assert.match(errorOf({ list: 'Allow' }), /would reject every torrent/)
  assert.equal(errorOf({}), 'none')
  const magnet = `magnet:?xt=urn:btih:${HASH_A}&dn=x`
  assert.deepEqual(desiredList({ ...spec, infoHashes: [HASH_B, magnet, HASH_A.toUpperCase()] }, {}), {
    kind: 'list',
    hashes: [HASH_A, HASH_B],
  })
})

// Tests observation of the multicast prerequisites: eligible nodes, Pod Security and group conflicts.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { KubeObject, ObjectOfKind } from '../api/clients.ts'
import type { ObservedMulticast, ObservedStatefulSet } from '../api/observed.ts'
import type { TrackerCluster, TrackerClusterSpec } from '../api/types.ts'
import { SIDECAR_CONTAINER_NAME } from '../resources/sidecar.ts'
import { createTestContext, type TestContext } from './fixtures/context.ts'
import { observeMulticast } from './observe-multicast.ts'
import { toObservedPod } from './observe-objects.ts'

function fakeNode(name: string, spec: object = {}, labels: Record<string, string> = {}): KubeObject {
  return {
    apiVersion: 'v1',
    kind: 'Node',
    metadata: { name, labels },
    spec: spec as Record<string, unknown>,
  }
}

function nodeSpecWithTaint(key: string, effect = 'NoSchedule') {
  return { taints: [{ key, effect }] }
}

function fakeHostNetworkReplicaPod(
  name: string,
  cluster: string,
  nodeName: string,
  containers: readonly string[],
): KubeObject {
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: 'ns', labels: { 'skep.dev/cluster': cluster, 'skep.dev/part': 'replica' } },
    spec: { nodeName, hostNetwork: true, containers: containers.map((one) => ({ name: one })) },
    status: { podIP: '10.0.0.1' },
  }
}

const OBSERVED_STATEFUL_SET = {
  uid: 's',
  replicas: 3,
  replicasWhenNotHibernated: 3,
  podTemplateRevision: 'r',
  storage: undefined,
} as const

async function observeMulticastFor(
  w: TestContext,
  spec: TrackerClusterSpec,
  set: ObservedStatefulSet | null = null,
  own: readonly KubeObject[] = [],
): Promise<ObservedMulticast | null> {
  const resource: TrackerCluster = {
    apiVersion: 'skep.dev/v1alpha1',
    kind: 'TrackerCluster',
    metadata: {
      name: 'demo',
      namespace: 'ns',
      uid: 'u',
      generation: 1,
      resourceVersion: '1',
      creationTimestamp: '2026-01-01T00:00:00Z',
    },
    spec,
  }
  const controlApiAddress = {
    podName: '',
    podUid: '',
    podIp: '10.0.0.1',
    namespace: 'ns',
    clusterName: 'demo',
    usesTls: false,
  }
  const pods = (own as ObjectOfKind<'Pod'>[]).map((podObject) => ({
    observed: toObservedPod('demo', podObject)!,
    podObject,
    controlApiAddress,
  }))
  return observeMulticast(w, resource, set, pods)
}

const MULTICAST_ENABLED_SPEC = { multicast: { enabled: true } } as const

test('node eligibility considers cordons, taints, the node selector and ports used by other clusters', async () => {
  const w = createTestContext()
  w.apiServer.create(fakeHostNetworkReplicaPod('other-0', 'other', 'held', []))
  w.clusterScopedObjects.Node = [
    fakeNode('free'),
    fakeNode('cordoned', { unschedulable: true }),
    fakeNode('ours', { unschedulable: true }),
    fakeNode('control', nodeSpecWithTaint('node-role.kubernetes.io/control-plane')),
    fakeNode('hinted', nodeSpecWithTaint('x', 'PreferNoSchedule')),
    fakeNode('away', nodeSpecWithTaint('node.kubernetes.io/unreachable', 'NoExecute')),
    fakeNode('held'),
  ]
  const own = [fakeHostNetworkReplicaPod('demo-0', 'demo', 'ours', ['tracker', SIDECAR_CONTAINER_NAME])]
  const seen = await observeMulticastFor(w, MULTICAST_ENABLED_SPEC, null, own)
  assert.equal(seen?.eligibleNodeCount, 4, 'the eligible nodes are named free, ours, hinted and away')
  assert.deepEqual(seen.clustersUsingHostPorts, ['ns/other'])
  assert.deepEqual(seen.sidecars, [{ ordinal: 0, error: '' }])
  const tolerations = [{ key: 'node-role.kubernetes.io/control-plane', operator: 'Exists' }]
  assert.equal(
    (await observeMulticastFor(w, { ...MULTICAST_ENABLED_SPEC, pod: { tolerations } }, null, own))
      ?.eligibleNodeCount,
    5,
  )
  assert.equal(
    (
      await observeMulticastFor(
        w,
        { ...MULTICAST_ENABLED_SPEC, pod: { nodeSelector: { disk: 'ssd' } } },
        null,
        own,
      )
    )?.eligibleNodeCount,
    1,
  )
})

test('nodes are listed only to enable multicast or scale up, and their count is unknown if access is forbidden', async () => {
  const w = createTestContext()
  const requestedKinds: string[] = []
  const { readClusterScoped } = w.api
  const counting = {
    ...w,
    api: {
      ...w.api,
      readClusterScoped(...of: Parameters<typeof readClusterScoped>) {
        requestedKinds.push(of[0])
        return readClusterScoped(...of)
      },
    },
  }
  assert.equal(await observeMulticastFor(counting, {}), null)
  assert.equal(
    (
      await observeMulticastFor(counting, MULTICAST_ENABLED_SPEC, {
        ...OBSERVED_STATEFUL_SET,
        hasMulticastSidecar: true,
        clientTlsMode: 'off',
      })
    )?.eligibleNodeCount,
    null,
  )
  assert.deepEqual(requestedKinds, [])
  const unknown = await observeMulticastFor(counting, MULTICAST_ENABLED_SPEC, {
    ...OBSERVED_STATEFUL_SET,
    hasMulticastSidecar: false,
    clientTlsMode: 'off',
  })
  assert.deepEqual([unknown?.eligibleNodeCount, unknown?.podSecurityLevel], [null, ''])
  assert.deepEqual(requestedKinds, ['Node', 'Namespace'])
})

test('reports the Pod Security level of the namespace and an older cluster with the same multicast group', async () => {
  const w = createTestContext()
  const labels = { 'pod-security.kubernetes.io/enforce': 'baseline' }
  w.clusterScopedObjects.Namespace = [
    { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'ns', labels } },
  ]
  const other = (name: string, createdAt: string, group?: string): void => {
    w.currentTimeMs = Date.parse(createdAt)
    w.apiServer.create({
      apiVersion: 'skep.dev/v1alpha1',
      kind: 'TrackerCluster',
      metadata: { name, namespace: 'far' },
      spec: { multicast: { enabled: true, ...(group === undefined ? {} : { group }) } },
    })
  }
  other('younger', '2030-01-01T00:00:00Z')
  other('elsewhere', '2020-01-01T00:00:00Z', '239.1.1.1:5556')
  const before = await observeMulticastFor(w, MULTICAST_ENABLED_SPEC)
  assert.deepEqual([before?.podSecurityLevel, before?.olderClusterUsingSameGroup], ['baseline', ''])
  other('older', '2020-01-01T00:00:00Z')
  assert.equal(
    (await observeMulticastFor(w, MULTICAST_ENABLED_SPEC))?.olderClusterUsingSameGroup,
    'far/older',
  )
})

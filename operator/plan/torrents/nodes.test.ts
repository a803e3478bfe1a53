// Tests which nodes a Torrent counts and waits for. operator/sim/torrents.ts tests sequences of events.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { DatasetRow } from '@skep/wire/agent/datasets.ts'
import type { Torrent } from '../../api/types.ts'
import { countNodes, type Fleet, JOIN_GRACE_MS } from './nodes.ts'
import { planTorrent } from './plan.ts'
import type { AgentView } from './publisher.ts'

function nodeOf(name: string, { status = 'True', sinceMs = 0, taints = [] as object[] } = {}) {
  const conditions = [{ type: 'Ready', status, lastTransitionTime: new Date(sinceMs).toISOString() }]
  const node = {
    metadata: { name, labels: { pool: 'gpu', cores: '8' } },
    spec: { taints },
    status: { conditions },
  }
  return node as unknown as Fleet['nodes'][number]
}

function agentOf(row: Partial<DatasetRow>): AgentView {
  return { name: 'a', isSelected: true, unavailableReason: null, row } as AgentView
}

test("a node without an agent counts unless the agents' selector, affinity or tolerations exclude it", () => {
  const taint = { key: 'gpu', value: 'yes', effect: 'NoSchedule' }
  const affinityOf = (...terms: object[]) => {
    const nodeSelectorTerms = terms.map((one) => ({
      ['key' in one && one.key === 'metadata.name' ? 'matchFields' : 'matchExpressions']: [
        { key: 'pool', ...one },
      ],
    }))
    return {
      affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } },
    }
  }
  const cases: [counts: boolean, agentPod: object, taint?: object][] = [
    [true, { nodeSelector: { pool: 'gpu' } }],
    [false, { nodeSelector: { pool: 'cpu' } }],
    [true, affinityOf({ operator: 'In', values: ['cpu'] }, { operator: 'In', values: ['gpu'] })],
    [false, affinityOf({ operator: 'NotIn', values: ['gpu'] })],
    [true, affinityOf({ key: 'other', operator: 'NotIn', values: ['gpu'] })],
    [true, affinityOf({ operator: 'Exists' })],
    [false, affinityOf({ operator: 'DoesNotExist' })],
    [true, affinityOf({ key: 'metadata.name', operator: 'In', values: ['a'] })],
    [false, affinityOf({ key: 'metadata.name', operator: 'NotIn', values: ['a'] })],
    [true, affinityOf({ key: 'cores', operator: 'Gt', values: ['7'] })],
    [false, affinityOf({ key: 'cores', operator: 'Gt', values: ['8'] })],
    [true, affinityOf({ key: 'cores', operator: 'Lt', values: ['10'] })],
    [false, affinityOf({ key: 'cores', operator: 'Lt', values: ['8'] })],
    [false, affinityOf({ key: 'other', operator: 'Lt', values: ['8'] })],
    [false, {}, taint],
    [false, {}, { key: 'node.kubernetes.io/gpu', effect: 'NoExecute' }],
    [true, {}, { ...taint, effect: 'PreferNoSchedule' }],
    [true, {}, { key: 'node.kubernetes.io/unschedulable', effect: 'NoSchedule' }],
    [true, { tolerations: [{ operator: 'Exists' }] }, taint],
    [true, { tolerations: [{ key: 'gpu', value: 'yes' }] }, taint],
    [false, { tolerations: [{ key: 'gpu', value: 'no' }] }, taint],
    [false, { tolerations: [{ key: 'other', operator: 'Exists' }] }, taint],
    [false, { tolerations: [{ operator: 'Exists', effect: 'NoExecute' }] }, taint],
  ]
  for (const [counts, agentPod, ...taints] of cases) {
    const fleet = { nodes: [nodeOf('a', { taints: taints as object[] })], agentPod } as Fleet
    const { counted, skipped } = countNodes([], fleet, 0, 0)
    assert.deepEqual(
      [counted.length, skipped.size],
      counts ? [1, 0] : [0, 1],
      JSON.stringify([agentPod, taints]),
    )
  }
})

test('a node that joins after a change of the spec is awaited only if it fails or stalls', () => {
  const fleet = { nodes: [nodeOf('a', { sinceMs: 1000 })], agentPod: {} }
  const isAwaited = (row: Partial<DatasetRow>, updatedAtMs: number, nowMs: number): boolean =>
    countNodes([agentOf(row)], fleet, updatedAtMs, nowMs).skipped.size === 0
  assert.equal(isAwaited({}, 0, 2000), false)
  assert.equal(isAwaited({}, 1000, 2000), true)
  assert.equal(isAwaited({ failure: { reason: 'DiskFull', message: '' } }, 0, 2000), true)
  assert.equal(isAwaited({}, 0, 1000 + JOIN_GRACE_MS), true)
  assert.equal(isAwaited({ isReceiving: true }, 0, 1000 + JOIN_GRACE_MS), false)
})

test('the status and the events are bounded with 10,000 nodes that are dead, excluded or lack an agent', () => {
  const kinds = [{}, {}, { status: 'Unknown' }, { taints: [{ key: 'gpu', effect: 'NoSchedule' }] }]
  const nodes = Array.from({ length: 10_000 }, (_, i) => nodeOf(String(i).padEnd(253, 'x'), kinds[i % 4]))
  const torrent = {
    metadata: { generation: 1 },
    spec: { source: { urls: ['http://o/a'] } },
  } as unknown as Torrent
  const fleet = { nodes, agentPod: {} }
  const { status, events } = planTorrent({ torrent, agents: [], fleet, blocker: null, nowMs: 0 })
  assert.partialDeepStrictEqual(status, { desiredNodes: 5000, failedNodes: 5000 })
  assert.deepEqual([status.failures!.length, status.skippedNodes!.length, events.length], [10, 10, 10])
  assert.ok(JSON.stringify(status).length < 8000)
})

// Tests how the histories of replicas and shards are merged.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { HistorySampleJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { defaultPeriodOf, mergeHistories } from './history.ts'

const START = 6000
const SAMPLE = {
  start: START,
  seconds: 60,
  announces: { udp: 60, http: 120 },
  requests: { served: 3, rejected: 1 },
  peers: { ipv4: 10 },
  torrents: { seeded: 2 },
  commits: { batches: 4, waitMs: 20 },
  fill: 0.25,
  replicaCount: 3,
}

/** Returns the step at START, for replicas whose samples differ from SAMPLE in the given fields. */
function merge(...replicas: (HistorySampleJson & { shard?: number })[]) {
  const histories = replicas.map(({ shard = 0, ...fields }) => ({
    time: START + 65,
    shard,
    samples: [{ ...SAMPLE, ...fields }],
  }))
  return mergeHistories(histories, 'hour', START + 65).at(-1)!
}

test('adds up the requests of all replicas, and counts their peers once', () => {
  assert.deepEqual(merge({}, {}, { requests: { served: 8 } }), {
    start: START,
    announces: { parts: { udp: 3, http: 6 }, isPartial: false },
    failures: { parts: { served: 0.875, rejected: 0.125 }, isPartial: false },
    peers: { parts: { ipv4: 10 }, isPartial: false },
    commitTime: { parts: { mean: 5 }, isPartial: false },
    fill: { parts: { fullest: 0.25 }, isPartial: false },
    torrents: { parts: { seeded: 2 }, isPartial: false },
  })
})

test('marks the requests as partial if a replica of that time has no sample', () => {
  const { announces, peers } = merge({}, {}, { start: START + 60 })
  assert.deepEqual([announces, peers.isPartial], [{ parts: { udp: 2, http: 4 }, isPartial: true }, false])
  assert.equal(merge({ replicaCount: 1 }, { start: START + 60 }).announces.isPartial, false)
})

test('has a gap, not a zero, where no replica has a sample', () => {
  for (const { start, ...points } of [merge(), merge({ start: START - 60 })])
    for (const { parts } of Object.values(points)) assert.equal(parts, null)
  assert.deepEqual(merge({ requests: { rejected: 0 } }).failures.parts, { rejected: 0 })
})

test('a replica that started during the step causes no peak, and its empty table no dip', () => {
  const { peers, torrents, ...starting } = { ...SAMPLE, seconds: 1, announces: { udp: 60 } }
  const histories = [starting, SAMPLE].map((sample) => ({ time: START + 30, samples: [sample] }))
  const step = mergeHistories(histories, 'hour', 0).at(-1)!
  assert.deepEqual([step.announces.parts, step.peers.parts], [{ udp: 2, http: 2 }, peers])
})

test('adds up the peers of all shards, and marks them as partial without one', () => {
  const single = { replicaCount: 1, shardCount: 2 }
  assert.deepEqual(merge(single, { ...single, shard: 1 }).peers, { parts: { ipv4: 20 }, isPartial: false })
  const { peers, announces } = merge(single)
  assert.deepEqual([peers.isPartial, announces.isPartial], [true, true])
})

test('shows the live period first only if every replica has started recently', () => {
  assert.deepEqual([defaultPeriodOf([5, 600]), defaultPeriodOf([5, 3600])], ['live', 'hour'])
})

// Runs a few seeds of the Torrent simulator, and checks that each invariant can fail.
// `npm run search -- operator` runs more seeds.

import assert from 'node:assert/strict'
import { before, test } from 'node:test'
import type { KubeObject } from '../api/clients.ts'
import { CLUSTER_SPEC_SCHEMA } from '../api/cluster-spec.ts'
import type { TrackerCluster } from '../api/types.ts'
import { LIFECYCLE_SPEC_CHANGES, runSimulation, Simulation } from './simulation.ts'
import { isSpecAdmitted, VALUES_BY_SPEC_FIELD } from './spec-fields.ts'
import { simulateTorrent } from './torrents.ts'

const SEED_COUNT = 2

test('a Torrent keeps its content and becomes Ready while nodes die, join and fill up', async () => {
  for (let seed = 1; seed <= SEED_COUNT; seed++)
    assert.equal(
      await simulateTorrent(seed),
      null,
      `npm run sim -- operator --torrents --seed ${seed} --trace`,
    )
})

test('two simulations with the same random seed produce the same trace', async () => {
  const lines: string[][] = [[], []]
  for (const into of lines)
    await runSimulation({ seed: 5, faultPhaseSeconds: 60, onTraceLine: (line) => into.push(line) })
  assert.ok(lines[0]!.length > 10)
  assert.deepEqual(lines[0], lines[1])
})

type FieldSchema = { readonly wrapped?: FieldSchema; readonly entries?: object }

/** Returns the paths of the fields that are not objects with fields of their own. */
function fieldPathsOf({ wrapped, entries }: FieldSchema, path: readonly string[] = []): string[] {
  if (wrapped !== undefined) return fieldPathsOf(wrapped, path)
  if (entries === undefined) return [path.join('.')]
  return Object.entries(entries).flatMap(([name, field]) => fieldPathsOf(field, [...path, name]))
}

test('the simulation has values for each field of the spec (add them to spec-fields.ts)', () => {
  assert.deepEqual(Object.keys(VALUES_BY_SPEC_FIELD).sort(), fieldPathsOf(CLUSTER_SPEC_SCHEMA).sort())
})

test('like the CRD, the simulation admits a memory that rounds up to that of the status', () => {
  const stored = {
    metadata: { name: 't' },
    spec: { memory: '2Gi' },
    status: { clusterID: 'c', memory: '1431Mi' },
  } as TrackerCluster
  assert.ok(isSpecAdmitted(stored, { memory: '1500M' }))
  assert.ok(!isSpecAdmitted(stored, { memory: '1430Mi' }))
})

// Tests the invariant checks themselves by violating each one in a healthy three-replica cluster.
async function healthySimulation(): Promise<Simulation> {
  const sim = new Simulation({
    seed: 3,
    disableRandomFaults: true,
    scriptedSpecChanges: LIFECYCLE_SPEC_CHANGES.slice(0, 1),
    faultPhaseSeconds: 30,
  })
  assert.equal((await sim.run()).invariantViolation, null)
  return sim
}

const INVARIANT_VIOLATION_CASES: Record<
  string,
  { injectViolation: (sim: Simulation) => void; expectedMessage: RegExp }
> = {
  'a scale-down that removes the pod of a voter': {
    injectViolation: ({ invariants, apiServer }) => {
      const set = apiServer.get('StatefulSet', 'n', 't')!
      invariants.checkBeforeApply({ ...set, spec: { ...set.spec, replicas: 2 } } as KubeObject)
    },
    expectedMessage: /while t-2 .* is a voter/,
  },
  'a scale-down by two pods at once': {
    injectViolation: ({ invariants, apiServer }) => {
      const set = apiServer.get('StatefulSet', 'n', 't')!
      invariants.checkBeforeApply({ ...set, spec: { ...set.spec, replicas: 1 } } as KubeObject)
    },
    expectedMessage: /in one step/,
  },
  "the deletion of a live member's volume": {
    injectViolation: ({ invariants, apiServer }) =>
      invariants.checkBeforeDelete('PersistentVolumeClaim', 'data-t-1', {
        uid: apiServer.get('PersistentVolumeClaim', 'n', 'data-t-1')!.metadata.uid!,
      }),
    expectedMessage: /of the live member/,
  },
  'a pod deletion that breaks the quorum': {
    injectViolation: (sim) => {
      const [a, b] = sim.kubernetes.listReplicaPods()
      sim.kubernetes.killProcess(a!, 1)
      sim.invariants.checkBeforeDelete('Pod', b!.metadata.name, { uid: b!.metadata.uid! })
    },
    expectedMessage: /1 of 3 voters are left/,
  },
  'the bootstrap of a second cluster': {
    injectViolation: (sim) => {
      const [process] = sim.raftGroup.processesByPodUid.values()
      sim.raftGroup.processesByPodUid.set('x', {
        ...process!,
        podName: 't-9',
        podUid: 'x',
        claimUid: 'x',
        mayBootstrapCluster: true,
        startedAtMs: 0,
      })
      sim.raftGroup.advanceOneTick(Date.parse('2026-01-03T13:00:00Z'))
      sim.invariants.checkTickInvariants()
    },
    expectedMessage: /a second cluster was bootstrapped/,
  },
  'the loss of acknowledged entries': {
    injectViolation: (sim) => {
      for (const disk of sim.raftGroup.disksByClaimUid.values()) if (disk !== null) disk.lastLogIndex = 1
      sim.raftGroup.leaderId = null
      for (let i = 0; i < 20; i++) sim.raftGroup.advanceOneTick(Date.parse('2026-01-03T13:00:00Z') + i * 500)
      sim.invariants.checkTickInvariants()
    },
    expectedMessage: /acknowledged entries are lost/,
  },
  'a network key that is dropped too early': {
    injectViolation: (sim) => {
      const [process] = sim.raftGroup.processesByPodUid.values()
      process!.networkKeys.keyIds = ['another']
      sim.invariants.checkTickInvariants()
    },
    expectedMessage: /does not know the network key/,
  },
}

for (const [what, { injectViolation, expectedMessage }] of Object.entries(INVARIANT_VIOLATION_CASES)) {
  let sim: Simulation
  before(async () => {
    sim = await healthySimulation()
  })
  test(`the invariants detect ${what}`, () => {
    injectViolation(sim)
    assert.match(sim.invariants.firstViolation ?? '', expectedMessage)
  })
}

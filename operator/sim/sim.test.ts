// Runs a few simulation seeds and crash points, and checks that each invariant can fail.
// `npm run sim -- operator` runs thousands of seeds.

import assert from 'node:assert/strict'
import { before, test } from 'node:test'
import type { KubeObject } from '../api/clients.ts'
import { LIFECYCLE_SCRIPT, LIFECYCLE_SECONDS, Simulation, simulate } from './simulation.ts'

const SEED_COUNT = 2
/**
 * The test crashes the operator at every Nth crash point. Each write has a crash point before and after it.
 */
const CRASH_POINT_STRIDE = 200
const reproCommand = (seed: number): string => `npm run sim -- operator --seeds 1 --from ${seed} --trace`

test(`${SEED_COUNT} random simulations violate no invariant, reach the spec and then make no more API writes`, async () => {
  for (let seed = 1; seed <= SEED_COUNT; seed++) {
    const { violation } = await simulate({ seed })
    assert.equal(violation, null, `seed ${seed}: ${violation}\n${reproCommand(seed)}`)
  }
})

test('scaling, upgrade, key rotation and hibernation survive an operator crash before or after sampled writes', async () => {
  for (let at = 1; ; at += CRASH_POINT_STRIDE) {
    const o = await simulate({
      seed: 1,
      noFaults: true,
      crashAtPoint: at,
      specChanges: LIFECYCLE_SCRIPT,
      faultSeconds: LIFECYCLE_SECONDS,
    })
    assert.equal(o.violation, null, `crash at write ${at}: ${o.violation}\nnpm run sim -- operator --crashes`)
    if (o.operatorCrashCount === 0) break
  }
})

test('two simulations with the same random seed produce the same trace', async () => {
  const lines: string[][] = [[], []]
  for (const into of lines) await simulate({ seed: 5, faultSeconds: 60, trace: (line) => into.push(line) })
  assert.ok(lines[0]!.length > 10)
  assert.deepEqual(lines[0], lines[1])
})

// Tests the invariant checks themselves by violating each one in a healthy three-replica cluster.
const healthySimulation = async (): Promise<Simulation> => {
  const sim = new Simulation({
    seed: 3,
    noFaults: true,
    specChanges: LIFECYCLE_SCRIPT.slice(0, 1),
    faultSeconds: 30,
  })
  assert.equal((await sim.run()).violation, null)
  return sim
}

const bugs: Record<string, { inject: (sim: Simulation) => void; expected: RegExp }> = {
  'a scale-down that removes the pod of a member': {
    inject: ({ invariants, server }) => {
      const set = server.get('StatefulSet', 'n', 't')!
      invariants.beforeApply({ ...set, spec: { ...set.spec, replicas: 2 } } as KubeObject)
    },
    expected: /while t-2 .* is a member/,
  },
  'a scale-down by two pods at once': {
    inject: ({ invariants, server }) => {
      const set = server.get('StatefulSet', 'n', 't')!
      invariants.beforeApply({ ...set, spec: { ...set.spec, replicas: 1 } } as KubeObject)
    },
    expected: /in one step/,
  },
  "the deletion of a live member's volume": {
    inject: ({ invariants, server }) =>
      invariants.beforeDelete('PersistentVolumeClaim', 'data-t-1', {
        uid: server.get('PersistentVolumeClaim', 'n', 'data-t-1')!.metadata.uid!,
      }),
    expected: /of the live member/,
  },
  'a pod deletion that breaks the quorum': {
    inject: (sim) => {
      const [a, b] = sim.kubernetes.pods()
      sim.kubernetes.killProcess(a!, 1)
      sim.invariants.beforeDelete('Pod', b!.metadata.name, { uid: b!.metadata.uid! })
    },
    expected: /1 of 3 voters are left/,
  },
  'a second cluster': {
    inject: (sim) => {
      const [process] = sim.raftGroup.processesByPodUid.values()
      sim.raftGroup.processesByPodUid.set('x', {
        ...process!,
        pod: 't-9',
        podUid: 'x',
        claimUid: 'x',
        mayBootstrapCluster: true,
        startedAtMs: 0,
      })
      sim.raftGroup.tick(Date.parse('2026-01-03T13:00:00Z'))
      sim.invariants.tick()
    },
    expected: /a second cluster was bootstrapped/,
  },
  'the loss of acknowledged entries': {
    inject: (sim) => {
      for (const disk of sim.raftGroup.disksByClaimUid.values()) if (disk !== null) disk.lastLogIndex = 1
      sim.raftGroup.leaderId = null
      for (let i = 0; i < 20; i++) sim.raftGroup.tick(Date.parse('2026-01-03T13:00:00Z') + i * 500)
      sim.invariants.tick()
    },
    expected: /acknowledged entries are lost/,
  },
  'a network key that is dropped too early': {
    inject: (sim) => {
      const [process] = sim.raftGroup.processesByPodUid.values()
      process!.networkKeys.names = ['another']
      sim.invariants.tick()
    },
    expected: /does not know the network key/,
  },
}

for (const [what, { inject, expected }] of Object.entries(bugs)) {
  let sim: Simulation
  before(async () => {
    sim = await healthySimulation()
  })
  test(`the invariants detect ${what}`, () => {
    inject(sim)
    assert.match(sim.invariants.firstViolation ?? '', expected)
  })
}

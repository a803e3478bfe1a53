// Runs a few simulation seeds and crash points, and checks that each invariant can fail. `npm run
// sim:operator` runs thousands of seeds.

import assert from 'node:assert/strict'
import { before, test } from 'node:test'
import type { KubeObject } from '../api/clients.ts'
import { LIFECYCLE_SCRIPT, LIFECYCLE_SECONDS, Simulation, simulate } from './simulation.ts'

const SEEDS = 2
/** Distance between the tested crash points. */
const STRIDE = 200
const reproCommand = (seed: number): string => `npm run sim -- operator --seeds 1 --from ${seed} --trace`

test(`${SEEDS} seeds keep all invariants, converge and then stop writing`, async () => {
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { violation } = await simulate({ seed })
    assert.equal(violation, null, `seed ${seed}: ${violation}\n${reproCommand(seed)}`)
  }
})

test('the scripted lifecycle completes safely with a crash at sampled writes', async () => {
  for (let at = 1; ; at += STRIDE) {
    const o = await simulate({
      seed: 1,
      calm: true,
      crashAt: at,
      specChanges: LIFECYCLE_SCRIPT,
      troubleSeconds: LIFECYCLE_SECONDS,
    })
    assert.equal(o.violation, null, `crash at write ${at}: ${o.violation}\nnpm run sim -- operator --crashes`)
    if (o.crashes === 0) break
  }
})

test('the same seed produces the same trace', async () => {
  const lines: string[][] = [[], []]
  for (const into of lines) await simulate({ seed: 5, troubleSeconds: 60, trace: (line) => into.push(line) })
  assert.ok(lines[0]!.length > 10)
  assert.deepEqual(lines[0], lines[1])
})

// Tests the invariant checks themselves by violating each one in a healthy three-replica cluster.
const healthySimulation = async (): Promise<Simulation> => {
  const sim = new Simulation({
    seed: 3,
    calm: true,
    specChanges: LIFECYCLE_SCRIPT.slice(0, 1),
    troubleSeconds: 30,
  })
  assert.equal((await sim.run()).violation, null)
  return sim
}

const bugs: Record<string, { strike: (sim: Simulation) => void; says: RegExp }> = {
  'a StatefulSet that shrinks under a member': {
    strike: ({ rules, server }) => {
      const set = server.get('StatefulSet', 'n', 't')!
      rules.beforeApply({ ...set, spec: { ...set.spec, replicas: 2 } } as KubeObject)
    },
    says: /while t-2 .* is a member/,
  },
  'a StatefulSet that shrinks by two': {
    strike: ({ rules, server }) => {
      const set = server.get('StatefulSet', 'n', 't')!
      rules.beforeApply({ ...set, spec: { ...set.spec, replicas: 1 } } as KubeObject)
    },
    says: /in one step/,
  },
  'the volume of a living member': {
    strike: ({ rules, server }) =>
      rules.beforeDelete('PersistentVolumeClaim', 'data-t-1', {
        uid: server.get('PersistentVolumeClaim', 'n', 'data-t-1')!.metadata.uid!,
      }),
    says: /which is alive/,
  },
  'a second pod below the majority': {
    strike: (sim) => {
      const [a, b] = sim.kubernetes.pods()
      sim.kubernetes.kill(a!, 1)
      sim.rules.beforeDelete('Pod', b!.metadata.name, { uid: b!.metadata.uid! })
    },
    says: /1 of 3 voters are left/,
  },
  'a second cluster': {
    strike: (sim) => {
      const [process] = sim.group.processes.values()
      sim.group.processes.set('x', {
        ...process!,
        pod: 't-9',
        podUid: 'x',
        claimUid: 'x',
        mayCreate: true,
        startedMs: 0,
      })
      sim.group.tick(Date.parse('2026-01-03T13:00:00Z'))
      sim.rules.tick()
    },
    says: /a second cluster was bootstrapped/,
  },
  'acknowledged entries that are lost': {
    strike: (sim) => {
      for (const disk of sim.group.disks.values()) if (disk !== null) disk.match = 1
      sim.group.leader = null
      for (let i = 0; i < 20; i++) sim.group.tick(Date.parse('2026-01-03T13:00:00Z') + i * 500)
      sim.rules.tick()
    },
    says: /acknowledged entries are lost/,
  },
  'a network key that is dropped too soon': {
    strike: (sim) => {
      const [process] = sim.group.processes.values()
      process!.keys.names = ['another']
      sim.rules.tick()
    },
    says: /does not know the network key/,
  },
}

for (const [what, { strike, says }] of Object.entries(bugs)) {
  let sim: Simulation
  before(async () => {
    sim = await healthySimulation()
  })
  test(`the invariants detect ${what}`, () => {
    strike(sim)
    assert.match(sim.rules.violation ?? '', says)
  })
}

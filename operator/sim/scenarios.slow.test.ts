// Scripted simulations: optional replicas that have failed, a mistyped StorageClass, and scale-downs.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TrackerClusterStatus } from '../api/types.ts'
import { MISSING_STORAGE_CLASS } from './kubernetes.ts'
import { type SimOptions, Simulation } from './simulation.ts'

const SPEC = { image: { tag: '1.2.0' }, maxVoters: 3, replaceAfterSeconds: 3600 }
const MISTYPED = { ...SPEC, storage: { className: MISSING_STORAGE_CLASS } }
const CORRECTED = { ...SPEC, storage: { className: 'fast' } }

async function simulate(options: Partial<SimOptions>): Promise<Simulation> {
  const sim = new Simulation({ seed: 1, disableRandomFaults: true, ...options })
  assert.equal((await sim.run()).invariantViolation, null)
  return sim
}

function claimClassesOf({ apiServer }: Simulation) {
  return apiServer.list('PersistentVolumeClaim').map((claim) => claim.spec!.storageClassName)
}

function failToStart(reason: 'Unschedulable' | 'CrashLoopBackOff') {
  return (sim: Simulation) => {
    sim.kubernetes.startFailures.set('t-3', reason)
    sim.apiServer.delete('Pod', 'n', 't-3', {})
  }
}

const LEARNER_FAULTS: Record<string, (sim: Simulation) => void> = {
  'cannot be scheduled': failToStart('Unschedulable'),
  crashes: failToStart('CrashLoopBackOff'),
  'is on a lost node': ({ kubernetes, apiServer }) => {
    const pod = apiServer.get('Pod', 'n', 't-3')!
    kubernetes.nodesByName.set('lost', { isUp: true, failedAtMs: 0 })
    apiServer.updateObject(pod, { spec: { ...pod.spec, nodeName: 'lost' } })
    kubernetes.failNode('lost')
  },
}

for (const [fault, inject] of Object.entries(LEARNER_FAULTS))
  test(`an upgrade, a key rotation and a scale-up finish while a learner ${fault}`, async () => {
    await simulate({
      faultPhaseSeconds: 420,
      scriptedSpecChanges: [
        { atSeconds: 0, spec: { ...SPEC, replicas: 4, rollout: { surge: true } } },
        {
          atSeconds: 50,
          spec: { image: { tag: '1.2.1' }, replicas: 5 },
          annotations: { 'skep.dev/rotate-key': 'a' },
        },
      ],
      onFaultPhaseTick(sim, seconds) {
        if (seconds === 40) inject(sim)
        if (seconds !== 419) return
        const status = sim.apiServer.get('TrackerCluster', 'n', 't')!.status as TrackerClusterStatus
        assert.equal(
          status.conditions!.find((c) => c.type === 'Progressing')!.message,
          'the cluster matches its spec',
        )
        assert.deepEqual(status.networkKey, { rotation: 'a', phase: 'Done' })
        assert.deepEqual(
          // The surge replica stays for as long as an outdated pod terminates on the lost node.
          status.members!.slice(0, 5).map((m) => m.skipped ?? m.version),
          ['1.2.1', '1.2.1', '1.2.1', true, '1.2.1'],
        )
        sim.kubernetes.startFailures.clear()
        if (sim.kubernetes.nodesByName.has('lost')) sim.kubernetes.recoverNode('lost')
      },
    })
  })

test('a mistyped StorageClass is corrected before bootstrap, also if the operator crashes', async () => {
  for (let operatorCrashPointNumber = 16; operatorCrashPointNumber < 50; operatorCrashPointNumber += 5) {
    const sim = await simulate({
      operatorCrashPointNumber,
      faultPhaseSeconds: 20,
      scriptedSpecChanges: [
        { atSeconds: 0, spec: MISTYPED },
        { atSeconds: 15, spec: CORRECTED },
      ],
    })
    assert.deepEqual(claimClassesOf(sim), ['fast', 'fast', 'fast'])
  }
})

test('a mistyped StorageClass is corrected by deleting and creating the resource', async () => {
  const sim = await simulate({
    faultPhaseSeconds: 40,
    scriptedSpecChanges: [{ atSeconds: 0, spec: MISTYPED }],
    onFaultPhaseTick({ apiServer }, seconds) {
      if (seconds === 15) apiServer.delete('TrackerCluster', 'n', 't', {})
      const metadata = { name: 't', namespace: 'n' }
      if (seconds === 30)
        apiServer.create({
          apiVersion: 'skep.dev/v1alpha1',
          kind: 'TrackerCluster',
          metadata,
          spec: CORRECTED,
        })
    },
  })
  assert.deepEqual(claimClassesOf(sim), ['fast', 'fast', 'fast'])
})

test('a scale-up gets a corrected StorageClass, and the running pods and their volumes stay', async () => {
  const sim = await simulate({
    faultPhaseSeconds: 90,
    scriptedSpecChanges: [
      { atSeconds: 0, spec: { ...SPEC, storage: { className: 'slow' } } },
      { atSeconds: 40, spec: { ...MISTYPED, replicas: 4 } },
      { atSeconds: 70, spec: CORRECTED },
    ],
  })
  assert.deepEqual(claimClassesOf(sim), ['slow', 'slow', 'slow', 'fast'])
  assert.equal(sim.invariants.operatorActionCountsByKind.get('delete Pod'), 1)
})

/** The size at the start, and the later sizes by the second at which they are set. */
const SCALE_DOWNS: Record<string, Record<number, number>> = {
  'from 5 to 3': { 0: 5, 60: 4, 80: 3 },
  'from 7 to 3': { 0: 7, 60: 4, 62: 3 },
  'from 5 to 1': { 0: 5, 60: 4, 70: 2, 80: 1 },
  'that is reversed midway': { 0: 7, 60: 3, 62: 6, 64: 4, 80: 3 },
}

for (const [what, sizes] of Object.entries(SCALE_DOWNS))
  test(`a scale-down ${what} removes no voter that serves, wherever the pods and the leader are`, async () => {
    for (let seed = 1; seed <= 5; seed++)
      await simulate({
        seed,
        faultPhaseSeconds: 90,
        scriptedSpecChanges: Object.entries(sizes).map(([seconds, replicas]) => ({
          atSeconds: Number(seconds),
          spec: { ...SPEC, maxVoters: 5, replicas },
        })),
        onFaultPhaseTick({ raftGroup }, seconds) {
          if (seconds === 55) raftGroup.leaderId = raftGroup.voters()[seed - 1]!.id
        },
      })
  })

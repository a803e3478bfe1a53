// Fault scenarios of the failure benchmark. Each injects one fault and then recovers from it. They use no
// randomness, so that results are comparable between versions.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'

/** Duration of each fault. */
const FAULT_DURATION_MS = 5000
/** Added write latency, typical of a contended disk. */
const SLOW_DISK_LATENCY_MS = 200

export type ScenarioContext = {
  readonly replicas: Replicas
  readonly leader: Replica
  readonly followers: readonly Replica[]
  /** Records an event on the timeline at the current time. */
  addTimelineMark(text: string): void
  /** Waits until all replicas serve again. */
  waitUntilRecovered(): Promise<void>
}

export type FailureScenario = {
  readonly description: string
  /** True if the scenario removes the leader. Detection time and recovery time are then reported. */
  readonly losesLeader: boolean
  run(context: ScenarioContext): Promise<void>
}

async function killAndRestart(
  { replicas, addTimelineMark }: ScenarioContext,
  which: readonly Replica[],
): Promise<void> {
  const names = which.map(({ name }) => name).join(' and ')
  addTimelineMark(`kill -9 ${names}`)
  await Promise.all(which.map((each) => replicas.kill(each)))
  await sleep(FAULT_DURATION_MS)
  addTimelineMark(`${names} started`)
  for (const each of which) each.restart()
}

export const SCENARIOS: Readonly<Record<string, FailureScenario>> = {
  calm: { description: 'no fault', losesLeader: false, run: () => sleep(FAULT_DURATION_MS) },
  kill: {
    description: 'the leader is killed',
    losesLeader: true,
    run: (context) => killAndRestart(context, [context.leader]),
  },
  pause: {
    description: 'a follower is frozen',
    losesLeader: false,
    async run({ followers: [one], addTimelineMark }) {
      addTimelineMark(`${one!.name} paused`)
      one!.fault = 'paused'
      one!.program.kill('SIGSTOP')
      await sleep(FAULT_DURATION_MS)
      one!.program.kill('SIGCONT')
      one!.fault = undefined
      addTimelineMark(`${one!.name} resumed`)
    },
  },
  cut: {
    description: 'the leader is partitioned',
    losesLeader: true,
    async run({ replicas, leader, addTimelineMark }) {
      addTimelineMark(`${leader.name} partitioned`)
      leader.fault = 'cut'
      await replicas.partition([leader], 'both')
      await sleep(FAULT_DURATION_MS)
      await replicas.partition([leader], undefined)
      leader.fault = undefined
      addTimelineMark('healed')
    },
  },
  disk: {
    description: "the leader's disk is slow",
    losesLeader: false,
    async run({ leader, addTimelineMark }) {
      addTimelineMark(`writes of ${leader.name} take ${SLOW_DISK_LATENCY_MS} ms longer`)
      await leader.control('InjectFault', {
        own: 'OWN_FAULT_SLOW_DISK',
        delayMs: SLOW_DISK_LATENCY_MS,
        durationMs: FAULT_DURATION_MS,
      })
      await sleep(FAULT_DURATION_MS)
      addTimelineMark('healed')
    },
  },
  rolling: {
    description: 'rolling restart',
    losesLeader: false,
    async run({ replicas, leader, followers, addTimelineMark, waitUntilRecovered }) {
      for (const each of [...followers, leader]) {
        addTimelineMark(`${each.name} restarted`)
        await replicas.stopCleanly(each)
        each.restart()
        await waitUntilRecovered()
      }
    },
  },
  majority: {
    description: 'all replicas but one are killed',
    losesLeader: true,
    run: (context) => killAndRestart(context, [context.leader, ...context.followers.slice(1)]),
  },
}

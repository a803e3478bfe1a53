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
  mark(text: string): void
  /** Waits until all replicas serve again. */
  waitUntilRecovered(): Promise<void>
}

export type FailureScenario = {
  readonly text: string
  /** True if the scenario removes the leader. Detection time and recovery time are then reported. */
  readonly losesLeader: boolean
  run(context: ScenarioContext): Promise<void>
}

async function killAndRestart({ replicas, mark }: ScenarioContext, which: readonly Replica[]): Promise<void> {
  const names = which.map(({ name }) => name).join(' and ')
  mark(`kill -9 ${names}`)
  await Promise.all(which.map((each) => replicas.kill(each)))
  await sleep(FAULT_DURATION_MS)
  mark(`${names} started`)
  for (const each of which) replicas.restart(each)
}

export const SCENARIOS: Readonly<Record<string, FailureScenario>> = {
  calm: { text: 'nothing', losesLeader: false, run: () => sleep(FAULT_DURATION_MS) },
  kill: {
    text: 'the leader is killed',
    losesLeader: true,
    run: (context) => killAndRestart(context, [context.leader]),
  },
  pause: {
    text: 'a follower is frozen',
    losesLeader: false,
    async run({ followers: [one], mark }) {
      mark(`${one!.name} paused`)
      one!.fault = 'paused'
      one!.program.kill('SIGSTOP')
      await sleep(FAULT_DURATION_MS)
      one!.program.kill('SIGCONT')
      one!.fault = undefined
      mark(`${one!.name} resumed`)
    },
  },
  cut: {
    text: 'the leader is partitioned',
    losesLeader: true,
    async run({ replicas, leader, mark }) {
      mark(`${leader.name} partitioned`)
      leader.fault = 'cut'
      await replicas.partition([leader], 'both')
      await sleep(FAULT_DURATION_MS)
      await replicas.partition([leader], undefined)
      leader.fault = undefined
      mark('healed')
    },
  },
  disk: {
    text: "the leader's disk is slow",
    losesLeader: false,
    async run({ replicas, leader, mark }) {
      mark(`writes of ${leader.name} take ${SLOW_DISK_LATENCY_MS} ms longer`)
      await replicas.callControlApi(leader, 'InjectFault', {
        own: 'OWN_FAULT_SLOW_DISK',
        delayMs: SLOW_DISK_LATENCY_MS,
        durationMs: FAULT_DURATION_MS,
      })
      await sleep(FAULT_DURATION_MS)
      mark('healed')
    },
  },
  rolling: {
    text: 'rolling restart',
    losesLeader: false,
    async run({ replicas, leader, followers, mark, waitUntilRecovered }) {
      for (const each of [...followers, leader]) {
        mark(`${each.name} restarted`)
        await replicas.stopCleanly(each)
        replicas.restart(each)
        await waitUntilRecovered()
      }
    },
  },
  majority: {
    text: 'all replicas but one are killed',
    losesLeader: true,
    run: (context) => killAndRestart(context, [context.leader, ...context.followers.slice(1)]),
  },
}

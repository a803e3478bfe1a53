// Fault scenarios of the failure benchmark. Each injects one fault and then recovers from it. They use no
// randomness, so that results are comparable between versions.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'

/** Duration of each fault. */
const FAULT_MS = 5000
/** Added write latency, typical of a contended disk. */
const SLOW_MS = 200

export type SceneContext = {
  readonly replicas: Replicas
  readonly leader: Replica
  readonly followers: readonly Replica[]
  /** Records an event on the timeline at the current time. */
  mark(text: string): void
  /** Waits until all replicas serve again. */
  healed(): Promise<void>
}

export type Scene = {
  readonly text: string
  /** True if the scenario removes the leader. Detection time and recovery time are then reported. */
  readonly losesLeader: boolean
  play(context: SceneContext): Promise<void>
}

async function killed({ replicas, mark }: SceneContext, which: readonly Replica[]): Promise<void> {
  const names = which.map(({ name }) => name).join(' and ')
  mark(`kill -9 ${names}`)
  await Promise.all(which.map((each) => replicas.kill(each)))
  await sleep(FAULT_MS)
  mark(`${names} started`)
  for (const each of which) replicas.restart(each)
}

export const SCENES: Readonly<Record<string, Scene>> = {
  calm: { text: 'nothing', losesLeader: false, play: () => sleep(FAULT_MS) },
  kill: {
    text: 'the leader is killed',
    losesLeader: true,
    play: (context) => killed(context, [context.leader]),
  },
  pause: {
    text: 'a follower is frozen',
    losesLeader: false,
    async play({ followers: [one], mark }) {
      mark(`${one!.name} paused`)
      one!.trouble = 'paused'
      one!.program.kill('SIGSTOP')
      await sleep(FAULT_MS)
      one!.program.kill('SIGCONT')
      one!.trouble = undefined
      mark(`${one!.name} resumed`)
    },
  },
  cut: {
    text: 'the leader is partitioned',
    losesLeader: true,
    async play({ replicas, leader, mark }) {
      mark(`${leader.name} partitioned`)
      leader.trouble = 'cut'
      await replicas.cut([leader], 'both')
      await sleep(FAULT_MS)
      await replicas.cut([leader], undefined)
      leader.trouble = undefined
      mark('healed')
    },
  },
  disk: {
    text: "the leader's disk is slow",
    losesLeader: false,
    async play({ replicas, leader, mark }) {
      mark(`writes of ${leader.name} take ${SLOW_MS} ms longer`)
      await replicas.control(leader, 'InjectFault', {
        own: 'OWN_FAULT_SLOW_DISK',
        delayMs: SLOW_MS,
        durationMs: FAULT_MS,
      })
      await sleep(FAULT_MS)
      mark('healed')
    },
  },
  rolling: {
    text: 'rolling restart',
    losesLeader: false,
    async play({ replicas, leader, followers, mark, healed }) {
      for (const each of [...followers, leader]) {
        mark(`${each.name} restarted`)
        await replicas.stopCleanly(each)
        replicas.restart(each)
        await healed()
      }
    },
  },
  majority: {
    text: 'all replicas but one are killed',
    losesLeader: true,
    play: (context) => killed(context, [context.leader, ...context.followers.slice(1)]),
  },
}

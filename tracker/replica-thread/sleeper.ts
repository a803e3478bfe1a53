// Puts the replica thread to sleep until a deadline, or until new work wakes it.

import type { SharedReplicaState } from '../threads/state.ts'
import type { MainLoopCallbacks } from './components.ts'
import type { RingFeed } from './feed.ts'
import type { Clock } from './host.ts'

const MAX_SLEEP_MS = 1000

export class Sleeper {
  /** True during a sleep in which no change is waiting. */
  isSleeping = false
  private endCurrentSleep: (() => void) | null = null
  private readonly clock: Clock

  constructor(clock: Clock) {
    this.clock = clock
  }

  readonly runAndWakeLoop: MainLoopCallbacks['runAndWakeLoop'] = (what) => {
    const done = what()
    this.endCurrentSleep?.()
    return done
  }

  /**
   * Sleeps until work arrives or is due. New changes do not end the sleep if others are already waiting, or
   * if no batch can be sent yet. The front ends would otherwise wake the thread
   * needlessly.
   */
  async sleep(
    feed: Pick<RingFeed, 'hasWaitingChanges'>,
    control: Pick<SharedReplicaState, 'sleepReplicaThread' | 'clearReplicaSleepFlag'>,
    due: (nowMs: number) => number,
    isWaitingForRound: (nowMs: number) => boolean = () => false,
  ): Promise<void> {
    // Check for waiting changes before calling `due`: the deadline then covers what is waiting now, and later
    // changes end the sleep. In the opposite order, a change that arrives in between would wait for the next
    // heartbeat.
    const hasWaiting = feed.hasWaitingChanges()
    const { clock } = this
    const nowMs = clock.now()
    const ms = Math.min(due(nowMs) - nowMs, MAX_SLEEP_MS)
    if (ms <= 0) return
    const woken = new Promise<void>((resolve) => {
      this.endCurrentSleep = resolve
    })
    if (hasWaiting || isWaitingForRound(nowMs)) {
      const timer = clock.setTimeout(() => this.endCurrentSleep?.(), Math.max(1, ms))
      await woken
      clock.clearTimeout(timer)
      return
    }
    const slept = control.sleepReplicaThread(ms, clock.waitAsync)
    // Check for changes again: a front end that submitted one before the sleep flag was set sent no wakeup.
    this.isSleeping = true
    if (slept.async && !feed.hasWaitingChanges()) await Promise.race([slept.value, woken])
    this.isSleeping = false
    control.clearReplicaSleepFlag()
  }
}

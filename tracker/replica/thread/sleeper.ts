// Puts the replica thread to sleep until a deadline, or until new work wakes it.

import { type Control, monotonicMs } from '../../threads/state.ts'
import type { RingFeed } from './changes/feed.ts'
import type { LoopCallbacks } from './components.ts'

const MAX_SLEEP_MS = 1000

export class Sleeper {
  private wakeUp: (() => void) | null = null

  readonly wake: LoopCallbacks['wake'] = (what) => {
    const done = what()
    this.wakeUp?.()
    return done
  }

  /**
   * Sleeps until work arrives or is due. New changes do not end the sleep if others are already waiting, or
   * if no batch can be sent yet (`isWaitingForRound`). The front ends would otherwise wake the thread
   * needlessly.
   */
  async sleep(
    feed: Pick<RingFeed, 'hasWaitingChanges'>,
    control: Pick<Control, 'sleepReplica' | 'clearReplicaSleepFlag'>,
    due: (nowMs: number) => number,
    isWaitingForRound: (nowMs: number) => boolean = () => false,
  ): Promise<void> {
    // Check for waiting changes before calling `due`: the deadline then covers what is waiting now, and later
    // changes end the sleep. In the opposite order, a change that arrives in between would wait for the next
    // heartbeat.
    const hasWaiting = feed.hasWaitingChanges()
    const nowMs = monotonicMs()
    const ms = Math.min(due(nowMs) - nowMs, MAX_SLEEP_MS)
    if (ms <= 0) return
    const woken = new Promise<void>((resolve) => {
      this.wakeUp = resolve
    })
    if (hasWaiting || isWaitingForRound(nowMs)) {
      const timer = setTimeout(() => this.wakeUp?.(), Math.max(1, ms))
      await woken
      clearTimeout(timer)
      return
    }
    const slept = control.sleepReplica(ms)
    // Check again: a producer that published before the sleep flag was set did not send a wakeup.
    if (slept.async && !feed.hasWaitingChanges()) await Promise.race([slept.value, woken])
    control.clearReplicaSleepFlag()
  }
}

// The sleep of the replica thread, which whoever brings something ends. Refuses: to know what is due.

import { type Control, monotonicMs } from '../threads/state.ts'
import type { RingFeed } from './feed.ts'
import type { Loop } from './parts.ts'

const LONGEST_MS = 1000

export class Sleeper {
  private wakeUp: (() => void) | null = null

  readonly wake: Loop['wake'] = (what) => {
    const done = what()
    this.wakeUp?.()
    return done
  }

  /**
   * Until something comes in or is due. While changes wait (for company, for a leader), or would have to
   * (`inRound`), the rings are not watched: each front end's next batch would wake this thread for nothing.
   */
  async sleep(
    feed: Pick<RingFeed, 'waiting'>,
    control: Pick<Control, 'sleepReplica' | 'replicaAwake'>,
    due: (nowMs: number) => number,
    inRound: (nowMs: number) => boolean = () => false,
  ): Promise<void> {
    // Asked before what is due: that answer knows of what waits now, and what comes later ends the sleep. The
    // other way round a change that came in between would wait for the next heartbeat.
    const waits = feed.waiting()
    const nowMs = monotonicMs()
    const ms = Math.min(due(nowMs) - nowMs, LONGEST_MS)
    if (ms <= 0) return
    const woken = new Promise<void>((resolve) => {
      this.wakeUp = resolve
    })
    if (waits || inRound(nowMs)) {
      const timer = setTimeout(() => this.wakeUp?.(), Math.max(1, ms))
      await woken
      clearTimeout(timer)
      return
    }
    const slept = control.sleepReplica(ms)
    // Published between the last look and the sleep: nobody has seen that this thread sleeps.
    if (slept.async && !feed.waiting()) await Promise.race([slept.value, woken])
    control.replicaAwake()
  }
}

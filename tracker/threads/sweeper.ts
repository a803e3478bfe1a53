// Runs a front end's periodic sweep over its clients. Without clients it slows to once per second, because
// wakeups are the only cost of an idle front end.

import { repeatEvery } from '@skep/runtime/periodic.ts'
import { MAIN_THREAD_PERIODS_MS } from './timers.ts'

/** Sweep interval while idle, and the time without clients after which the sweeper becomes idle. */
export const IDLE_SWEEP_INTERVAL_MS = MAIN_THREAD_PERIODS_MS.idleSweep

export class PeriodicClientSweeper {
  private readonly activeIntervalMs: number
  private readonly sweepClients: () => boolean
  private stopTimer: (() => void) | undefined
  private isInIdleMode = false
  /** Number of consecutive sweeps that found no clients. */
  private sweepsWithoutClients = 0

  /** `sweep` returns true if there are clients. The timer does not keep the process alive. */
  constructor(intervalMs: number, sweep: () => boolean) {
    this.activeIntervalMs = intervalMs
    this.sweepClients = sweep
    this.restartSweepTimer(false)
  }

  /**
   * Called when a client arrives. If the sweeper is idle, it sweeps immediately and resumes the normal rate.
   */
  resumeNormalRate(): void {
    this.sweepsWithoutClients = 0
    if (!this.isInIdleMode) return
    this.restartSweepTimer(false)
    this.sweepClients()
  }

  stop(): void {
    this.stopTimer?.()
    this.isInIdleMode = false
  }

  private restartSweepTimer(idle: boolean): void {
    this.stopTimer?.()
    this.isInIdleMode = idle
    this.stopTimer = repeatEvery(idle ? IDLE_SWEEP_INTERVAL_MS : this.activeIntervalMs, () => this.tick())
  }

  private tick(): void {
    this.sweepsWithoutClients = this.sweepClients() ? 0 : this.sweepsWithoutClients + 1
    const idle = this.sweepsWithoutClients * this.activeIntervalMs >= IDLE_SWEEP_INTERVAL_MS
    if (idle !== this.isInIdleMode) this.restartSweepTimer(idle)
  }
}

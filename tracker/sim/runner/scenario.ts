// What the scenarios of all modes but `safety` share: running a cluster for a time, under a check.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'

/** Maximum time without a successful join at a member of the healthy majority. */
export const MAX_JOIN_GAP_MS = 10_000
export const CHECK_INTERVAL_MS = 100

export type RunUntil = (done: () => boolean) => Promise<void>

export class Scenario {
  /** The faults so far, for a failure report. */
  readonly faultDescriptions: string[] = []
  /** The longest time without a successful join at a healthy member. */
  longestJoinGapMs = 0
  protected readonly cluster: Cluster
  protected readonly random: Random
  protected readonly runUntil: RunUntil

  constructor(cluster: Cluster, random: Random, runUntil: RunUntil) {
    this.cluster = cluster
    this.random = random
    this.runUntil = runUntil
  }

  get electionCount(): number {
    return this.cluster.trace.eventCountsByKind.get('elected') ?? 0
  }

  protected async runFor(ms: number): Promise<void> {
    const { clock } = this.cluster
    const endMs = clock.now() + ms
    await this.runUntil(() => clock.nextDueMs() > endMs)
  }

  /** Calls `check` at short intervals for `ms`, until there is a violation or until `isDone`. */
  protected async runChecking(ms: number, check: () => void, isDone = () => false): Promise<void> {
    const { clock, checkers } = this.cluster
    const endMs = clock.now() + ms
    while (clock.now() < endMs && checkers.firstViolation === null && !isDone()) {
      clock.after(CHECK_INTERVAL_MS, () => {})
      await this.runFor(CHECK_INTERVAL_MS)
      check()
    }
  }
}

// Graceful shutdown of the replica thread: transfers leadership, waits for the outcome of accepted changes,
// then closes the network and the log. With purge, the member leaves the cluster before its data is deleted.
// If it cannot leave, it keeps the data and reports why.

import { leaveGroup } from '../membership/leave.ts'
import { monotonicMs, STOPPING } from '../../threads/state.ts'
import type { ReplicaCommand } from './common/messages.ts'
import type { ReplicaComponents } from './components.ts'
import type { BackupStreams } from './backup.ts'
import { viewOf } from './view.ts'

/** How long a graceful stop waits for work in progress. */
const STOP_WAIT_MS = 3000
const LEAVE_WAIT_MS = 20_000

type Stop = { readonly number: number; readonly purge: boolean; deadlineMs: number; moved: boolean; leaveError: string }

export class ReplicaShutdown {
  private readonly parts: ReplicaComponents
  private readonly backups: BackupStreams
  private stop: Stop | null = null

  constructor(parts: ReplicaComponents, backups: BackupStreams) {
    this.parts = parts
    this.backups = backups
  }

  get isStarted(): boolean {
    return this.stop !== null
  }

  /** Shutdown deadline in monotonic milliseconds, or Infinity if no stop was requested. */
  get deadlineMs(): number {
    return this.stop?.deadlineMs ?? Number.POSITIVE_INFINITY
  }

  begin({ number, purge }: Extract<ReplicaCommand, { kind: 'stop' }>): void {
    const { member, network } = this.parts
    const leavesCluster = purge && member.others.length > 0 && network !== null
    const stop = { number, purge, deadlineMs: monotonicMs() + STOP_WAIT_MS, moved: false, leaveError: '' }
    if (leavesCluster) {
      stop.deadlineMs = monotonicMs() + LEAVE_WAIT_MS
      stop.leaveError = 'timed out leaving the cluster'
      void this.leave(stop)
    }
    this.stop = stop
  }

  /** Removes this member from the cluster, which must happen before its data is deleted. */
  private async leave(stop: Stop): Promise<void> {
    const { parts } = this
    const { identity, controller, loop } = parts
    const network = parts.network!
    stop.leaveError = await leaveGroup({
      identity,
      view: () => viewOf(parts),
      controller,
      query: (address, query) => network.query(address, query),
      now: monotonicMs,
      pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
      untilMs: stop.deadlineMs,
    })
    loop.wake(() => {
      stop.deadlineMs = monotonicMs() + STOP_WAIT_MS
      stop.moved = true
    })
  }

  /**
   * Returns true if a requested shutdown can finish: any leadership transfer has ended and all accepted
   * changes have an outcome, or the deadline has passed. Starts the transfer if needed.
   */
  canFinish(): boolean {
    const { stop } = this
    const { member, log, feed } = this.parts
    if (stop === null) return false
    const nowMs = monotonicMs()
    if (nowMs >= stop.deadlineMs || log.failed !== null) return true
    if (stop.leaveError !== '' && !stop.moved) return false
    if (!stop.moved && member.replica.isLeader && !member.replica.isSoleVoter) {
      stop.moved = true
      void member.transfer(0, nowMs)
    }
    if (member.isTransferring) return false
    return feed.idle || member.removed
  }

  async end(): Promise<void> {
    const stop = this.stop!
    const { control, member, feed, transfers, log, emit, network } = this.parts
    control.setState(STOPPING)
    member.replica.proposals.abandon()
    feed.rejectWaiting()
    feed.publishOutcomes()
    this.backups.stop()
    await transfers?.stop()
    await network?.transport.close()
    await member.replica.snapshots.running
    await (stop.purge && stop.leaveError === '' ? log.purge() : log.close())
    if (stop.purge && stop.leaveError !== '')
      emit({ kind: 'error', number: stop.number, message: `the replica stopped, but its data was not deleted: ${stop.leaveError}` })
    else emit({ kind: 'response', number: stop.number, value: undefined })
  }
}

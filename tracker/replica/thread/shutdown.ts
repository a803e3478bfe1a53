// Graceful shutdown of the replica thread: transfers leadership, waits for the outcome of accepted changes,
// then closes the network and the log. With purge, the member leaves the cluster before its data is deleted.
// If it cannot leave, it keeps the data and reports why.

import { monotonicMs, STOPPING } from '../../threads/state.ts'
import { leaveGroup } from '../membership/leave.ts'
import type { BackupStreams } from './backup.ts'
import type { ReplicaCommand } from './common/messages.ts'
import type { ReplicaComponents } from './components.ts'
import { viewOf } from './view.ts'

/** How long a graceful stop waits for work in progress. */
const STOP_WAIT_MS = 3000
const LEAVE_WAIT_MS = 20_000

type StopRequest = {
  readonly number: number
  readonly purge: boolean
  deadlineMs: number
  moved: boolean
  leaveError: string
}

export class ReplicaShutdown {
  private readonly components: ReplicaComponents
  private readonly backups: BackupStreams
  private stopRequest: StopRequest | null = null

  constructor(parts: ReplicaComponents, backups: BackupStreams) {
    this.components = parts
    this.backups = backups
  }

  get isStarted(): boolean {
    return this.stopRequest !== null
  }

  /** Shutdown deadline in monotonic milliseconds, or Infinity if no stop was requested. */
  get deadlineMs(): number {
    return this.stopRequest?.deadlineMs ?? Number.POSITIVE_INFINITY
  }

  begin({ number, purge }: Extract<ReplicaCommand, { kind: 'stop' }>): void {
    const { member, network } = this.components
    const leavesCluster = purge && member.others.length > 0 && network !== null
    const stop = { number, purge, deadlineMs: monotonicMs() + STOP_WAIT_MS, moved: false, leaveError: '' }
    if (leavesCluster) {
      stop.deadlineMs = monotonicMs() + LEAVE_WAIT_MS
      stop.leaveError = 'timed out leaving the cluster'
      void this.leaveCluster(stop)
    }
    this.stopRequest = stop
  }

  /** Removes this member from the cluster, which must happen before its data is deleted. */
  private async leaveCluster(stop: StopRequest): Promise<void> {
    const { components } = this
    const { identity, controller, loop } = components
    const network = components.network!
    stop.leaveError = await leaveGroup({
      identity,
      view: () => viewOf(components),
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
    const { stopRequest } = this
    const { member, log, feed } = this.components
    if (stopRequest === null) return false
    const nowMs = monotonicMs()
    if (nowMs >= stopRequest.deadlineMs || log.failed !== null) return true
    if (stopRequest.leaveError !== '' && !stopRequest.moved) return false
    if (!stopRequest.moved && member.replica.isLeader && !member.replica.isSoleVoter) {
      stopRequest.moved = true
      void member.transfer(0, nowMs)
    }
    if (member.isTransferring) return false
    return feed.idle || member.removed
  }

  async end(): Promise<void> {
    const stop = this.stopRequest!
    const { control, member, feed, transfers, log, emit, network } = this.components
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
      emit({
        kind: 'error',
        number: stop.number,
        message: `the replica stopped, but its data was not deleted: ${stop.leaveError}`,
      })
    else emit({ kind: 'response', number: stop.number, value: undefined })
  }
}

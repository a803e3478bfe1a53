// Graceful shutdown of the replica thread: transfers leadership, waits for the outcome of accepted changes,
// then closes the network and the log. With purge, the member leaves the cluster before its data is deleted.
// If it cannot leave, it keeps the data and reports why.

import { leaveGroup } from '../membership/leave.ts'
import { monotonicMs, STOPPING } from '../../threads/state.ts'
import type { ReplicaCommand } from './common/messages.ts'
import type { Parts } from './components.ts'
import type { BackupStreams } from './backup.ts'
import { viewOf } from './view.ts'

/** How long a graceful stop waits for work in progress. */
const STOP_WAIT_MS = 3000
const LEAVE_WAIT_MS = 20_000

type Stop = { readonly number: number; readonly purge: boolean; byMs: number; moved: boolean; kept: string }

export class ReplicaShutdown {
  private readonly parts: Parts
  private readonly saving: BackupStreams
  private stop: Stop | null = null

  constructor(parts: Parts, saving: BackupStreams) {
    this.parts = parts
    this.saving = saving
  }

  get begun(): boolean {
    return this.stop !== null
  }

  /** Shutdown deadline in monotonic milliseconds, or Infinity if no stop was requested. */
  get byMs(): number {
    return this.stop?.byMs ?? Number.POSITIVE_INFINITY
  }

  begin({ number, purge }: Extract<ReplicaCommand, { kind: 'stop' }>): void {
    const { member, network } = this.parts
    const leaves = purge && member.others.length > 0 && network !== null
    const stop = { number, purge, byMs: monotonicMs() + STOP_WAIT_MS, moved: false, kept: '' }
    if (leaves) {
      stop.byMs = monotonicMs() + LEAVE_WAIT_MS
      stop.kept = 'timed out leaving the cluster'
      void this.leave(stop)
    }
    this.stop = stop
  }

  /** Removes this member from the cluster, which must happen before its data is deleted. */
  private async leave(stop: Stop): Promise<void> {
    const { parts } = this
    const { identity, desk, loop } = parts
    const network = parts.network!
    stop.kept = await leaveGroup({
      identity,
      view: () => viewOf(parts),
      desk,
      ask: (address, question) => network.ask(address, question),
      now: monotonicMs,
      pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
      untilMs: stop.byMs,
    })
    loop.wake(() => {
      stop.byMs = monotonicMs() + STOP_WAIT_MS
      stop.moved = true
    })
  }

  /**
   * Returns true if a requested shutdown can finish: any leadership transfer has ended and all accepted
   * changes have an outcome, or the deadline has passed. Starts the transfer if needed.
   */
  may(): boolean {
    const { stop } = this
    const { member, log, feed } = this.parts
    if (stop === null) return false
    const nowMs = monotonicMs()
    if (nowMs >= stop.byMs || log.failed !== null) return true
    if (stop.kept !== '' && !stop.moved) return false
    if (!stop.moved && member.replica.leads && !member.replica.alone) {
      stop.moved = true
      void member.transfer(0, nowMs)
    }
    if (member.transferring) return false
    return feed.idle || member.removed
  }

  async end(): Promise<void> {
    const stop = this.stop!
    const { control, member, feed, transfers, log, say, network } = this.parts
    control.setState(STOPPING)
    member.replica.proposals.abandon()
    feed.refuseWaiting()
    feed.tell()
    this.saving.stop()
    await transfers?.stop()
    await network?.transport.close()
    await member.replica.snapshots.running
    await (stop.purge && stop.kept === '' ? log.purge() : log.close())
    if (stop.purge && stop.kept !== '')
      say({ kind: 'error', number: stop.number, message: `the replica stopped, but its data was not deleted: ${stop.kept}` })
    else say({ kind: 'answer', number: stop.number, value: undefined })
  }
}

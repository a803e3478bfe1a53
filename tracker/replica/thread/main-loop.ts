// Main loop of the replica thread. Drives the member and the membership controller, sleeps when idle, and
// publishes the serving state to the front ends.

import type { MessagePort } from 'node:worker_threads'
import { outgrownIndex } from '../../swarm/peers/torrent-index.ts'
import { monotonicMs, SERVING, STOPPING, WAITING } from '../../threads/state.ts'
import { IncarnationRejected } from '../directory/incarnations.ts'
import { type EventLoopStats, newEventLoopStats, runEventLoop } from '../event-loop.ts'
import { encodeIdentity } from '../membership/bootstrap/decide.ts'
import { BackupStreams } from './backup.ts'
import { createCommandHandler } from './commands.ts'
import { createComponents, type OpenedReplica, type ReplicaComponents } from './components.ts'
import { transferLeadershipForDrain } from './drain.ts'
import { ReplicaShutdown } from './shutdown.ts'
import { Sleeper } from './sleeper.ts'
import type { LoopState } from './status.ts'

/**
 * Interval between syncs of the log's checkpoint (mark) file and, with `--fsync interval`, of the log itself.
 */
const FLUSH_INTERVAL_MS = 1000
/** Interval between checks for timed-out changes. */
const HOUSEKEEPING_INTERVAL_MS = 100
/** Interval between rounds of membership and network maintenance. */
const MAINTENANCE_INTERVAL_MS = 200
/**
 * Minimum amount of memory worth returning to the OS after the swarm table's index has grown and no longer
 * uses it.
 */
const MIN_RELEASE_BYTES = 512 * 1024

/**
 * Runs the member until it is stopped, then shuts down gracefully. Rejects on a Raft panic, a log failure or
 * a bug.
 */
export async function runMember(opened: OpenedReplica, port: MessagePort): Promise<void> {
  let running: MainLoop | null = null
  const sleeper = new Sleeper()
  const parts = await createComponents(opened, {
    wake: (what) => sleeper.wake(what),
    received: () => running?.publishServingState(),
    removed: (message) => running?.onRemovedFromCluster(message),
    incarnationRejected: (message) => running?.onIncarnationRejected(message),
  })
  running = new MainLoop(parts, sleeper)
  await running.run(port)
}

class MainLoop {
  private readonly components: ReplicaComponents
  private readonly sleeper: Sleeper
  private readonly loopStats: EventLoopStats = newEventLoopStats()
  private readonly backups: BackupStreams
  private readonly shutdown: ReplicaShutdown
  private diskError = ''
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  private removalReason = ''
  /** The reason why another member rejects this process as a stale or duplicate copy, or ''. */
  private rejectionReason = ''
  private hasServed = false
  /** The cluster version stored in the data directory's identity record. */
  private storedClusterVersion: number
  private releasedBytes = MIN_RELEASE_BYTES - 1
  private nextMaintenanceMs = Number.NEGATIVE_INFINITY

  constructor(parts: ReplicaComponents, sleeper: Sleeper) {
    this.components = parts
    this.storedClusterVersion = parts.identity.version
    this.sleeper = sleeper
    this.backups = new BackupStreams(parts)
    this.shutdown = new ReplicaShutdown(parts, this.backups)
  }

  async run(port: MessagePort): Promise<void> {
    const { components, shutdown, backups } = this
    const { member, log, emit, store, incarnations, feed, control } = components
    const handleCommand = createCommandHandler({
      parts: components,
      backups,
      shutdown,
      loopState: () => this.loopState(),
    })
    port.on('message', (command) => {
      this.sleeper.wake(() => handleCommand(command))
      if (shutdown.isStarted) this.publishServingState()
    })
    emit({ kind: 'open', store: store.buffers })
    const flushing = setInterval(() => this.flush(), FLUSH_INTERVAL_MS)
    const housekeeping = setInterval(() => member.abandonTimedOut(monotonicMs()), HOUSEKEEPING_INTERVAL_MS)
    await runEventLoop(
      {
        member,
        log,
        now: monotonicMs,
        beforeIteration: (nowMs) => this.beforeIteration(nowMs),
        publishState: () => this.publishServingState(),
        sleep: () =>
          this.sleeper.sleep(
            feed,
            control,
            (nowMs) => this.nextDueMs(nowMs),
            (nowMs) => member.isWaitingForRound(nowMs),
          ),
        pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
        onWriteError: (error) => {
          this.diskError = error?.message ?? ''
        },
        shouldExit: () => shutdown.canFinish(),
      },
      this.loopStats,
    ).catch((error: unknown) => this.onLoopError(error))
    clearInterval(flushing)
    clearInterval(housekeeping)
    // Persist the other members' latest starts, so that stale copies are still detected after a full cluster
    // restart.
    await incarnations.save(log)
    await shutdown.end()
    port.close()
  }

  /**
   * Rethrows a loop error. If the cluster rejected this process as a stale or duplicate copy, persists that
   * first, so that later starts from this data directory fail too.
   */
  private async onLoopError(error: unknown): Promise<never> {
    const { control, incarnations, log } = this.components
    if (error instanceof IncarnationRejected) {
      control.setState(STOPPING)
      incarnations.markRejected(error.message)
      await incarnations.save(log)
    }
    throw error
  }

  private loopState(): LoopState {
    const { diskError, removalReason, loopStats } = this
    return { diskError, removalReason, loopStats }
  }

  onIncarnationRejected(message: string): void {
    if (message === this.rejectionReason) return
    this.rejectionReason = message
    this.components.emit({ kind: 'incarnationRejected', message })
  }

  onRemovedFromCluster(message: string): void {
    if (this.removalReason !== '') return
    this.removalReason = message
    this.components.member.leave(monotonicMs())
    this.components.emit({ kind: 'removed', message })
    this.publishServingState()
  }

  /** Advances snapshot transfers, status reports and automatic membership changes between loop iterations. */
  private beforeIteration(nowMs: number): void {
    const { transfers, controller, reports, member, incarnations, log } = this.components
    if (transfers === null) return
    this.components.network?.reportMoves()
    if (transfers.nextDueMs() <= nowMs) transfers.runOnce(nowMs)
    if (nowMs < this.nextMaintenanceMs) return
    this.nextMaintenanceMs = nowMs + MAINTENANCE_INTERVAL_MS
    this.components.network?.checkForChanges()
    void this.components.network?.searchForMembers(nowMs)
    this.components.relay.checkForChanges()
    // Report a member's newly accepted start immediately, so that every member can detect a stale copy.
    reports.send(nowMs, incarnations.saveUrgency === 'now')
    void incarnations.save(log)
    if (!member.replica.isLeader) return
    // If reelected while draining, transfer leadership again.
    if (reports.draining && !member.isTransferring) void transferLeadershipForDrain(this.components)
    if (controller.nextDueMs <= nowMs) void controller.runOnce(nowMs).catch(() => {})
  }

  private nextDueMs(nowMs: number): number {
    const { member, transfers } = this.components
    return Math.min(
      member.nextDueMs(nowMs),
      transfers?.nextDueMs() ?? Number.POSITIVE_INFINITY,
      this.shutdown.deadlineMs,
    )
  }

  /** Writes the lease and serving state that front ends check before responding. */
  publishServingState(): void {
    const { control, member, isBootstrapped, emit } = this.components
    control.setTenure(member.leases.tenure.sinceMs, member.leaseUntilMs)
    control.setLeaseUntil(member.leaseUntilMs)
    const full = member.rejectingChanges || this.diskError !== ''
    if (control.diskFull !== full) control.setDiskFull(full)
    const serving = isBootstrapped() && !this.shutdown.isStarted && member.canServeReads(monotonicMs())
    if (!serving) {
      if (control.state === SERVING) control.setState(WAITING)
      return
    }
    if (control.state !== STOPPING && control.state !== SERVING) control.setState(SERVING)
    if (!this.hasServed) emit({ kind: 'serving' })
    this.hasServed = true
  }

  /**
   * Returns to the OS the memory that the swarm table's index no longer uses after growing. This must run on
   * this thread, which is the table's only writer.
   */
  private async releaseMemory(): Promise<void> {
    const { store } = this.components
    if (outgrownIndex(store).byteLength <= this.releasedBytes) return
    const native = await import('../../native/release-memory.ts').catch(() => null)
    const zeros = outgrownIndex(store)
    this.releasedBytes = zeros.byteLength
    native?.releaseZeroPages(zeros)
  }

  private flush(): void {
    const { log, store, identity } = this.components
    void this.releaseMemory()
    if (log.failed !== null) return
    void log.flush().catch(() => {})
    if (store.clusterVersion <= this.storedClusterVersion) return
    // Record the new cluster version, so that older program versions reject this data directory.
    this.storedClusterVersion = store.clusterVersion
    void log.setIdentity(encodeIdentity({ ...identity, version: store.clusterVersion })).catch(() => {
      this.storedClusterVersion = 0
    })
  }
}

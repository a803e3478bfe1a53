// Main loop of the replica thread. Drives the member and the membership controller, sleeps when idle, and
// publishes the serving state to the front ends.

import type { MessagePort } from 'node:worker_threads'
import { type DriveStats, drive, newDriveStats } from '../event-loop.ts'
import { encodeIdentity } from '../membership/bootstrap/decide.ts'
import { IncarnationRejected } from '../directory/incarnations.ts'
import { outgrownIndex } from '../../swarm/peers/torrent-index.ts'
import { monotonicMs, SERVING, STOPPING, WAITING } from '../../threads/state.ts'
import { transferLeadershipForDrain } from './drain.ts'
import { ReplicaShutdown } from './shutdown.ts'
import { createCommandHandler } from './commands.ts'
import { assemble, type Opened, type Parts } from './components.ts'
import { BackupStreams } from './backup.ts'
import { Sleeper } from './sleeper.ts'
import type { LoopState } from './status.ts'

/** Interval between syncs of the log's mark and, with `--fsync interval`, of the log itself. */
const FLUSH_MS = 1000
/** Interval between checks for timed-out changes. */
const HOUSEKEEPING_MS = 100
/** Interval between rounds of membership and network maintenance. */
const MAINTENANCE_MS = 200
/** Minimum size of outgrown index memory that is worth returning to the OS. */
const MIN_RELEASE_BYTES = 512 * 1024

/**
 * Runs the member until it is stopped, then shuts down gracefully. Rejects on a Raft panic, a log failure or
 * a bug.
 */
export async function runMember(opened: Opened, port: MessagePort): Promise<void> {
  let running: Running | null = null
  const sleeper = new Sleeper()
  const parts = await assemble(opened, {
    wake: (what) => sleeper.wake(what),
    received: () => running?.publish(),
    removed: (sentence) => running?.remove(sentence),
    unwelcome: (sentence) => running?.avoid(sentence),
  })
  running = new Running(parts, sleeper)
  await running.run(port)
}

class Running {
  private readonly parts: Parts
  private readonly sleeper: Sleeper
  private readonly driven: DriveStats = newDriveStats()
  private readonly saving: BackupStreams
  private readonly ending: ReplicaShutdown
  private diskError = ''
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  private removedBecause = ''
  /** The reason why another member rejects this incarnation, or ''. */
  private rejectedBecause = ''
  private served = false
  /** The cluster version stored in the data directory's identity record. */
  private storedClusterVersion: number
  private releasedBytes = MIN_RELEASE_BYTES - 1
  private nextMaintenanceMs = Number.NEGATIVE_INFINITY

  constructor(parts: Parts, sleeper: Sleeper) {
    this.parts = parts
    this.storedClusterVersion = parts.identity.version
    this.sleeper = sleeper
    this.saving = new BackupStreams(parts)
    this.ending = new ReplicaShutdown(parts, this.saving)
  }

  async run(port: MessagePort): Promise<void> {
    const { parts, ending, saving } = this
    const { member, log, say, store, lives, feed, control } = parts
    const handleCommand = createCommandHandler({ parts, saving, ending, standing: () => this.standing() })
    port.on('message', (command) => {
      this.sleeper.wake(() => handleCommand(command))
      if (ending.begun) this.publish()
    })
    say({ kind: 'open', store: store.buffers })
    const flushing = setInterval(() => this.flush(), FLUSH_MS)
    const housekeeping = setInterval(() => member.abandonLate(monotonicMs()), HOUSEKEEPING_MS)
    await drive(
      {
        member,
        log,
        now: monotonicMs,
        between: (nowMs) => this.between(nowMs),
        published: () => this.publish(),
        sleep: () =>
          this.sleeper.sleep(
            feed,
            control,
            (nowMs) => this.due(nowMs),
            (nowMs) => member.inRound(nowMs),
          ),
        pause: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
        failing: (error) => {
          this.diskError = error?.message ?? ''
        },
        ended: () => ending.may(),
      },
      this.driven,
    ).catch((error: unknown) => this.onLoopError(error))
    clearInterval(flushing)
    clearInterval(housekeeping)
    // Persist recently accepted incarnations, so that they survive a full cluster restart.
    await lives.save(log)
    await ending.end()
    port.close()
  }

  /**
   * Rethrows a loop error. If this incarnation was rejected, persists that first, so that later starts from
   * this data directory fail too.
   */
  private async onLoopError(error: unknown): Promise<never> {
    const { control, lives, log } = this.parts
    if (error instanceof IncarnationRejected) {
      control.setState(STOPPING)
      lives.condemn(error.message)
      await lives.save(log)
    }
    throw error
  }

  private standing(): LoopState {
    const { diskError, removedBecause, driven } = this
    return { diskError, removedBecause, driven }
  }

  avoid(sentence: string): void {
    if (sentence === this.rejectedBecause) return
    this.rejectedBecause = sentence
    this.parts.say({ kind: 'unwelcome', sentence })
  }

  remove(sentence: string): void {
    if (this.removedBecause !== '') return
    this.removedBecause = sentence
    this.parts.member.leave(monotonicMs())
    this.parts.say({ kind: 'removed', sentence })
    this.publish()
  }

  /** Advances snapshot transfers, status reports and automatic membership changes between loop iterations. */
  private between(nowMs: number): void {
    const { transfers, desk, bulletin, member, lives, log } = this.parts
    if (transfers === null) return
    this.parts.network?.note()
    if (transfers.due() <= nowMs) transfers.turn(nowMs)
    if (nowMs < this.nextMaintenanceMs) return
    this.nextMaintenanceMs = nowMs + MAINTENANCE_MS
    this.parts.network?.look()
    void this.parts.network?.seek(nowMs)
    this.parts.relaying.look()
    // Report a newly accepted incarnation immediately, so that every member can detect a stale copy.
    bulletin.tell(nowMs, lives.unsaved === 'now')
    void lives.save(log)
    if (!member.replica.leads) return
    // If reelected while draining, transfer leadership again.
    if (bulletin.draining && !member.transferring) void transferLeadershipForDrain(this.parts)
    if (desk.due <= nowMs) void desk.turn(nowMs).catch(() => {})
  }

  private due(nowMs: number): number {
    const { member, transfers } = this.parts
    return Math.min(member.due(nowMs), transfers?.due() ?? Number.POSITIVE_INFINITY, this.ending.byMs)
  }

  /** Writes the lease and serving state that front ends check before responding. */
  publish(): void {
    const { control, member, born, say } = this.parts
    control.setReign(member.leases.reign.sinceMs, member.leaseUntilMs)
    control.setLeaseUntil(member.leaseUntilMs)
    const full = member.refusing || this.diskError !== ''
    if (control.diskFull !== full) control.setDiskFull(full)
    const serving = born() && !this.ending.begun && member.mayAnswer(monotonicMs())
    if (!serving) {
      if (control.state === SERVING) control.setState(WAITING)
      return
    }
    if (control.state !== STOPPING && control.state !== SERVING) control.setState(SERVING)
    if (!this.served) say({ kind: 'serving' })
    this.served = true
  }

  /**
   * Returns outgrown index memory to the OS. This must run on this thread, which is the table's only writer.
   */
  private async releaseMemory(): Promise<void> {
    const { store } = this.parts
    if (outgrownIndex(store).byteLength <= this.releasedBytes) return
    const native = await import('../../native/release-memory.ts').catch(() => null)
    const zeros = outgrownIndex(store)
    this.releasedBytes = zeros.byteLength
    native?.giveBackZeros(zeros)
  }

  private flush(): void {
    const { log, store, identity } = this.parts
    void this.releaseMemory()
    if (log.failed !== null) return
    void log.flush().catch(() => {})
    if (store.level <= this.storedClusterVersion) return
    // Record the new cluster version, so that older program versions reject this data directory.
    this.storedClusterVersion = store.level
    void log.setIdentity(encodeIdentity({ ...identity, version: store.level })).catch(() => {
      this.storedClusterVersion = 0
    })
  }
}

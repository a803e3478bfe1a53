// The Raft Ready loop: persist, send, apply, advance. The log, transport, state machine, core and time are
// injected, and there are no timers. Each call to `runOnce` runs one iteration.
//
// A Ready is processed in this order:
// - A leader's appends and heartbeats are sent immediately, in parallel with its own write (Raft thesis,
//   section 10.2.1). Votes and acknowledgements wait for the write.
// - The write starts. A Ready that only advances the commit index writes nothing; the next batch includes it.
// - Committed entries are applied during the write, because they do not depend on it.
// - When the write completes, the remaining messages are sent and `advance` is called.
//
// A panic in the core is thrown from `runOnce` before anything of that Ready is written or sent.

import type {
  ConfChange,
  ConfState,
  Core,
  Entry,
  HardState,
  Progress,
  Ready,
  Result,
  Status,
} from '@skep/raft'
import { ENTRY_NORMAL } from '@skep/raft'
import { type Outcome, Proposals } from '../batches/proposals.ts'
import type { EntrySource } from '../batches/source.ts'
import { newestEntries } from '../log/initialize.ts'
import type { LogStore, SnapshotRecord } from '../log/log.ts'
import type { Transport } from '../transport/frames/types.ts'
import { restoreSnapshot, Snapshots } from './snapshots.ts'
import type { StateMachine } from './state-machine.ts'

/** Result of `runOnce`: there was nothing to do. */
export const IDLE = 0
/** Result of `runOnce`: work was done, so call it again. */
export const DONE = 1
/** Result of `runOnce`: a write is in progress. Await `writing`, then call `finish`. */
export const WRITING = 2

export type ReplicaOptions = {
  readonly core: Core
  readonly group: number
  readonly id: number
  readonly log: LogStore
  readonly machine: StateMachine
  readonly source: EntrySource
  readonly transport: Transport
  /** Duration of a Raft tick, the unit of `electionTicks` and `heartbeatTicks`. */
  readonly tickMs: number
  readonly electionTicks: number
  readonly heartbeatTicks: number
  /** True for `--fsync interval`: batches that only append entries are not synced. */
  readonly allowUnsyncedWrites: boolean
  readonly snapshotLogBytes: number
}

/**
 * Size of the core's cache of recent entries. Older ones are read from the log, which keeps its memory
 * bounded.
 */
const CORE_KEEP_BYTES = 4 * 1024 * 1024
/** Raft flow control: limits on message size, uncommitted data, and unacknowledged appends per member. */
const RAFT_CORE_LIMITS = {
  maxSizePerMessageBytes: 256 * 1024,
  maxUncommittedBytes: 4 * 1024 * 1024,
  maxInflightMessages: 64,
  maxInflightBytes: 8 * 1024 * 1024,
} as const
/** Maximum number of ticks to catch up on after the thread was blocked. */
const MAX_CATCH_UP_TICKS = 3

export class Replica {
  private readonly options: ReplicaOptions
  private readonly coreHandle: number
  readonly proposals = new Proposals()
  private hardState: HardState
  private messagesAwaitingWrite: { to: number; data: Uint8Array }[] = []
  private lastTickMs: number
  private appliedTerm: number
  private writeInProgress = false
  /** A received snapshot that is on disk and that the next Ready should install. */
  private receivedSnapshot: SnapshotRecord | null = null
  readonly snapshots: Snapshots
  confState: ConfState
  status: Status
  applied: number
  /**
   * True if this replica is the leader and has applied an entry of its own term, so that its state is current
   * and it may propose.
   */
  isLeader = false
  /** The snapshot being installed, or null. The state machine must not be read meanwhile. */
  installing: SnapshotRecord | null = null
  /** The write in progress after `runOnce` returned `WRITING`. Rejects with LogWriteFailed. */
  writing: Promise<void> = Promise.resolve()
  busyIterations = 0
  writes = 0
  appliedEntries = 0
  droppedProposals = 0

  /** The log must be open and the state machine restored with `restoreSnapshot`. */
  constructor(options: ReplicaOptions, nowMs: number) {
    const { core, log, machine, snapshotLogBytes } = options
    this.options = options
    const { snapshot } = log
    this.applied = snapshot?.index ?? 0
    this.appliedTerm = snapshot?.term ?? 0
    this.coreHandle = core.create({
      id: options.id,
      electionTicks: options.electionTicks,
      heartbeatTicks: options.heartbeatTicks,
      ...RAFT_CORE_LIMITS,
      hardState: log.hardState,
      entries: newestEntries(log, CORE_KEEP_BYTES),
      applied: this.applied,
      keepBytes: CORE_KEEP_BYTES,
      readEntries: (from, to, maxBytes) => log.readEntries(from, to, maxBytes),
      snapshot: snapshot && { ...snapshot, data: Buffer.from(JSON.stringify(snapshot)) },
      ...(snapshot && { compacted: { index: log.firstIndex - 1, term: log.term(log.firstIndex - 1)! } }),
    })
    this.confState = core.confState(this.coreHandle)
    this.hardState = log.hardState ?? { term: 0, vote: 0, commit: 0 }
    this.status = core.status(this.coreHandle)
    this.lastTickMs = nowMs
    this.snapshots = new Snapshots({
      core,
      handle: this.coreHandle,
      log,
      machine,
      logBytes: snapshotLogBytes,
    })
  }

  /** True if this replica is the only voter. */
  get isSoleVoter(): boolean {
    const { voters, votersOutgoing } = this.confState
    return voters.length === 1 && voters[0] === this.options.id && votersOutgoing.length === 0
  }

  campaign(): void {
    this.options.core.campaign(this.coreHandle)
  }

  /**
   * Passes another member's message to the Raft core. Ticks first, so that earlier elapsed time does not
   * count against a timer that the message resets.
   */
  step(message: Uint8Array, nowMs: number): Result {
    this.tick(nowMs)
    return this.options.core.step(this.coreHandle, message)
  }

  /** Passes to the Raft core a MsgSnap whose snapshot is on disk as `record`. */
  stepSnapshot(message: Uint8Array, record: SnapshotRecord, nowMs: number): Result {
    this.receivedSnapshot = record
    return this.step(message, nowMs)
  }

  /**
   * Proposes a log entry that is not part of a batch. Resolves when its outcome is known or
   * `proposals.abandon` is called.
   */
  propose(data: Uint8Array): Promise<Outcome> {
    return this.proposeStandalone(false, () => this.options.core.propose(this.coreHandle, data))
  }

  proposeConfChange(change: ConfChange): Promise<Outcome> {
    return this.proposeStandalone(true, () => this.options.core.proposeConfChange(this.coreHandle, change))
  }

  private proposeStandalone(change: boolean, propose: () => Result): Promise<Outcome> {
    if (!this.isLeader || !propose().ok) return Promise.resolve('refused')
    return new Promise((done) => this.proposals.recordAccepted(this.status.term, change, done))
  }

  progress(): Progress[] {
    return this.options.core.progress(this.coreHandle)
  }

  transferLeadership(to: number): void {
    this.options.core.transferLeadership(this.coreHandle, to)
  }

  reportSnapshot(to: number, ok: boolean): void {
    this.options.core.reportSnapshot(this.coreHandle, to, ok)
  }

  /** Returns the time at which `runOnce` next has work, unless input arrives first. */
  nextDueMs(nowMs: number): number {
    const tick = this.lastTickMs + this.options.tickMs
    return this.isLeader ? Math.min(tick, this.options.source.nextDueMs(nowMs)) : tick
  }

  /**
   * Runs one iteration. IDLE means that there is no work until `nextDueMs`, a message or a new change. Throws
   * RaftPanic.
   */
  runOnce(nowMs: number): typeof IDLE | typeof DONE | typeof WRITING {
    if (this.writeInProgress) throw new Error('a log write is in progress: call `finish` first')
    this.tick(nowMs)
    if (this.isLeader && this.options.source.nextDueMs(nowMs) <= nowMs) this.proposeFromSource(nowMs)
    const ready = this.options.core.ready(this.coreHandle)
    if (ready === null) return IDLE
    this.busyIterations++
    for (const m of ready.messages) if (m.early) this.options.transport.send(this.options.group, m.to, m.data)
    if (ready.hardState !== null) this.hardState = ready.hardState
    this.proposals.assignIndexes(ready.entries)
    const writes = this.persistReady(ready)
    for (const m of ready.messages)
      if (!m.early)
        this.messagesAwaitingWrite.push({ to: m.to, data: writes ? Uint8Array.from(m.data) : m.data })
    if (!writes) this.sendAfterWrite()
    this.apply(ready.committed)
    if (writes) return WRITING
    this.advance(nowMs)
    return DONE
  }

  /**
   * Sends the messages that waited for the log write and advances the Raft core. Call it once the write is on
   * disk.
   */
  finish(nowMs: number): void {
    this.writeInProgress = false
    this.installing = null
    this.sendAfterWrite()
    this.advance(nowMs)
  }

  tick(nowMs: number): void {
    const { tickMs, core } = this.options
    let ticks = Math.max(0, Math.floor((nowMs - this.lastTickMs) / tickMs))
    this.lastTickMs += ticks * tickMs
    // Drop excess ticks after the thread was blocked, so that the pause does not trigger an election.
    for (ticks = Math.min(ticks, MAX_CATCH_UP_TICKS); ticks > 0; ticks--) core.tick(this.coreHandle)
  }

  private proposeFromSource(nowMs: number): void {
    const data = this.options.source.next(nowMs)
    if (data === null) return
    const { ok } = this.options.core.propose(this.coreHandle, data)
    if (ok) this.proposals.recordAccepted(this.status.term, false, null)
    else this.droppedProposals++
    this.options.source.onProposed(ok)
  }

  private persistReady(ready: Ready): boolean {
    if (!ready.mustSync && ready.entries.length === 0) return false
    const { entries, hardState } = ready
    const old = this.options.log.hardState
    const voted = hardState !== null && (hardState.term !== old?.term || hardState.vote !== old.vote)
    const snapshot = ready.snapshot === null ? null : this.receivedSnapshotAt(ready.snapshot.index)
    const sync = !this.options.allowUnsyncedWrites || voted || snapshot !== null
    this.writing = this.options.log.append({ hardState: this.hardState, entries, snapshot, sync })
    if (snapshot !== null) this.writing = this.writing.then(() => this.resume())
    this.writeInProgress = true
    this.writes++
    return true
  }

  private receivedSnapshotAt(index: number): SnapshotRecord {
    const record = this.receivedSnapshot
    this.receivedSnapshot = null
    if (record?.index !== index)
      throw new Error(`Raft requested the snapshot at index ${index}, which was never received`)
    this.installing = record
    return record
  }

  /**
   * Restores the state machine from the snapshot being installed, if any. Runs after the write is on disk,
   * possibly after log recovery, and before `finish`.
   */
  async resume(): Promise<void> {
    const record = this.installing
    if (record === null) return
    await restoreSnapshot(this.options.log, this.options.machine)
    this.applied = record.index
    this.appliedTerm = record.term
    this.confState = record.confState
    this.proposals.skip(record.index)
    this.options.source.onConfigurationChange?.(record.confState, null)
    this.options.machine.applied(record.index)
  }

  private apply(committed: readonly Entry[]): void {
    if (committed.length === 0) return
    // Applying a configuration change calls into the core and invalidates the entries' views, so copy them
    // first.
    const allNormal = committed.every((e) => e.type === ENTRY_NORMAL)
    const entries = allNormal ? committed : committed.map((e) => ({ ...e, data: Uint8Array.from(e.data) }))
    for (const e of entries) {
      if (e.type !== ENTRY_NORMAL) {
        this.confState = this.options.core.applyConfChange(this.coreHandle, e)
        this.options.source.onConfigurationChange?.(this.confState, e)
      } else if (e.data.byteLength > 0) this.options.machine.apply(e.index, e.term, e.data)
      this.applied = e.index
      this.appliedTerm = e.term
      this.proposals.resolveApplied(e.index, e.term)
    }
    this.appliedEntries += entries.length
    this.options.machine.applied(this.applied)
  }

  private sendAfterWrite(): void {
    for (const m of this.messagesAwaitingWrite) this.options.transport.send(this.options.group, m.to, m.data)
    this.messagesAwaitingWrite.length = 0
  }

  private advance(nowMs: number): void {
    this.options.core.advance(this.coreHandle)
    this.refreshStatus(nowMs)
    const { snapshots, applied, confState } = this
    // If a follower needs compacted entries and the snapshot is too old for it, take a new one.
    if (this.status.snapshotWanted) void snapshots.take(applied, confState).catch(() => {})
    else snapshots.takeIfDue(nowMs, applied, confState)
  }

  /**
   * Reads the Raft core's status and reports leadership changes. Called after each message and each loop
   * iteration.
   */
  refreshStatus(nowMs: number): void {
    const status = this.options.core.status(this.coreHandle)
    const leads = status.role === 'leader' && this.appliedTerm === status.term
    const changed = leads !== this.isLeader || (leads && status.term !== this.status.term)
    this.status = status
    if (!changed) return
    if (this.isLeader) this.options.source.onLostLeadership()
    this.isLeader = leads
    if (leads) this.options.source.onBecameLeader(nowMs)
  }
}

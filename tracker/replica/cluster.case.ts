// Single-threaded test cluster with virtual time, in-memory disks, and seeded frame loss, delay, duplication
// and reordering. Invariants are checked after every step. It serves scripted scenarios; long randomized runs
// use the simulator in tracker/sim.

import assert from 'node:assert/strict'
import { type Core, loadCore } from '@skep/raft'
import { messageInfo } from '@skep/raft/message.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { FakeClientFeed, LedgerMachine } from './ledger.case.ts'
import { initializeLog } from './log/initialize.ts'
import type { LogStore, SnapshotRecord } from './log/log.ts'
import { type MemoryDisk, memoryDisk } from './log/memory.case.ts'
import { openLog } from './log/store.ts'
import { Member } from './member.ts'
import type { MemberOptions } from './member-options.ts'
import { ITERATION_AWAITS_WRITE, ITERATION_DID_WORK, ITERATION_IDLE } from './ready-loop/replica.ts'
import { restoreSnapshot } from './ready-loop/snapshots.ts'
import { WireClock } from './transport/frames/echo.ts'
import {
  BATCH_FRAME,
  BATCH_REJECT_FRAME,
  type Frame,
  KEEPALIVE_FRAME,
  newFrame,
  RAFT_MESSAGE_FRAME,
  writeHeader,
} from './transport/frames/frame.ts'
import { encodeBatchHeader } from './transport/frames/frame-body.ts'

const MINUTE_MS = 60_000

export type ClientRequest = {
  readonly memberId: number
  readonly requestedAtMs: number
  outcome: string | null
  respondedAtMs: number
}

/** One run of a member in the test cluster. A restart creates a new TestNode. */
class TestNode {
  readonly id: number
  readonly cluster: Cluster
  readonly disk: MemoryDisk
  readonly log: LogStore
  readonly ledger: LedgerMachine
  readonly clients: FakeClientFeed
  readonly member: Member<unknown>
  private readonly wireClock: WireClock
  isAlive = true
  isPaused = false
  /** Completion time of the disk write in progress, or null if there is none. */
  diskWriteEndsAtMs: number | null = null
  /** How much longer a write takes than the cluster's `diskWriteLatencyMs`. */
  extraWriteLatencyMs = 0

  constructor(
    world: Cluster,
    id: number,
    disk: MemoryDisk,
    log: LogStore,
    ledger: LedgerMachine,
    incarnation: number,
  ) {
    this.cluster = world
    this.id = id
    this.disk = disk
    this.log = log
    this.ledger = ledger
    this.clients = new FakeClientFeed(id, incarnation, ledger)
    this.wireClock = new WireClock(this.localNowMs, world.random.nextFraction())
    this.member = new Member(
      {
        core: world.core,
        memberId: id,
        incarnation,
        log,
        machine: ledger,
        feed: this.clients,
        keepaliveMs: 1000,
        requestTimeoutMs: 3500,
        snapshotLogBytes: 64 * 1024 * 1024,
        isFirstStart: incarnation === 1,
        transport: {
          send: (to, message) => void this.send(to, RAFT_MESSAGE_FRAME, message),
          sendBatch: (to, inc, number, section) =>
            this.send(to, BATCH_FRAME, Buffer.concat([encodeBatchHeader(inc, number), section])),
          sendBatchRejection: (to, inc, number) =>
            void this.send(to, BATCH_REJECT_FRAME, encodeBatchHeader(inc, number, true)),
          sendKeepalive: (to) => void this.send(to, KEEPALIVE_FRAME, new Uint8Array()),
          flush: () => {},
        },
        snapshotTransport: {
          sendSnapshot: (to, message) => world.deliverSnapshot(this, to, Uint8Array.from(message)),
        },
        ...world.memberOptions,
      },
      this.localNowMs,
    )
    this.clients.onOwnBatchApplied = (number) => this.member.forwarder.onBatchApplied(id, incarnation, number)
  }

  /** This member's monotonic clock. Each member has a different offset. */
  get localNowMs(): number {
    return this.cluster.nowMs + this.id * 1000
  }

  private send(to: number, kind: number, body: Uint8Array): boolean {
    const frame: Frame = { ...newFrame(), kind, from: this.id, to, body: Uint8Array.from(body) }
    this.member.fillRaftHeaderFields(to, frame)
    frame.senderTimestampUs = this.wireClock.toWireTimestampUs(this.localNowMs)
    // Encode the header to check that the frame is serializable.
    writeHeader(new DataView(new ArrayBuffer(64)), 0, frame, frame, body.length)
    this.cluster.enqueueFrame(frame)
    return true
  }

  receive(frame: Frame): void {
    const echoedLocalTimeMs =
      frame.echoedTimestampUs < 0
        ? Number.NEGATIVE_INFINITY
        : this.wireClock.toLocalTimeMs(frame.echoedTimestampUs, this.localNowMs)
    this.member.receiveFrame({ ...frame, echoedLocalTimeMs }, this.localNowMs)
  }

  /** Runs one loop iteration. Returns true if it did any work. */
  async runOnce(): Promise<boolean> {
    const { member, log } = this
    this.clients.nowMs = this.localNowMs
    if (this.diskWriteEndsAtMs !== null) {
      if (this.cluster.nowMs < this.diskWriteEndsAtMs) return false
      if (log.writeFailure !== null) {
        member.onDiskWriteFailing(this.localNowMs)
        await log.recoverFromWriteFailure().catch(() => {})
        if (log.writeFailure !== null) {
          this.diskWriteEndsAtMs = this.cluster.nowMs + 50
          return false
        }
        await member.replica.restoreFromReceivedSnapshot()
        member.onDiskRecovered(this.localNowMs)
      }
      this.diskWriteEndsAtMs = null
      member.finishAfterLogWrite(this.localNowMs)
      return true
    }
    const didWork = member.runOnce(this.localNowMs)
    if (didWork === ITERATION_AWAITS_WRITE) {
      await member.pendingLogWrite.catch(() => {})
      const latencyMs = this.cluster.diskWriteLatencyMs + this.extraWriteLatencyMs
      this.diskWriteEndsAtMs = this.cluster.nowMs + (log.writeFailure === null ? latencyMs : 0)
    }
    return didWork === ITERATION_DID_WORK || didWork === ITERATION_AWAITS_WRITE || didWork !== ITERATION_IDLE
  }

  nextDueMs(): number {
    if (this.diskWriteEndsAtMs !== null) return this.diskWriteEndsAtMs
    return this.member.nextDueMs(this.localNowMs) - this.id * 1000
  }
}

export type ClusterOptions = {
  readonly seed?: number
  readonly memberOptions?: Partial<MemberOptions<unknown>>
  /** Probability that a frame is lost, from 0 to 1. */
  readonly frameLossProbability?: number
  readonly duplicationProbability?: number
  /** Maximum random delay of a frame, added to a base latency of 0.2 ms. */
  readonly maxFrameDelayMs?: number
}

let sharedCore: Promise<Core> | null = null

export class Cluster {
  readonly core: Core
  readonly random: Random
  readonly memberOptions: Partial<MemberOptions<unknown>>
  readonly nodesById = new Map<number, TestNode>()
  readonly requestsBySubmittedValue = new Map<number, ClientRequest>()
  private readonly clusterOptions: ClusterOptions
  private framesInFlight: { atMs: number; frame: Frame }[] = []
  private readonly partitionedLinks = new Set<string>()
  nowMs = 0
  diskWriteLatencyMs = 0.3
  frameLossProbability: number
  /** Called for every frame sent. Return false to drop the frame. */
  shouldDeliverFrame: (frame: Frame) => boolean = () => true
  /** The unique value of the most recently submitted client change. */
  private lastSubmittedValue = 0

  private constructor(core: Core, o: ClusterOptions) {
    this.core = core
    this.clusterOptions = o
    this.random = new Random(o.seed ?? 1)
    this.memberOptions = o.memberOptions ?? {}
    this.frameLossProbability = o.frameLossProbability ?? 0
  }

  static async of(ids: readonly number[], o: ClusterOptions = {}): Promise<Cluster> {
    const random = new Random((o.seed ?? 1) + 7)
    sharedCore ??= loadCore({ random: () => random.nextFraction(), now: () => 1 })
    const cluster = new Cluster(await sharedCore, o)
    for (const id of ids) {
      const disk = memoryDisk(`m${id}`)
      const log = await openLog(disk)
      await initializeLog(log, ids)
      await cluster.startNode(id, disk, log)
    }
    return cluster
  }

  private async startNode(id: number, disk: MemoryDisk, log: LogStore): Promise<TestNode> {
    const ledger = new LedgerMachine()
    await restoreSnapshot(log, ledger)
    const incarnation = await log.incrementStartCount()
    const node = new TestNode(this, id, disk, log, ledger, incarnation)
    this.nodesById.set(id, node)
    for (const other of this.liveNodes)
      if (other !== node) other.member.onMemberStarted(id, incarnation, other.localNowMs)
    return node
  }

  /** Starts a member with an empty log. */
  async addEmptyMember(id: number): Promise<TestNode> {
    const disk = memoryDisk(`m${id}`)
    return this.startNode(id, disk, await openLog(disk))
  }

  kill(id: number): void {
    const node = this.nodesById.get(id)!
    node.isAlive = false
    for (const request of this.requestsBySubmittedValue.values())
      if (request.memberId === id && request.outcome === null) request.outcome = 'lost'
  }

  async restart(id: number): Promise<TestNode> {
    const disk = this.nodesById.get(id)!.disk.crashAndReboot()
    return this.startNode(id, disk, await openLog(disk))
  }

  /**
   * Partitions the two sides from each other in both directions, or heals the partition if `cut` is false.
   */
  partition(one: readonly number[], other: readonly number[], cut = true): void {
    for (const a of one)
      for (const b of other)
        for (const link of [`${a} ${b}`, `${b} ${a}`])
          cut ? this.partitionedLinks.add(link) : this.partitionedLinks.delete(link)
  }

  enqueueFrame(frame: Frame): void {
    if (
      !this.shouldDeliverFrame(frame) ||
      this.partitionedLinks.has(`${frame.from} ${frame.to}`) ||
      this.random.chance(this.frameLossProbability)
    )
      return
    const times = this.random.chance(this.clusterOptions.duplicationProbability ?? 0) ? 2 : 1
    for (let i = 0; i < times; i++)
      this.framesInFlight.push({
        frame,
        atMs: this.nowMs + 0.2 + this.random.nextFraction() * (this.clusterOptions.maxFrameDelayMs ?? 0.3),
      })
  }

  /** Transfers a whole snapshot asynchronously. */
  deliverSnapshot(from: TestNode, to: number, message: Uint8Array): void {
    const node = this.nodesById.get(to)
    const record = JSON.parse(Buffer.from(messageInfo(message)!.snapshot!.data).toString()) as SnapshotRecord
    if (node?.isAlive !== true || this.partitionedLinks.has(`${from.id} ${to}`)) {
      from.member.reportSnapshotResult(to, false)
      return
    }
    this.pendingSnapshotTransfers.push(
      (async () => {
        const { index, term, confState } = record
        const writer = await node.log.createSnapshot({ index, term, confState }, false)
        for await (const chunk of from.log.readSnapshot(from.log.snapshot!)) await writer.write(chunk)
        const kept = await writer.commit()
        if (node.isAlive) node.member.stepSnapshot(message, kept, node.localNowMs)
        if (from.isAlive) from.member.reportSnapshotResult(to, true)
      })(),
    )
  }
  private pendingSnapshotTransfers: Promise<void>[] = []

  /** Submits a client change to a member. Returns its unique value. */
  submitChange(memberId: number): number {
    const node = this.nodesById.get(memberId)!
    this.lastSubmittedValue++
    node.clients.nowMs = node.localNowMs
    this.requestsBySubmittedValue.set(this.lastSubmittedValue, {
      memberId,
      requestedAtMs: this.nowMs,
      outcome: null,
      respondedAtMs: 0,
    })
    node.clients.submitValues(this.lastSubmittedValue)
    return this.lastSubmittedValue
  }

  private recordOutcome(value: number, outcome: string): void {
    const request = this.requestsBySubmittedValue.get(value)!
    assert.equal(request.outcome, null, `the outcome of change ${value} was reported twice`)
    request.outcome = outcome
    request.respondedAtMs = this.nowMs
  }

  private checkInvariants(): void {
    const leaders = this.liveNodes.filter(
      (l) => l.member.replica.status.role === 'leader' && l.member.canServeReads(l.localNowMs) && !l.isPaused,
    )
    assert.ok(
      leaders.length <= 1,
      `several leaders hold a lease at ${this.nowMs} ms: ${leaders.map((l) => l.id).join(', ')}`,
    )
    for (const node of this.liveNodes) {
      assert.ok(
        node.member.replica.appliedIndex <= (leaders[0]?.member.replica.appliedIndex ?? Infinity),
        `member ${node.id} may acknowledge a change that the leader's responses lack`,
      )
      if (!node.member.canServeReads(node.localNowMs)) {
        // A member without a read lease may report failures to clients, but must withhold successes.
        const errors = node.clients.undeliveredOutcomes.filter((t) => t.outcome !== 'applied')
        node.clients.undeliveredOutcomes = node.clients.undeliveredOutcomes.filter(
          (t) => t.outcome === 'applied',
        )
        for (const t of errors) this.recordOutcome(t.value, t.outcome)
        continue
      }
      for (const t of node.clients.undeliveredOutcomes.splice(0)) this.recordOutcome(t.value, t.outcome)
    }
  }

  get liveNodes(): TestNode[] {
    return [...this.nodesById.values()].filter((l) => l.isAlive)
  }

  get leader(): TestNode | null {
    return (
      this.liveNodes.find((l) => l.member.replica.isLeader && l.member.canServeReads(l.localNowMs)) ?? null
    )
  }

  /** Runs until the condition is true. Returns false if that does not happen within `ms`. */
  async runUntil(until: () => boolean, ms = MINUTE_MS): Promise<boolean> {
    const end = this.nowMs + ms
    for (;;) {
      await this.runUntilIdle()
      if (until()) return true
      const next = Math.min(
        ...this.liveNodes.filter((l) => !l.isPaused).map((l) => l.nextDueMs()),
        ...this.framesInFlight
          .filter((a) => this.nodesById.get(a.frame.to)?.isPaused !== true)
          .map((a) => a.atMs),
        Number.POSITIVE_INFINITY,
      )
      if (next > end) {
        this.nowMs = end
        await this.runUntilIdle()
        return until()
      }
      this.nowMs = Math.max(next, this.nowMs + 0.01)
    }
  }

  async runFor(ms: number): Promise<void> {
    await this.runUntil(() => false, ms)
  }

  private async runUntilIdle(): Promise<void> {
    for (let busy = true; busy; ) {
      busy = false
      await Promise.all(this.pendingSnapshotTransfers.splice(0))
      const due = this.framesInFlight.filter(
        (a) => a.atMs <= this.nowMs && this.nodesById.get(a.frame.to)?.isPaused !== true,
      )
      this.framesInFlight = this.framesInFlight.filter((a) => !due.includes(a))
      due.sort((a, b) => a.atMs - b.atMs)
      for (const { frame } of due) {
        const node = this.nodesById.get(frame.to)
        if (node?.isAlive === true) node.receive(frame)
        busy = true
      }
      for (const node of this.liveNodes) {
        if (node.isPaused) continue
        if (await node.runOnce()) busy = true
        node.member.checkTimeouts(node.localNowMs)
        await node.member.replica.snapshots.snapshotInProgress
      }
      this.checkInvariants()
    }
  }

  /**
   * Asserts that all members have equal state, with every acknowledged change exactly once and no rejected
   * change.
   */
  assertConsistent(): void {
    const nodes = this.liveNodes.filter((l) => !l.member.isRemovedFromCluster)
    const [first, ...rest] = nodes
    for (const l of rest)
      assert.deepEqual(
        l.ledger.values,
        first!.ledger.values,
        `members ${l.id} and ${first!.id} have different states`,
      )
    const values = new Set(first!.ledger.values)
    assert.equal(values.size, first!.ledger.values.length, 'a change was applied twice')
    for (const [value, { outcome }] of this.requestsBySubmittedValue) {
      if (outcome === 'applied')
        assert.ok(values.has(value), `change ${value} was acknowledged but is not in the state`)
      if (outcome === 'refused')
        assert.ok(!values.has(value), `change ${value} was rejected but is in the state`)
    }
  }

  countOutcomes(): Record<string, number> {
    const counts: Record<string, number> = {}
    for (const { outcome } of this.requestsBySubmittedValue.values())
      counts[outcome ?? 'waiting'] = (counts[outcome ?? 'waiting'] ?? 0) + 1
    return counts
  }
}

// Single-threaded test cluster with virtual time, in-memory disks, and seeded frame loss, delay, duplication
// and reordering. Invariants are checked after every step. It serves scripted scenarios; long randomized runs
// use the simulator in tracker/sim.

import assert from 'node:assert/strict'
import { type Core, loadCore } from '@skep/raft'
import { messageInfo } from '@skep/raft/message.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { Clients, Ledger } from './ledger.case.ts'
import { initializeLog } from './log/initialize.ts'
import type { LogStore, SnapshotRecord } from './log/log.ts'
import { type MemoryDisk, memoryDisk } from './log/memory.ts'
import { openLog } from './log/store.ts'
import { Member } from './member.ts'
import type { MemberOptions } from './member-options.ts'
import { DONE, IDLE, WRITING } from './ready-loop/replica.ts'
import { restoreSnapshot } from './ready-loop/snapshots.ts'
import { WireClock } from './transport/frames/echo.ts'
import {
  BATCH,
  type Frame,
  KEEPALIVE,
  NOTICE,
  newFrame,
  RAFT,
  writeHeader,
} from './transport/frames/frame.ts'
import { encodeBatchHead } from './transport/frames/frame-body.ts'

const MINUTE_MS = 60_000

export type ClientRequest = {
  readonly memberId: number
  readonly requestedMs: number
  outcome: string | null
  respondedMs: number
}

/** One incarnation of a member. */
class TestNode {
  readonly id: number
  readonly cluster: Cluster
  readonly disk: MemoryDisk
  readonly log: LogStore
  readonly ledger: Ledger
  readonly clients: Clients
  readonly member: Member<unknown>
  private readonly clock: WireClock
  alive = true
  paused = false
  /** Completion time of the disk write in progress, or null if there is none. */
  busyUntilMs: number | null = null

  constructor(
    world: Cluster,
    id: number,
    disk: MemoryDisk,
    log: LogStore,
    ledger: Ledger,
    incarnation: number,
  ) {
    this.cluster = world
    this.id = id
    this.disk = disk
    this.log = log
    this.ledger = ledger
    this.clients = new Clients(id, incarnation, ledger)
    this.clock = new WireClock(this.now, world.random.nextFraction())
    this.member = new Member(
      {
        core: world.core,
        group: 0,
        id,
        incarnation,
        log,
        machine: ledger,
        feed: this.clients,
        keepaliveMs: 1000,
        maxMissedKeepalives: 2,
        lingerMs: 2,
        requestTimeoutMs: 3500,
        allowUnsyncedWrites: false,
        snapshotLogBytes: 64 * 1024 * 1024,
        isFirstStart: incarnation === 1,
        transport: {
          send: (_, to, message) => void this.send(to, RAFT, message),
          sendBatch: (_, to, inc, number, section) =>
            this.send(to, BATCH, Buffer.concat([encodeBatchHead(inc, number), section])),
          sendNotice: (_, to, inc, number, verdict) =>
            void this.send(to, NOTICE, encodeBatchHead(inc, number, verdict)),
          keepalive: (_, to) => void this.send(to, KEEPALIVE, new Uint8Array()),
          flush: () => {},
        },
        snapshots: {
          offer: (to, message) => world.deliverSnapshot(this, to, Uint8Array.from(message)),
          onSnapshotMessage: () => {},
        },
        ...world.options,
      },
      this.now,
    )
    this.clients.onApplied = (number) => this.member.forwarder.onBatchApplied(id, incarnation, number)
  }

  /** This member's monotonic clock. Each member has a different offset. */
  get now(): number {
    return this.cluster.nowMs + this.id * 1000
  }

  private send(to: number, kind: number, body: Uint8Array): boolean {
    const frame: Frame = { ...newFrame(), kind, from: this.id, to, body: Uint8Array.from(body) }
    this.member.stamp(to, frame)
    frame.sentUs = this.clock.toWire(this.now)
    // Encode the header to check that the frame is serializable.
    writeHeader(new DataView(new ArrayBuffer(64)), 0, frame, frame, body.length)
    this.cluster.deliver(frame)
    return true
  }

  receive(frame: Frame): void {
    const echoMs = frame.echoUs < 0 ? Number.NEGATIVE_INFINITY : this.clock.fromWire(frame.echoUs, this.now)
    this.member.receive({ ...frame, echoMs }, this.now)
  }

  /** Runs one loop iteration. Returns true if it did any work. */
  async runOnce(): Promise<boolean> {
    const { member, log } = this
    this.clients.nowMs = this.now
    if (this.busyUntilMs !== null) {
      if (this.cluster.nowMs < this.busyUntilMs) return false
      if (log.failed !== null) {
        member.onDiskStalled(this.now)
        await log.recover().catch(() => {})
        if (log.failed !== null) {
          this.busyUntilMs = this.cluster.nowMs + 50
          return false
        }
        await member.replica.resume()
        member.onDiskRecovered(this.now)
      }
      this.busyUntilMs = null
      member.finish(this.now)
      return true
    }
    const didWork = member.runOnce(this.now)
    if (didWork === WRITING) {
      await member.writing.catch(() => {})
      this.busyUntilMs = this.cluster.nowMs + (log.failed === null ? this.cluster.diskMs : 0)
    }
    return didWork === DONE || didWork === WRITING || didWork !== IDLE
  }

  nextDueMs(): number {
    if (this.busyUntilMs !== null) return this.busyUntilMs
    return this.member.nextDueMs(this.now) - this.id * 1000
  }
}

export type ClusterOptions = {
  readonly seed?: number
  readonly options?: Partial<MemberOptions<unknown>>
  /** Fractions of frames that are lost (`loss`) and duplicated (`duplication`). */
  readonly loss?: number
  readonly duplication?: number
  /** Maximum random delay, added to a base latency of 0.2 ms. */
  readonly delayMs?: number
}

let sharedCore: Promise<Core> | null = null

export class Cluster {
  readonly core: Core
  readonly random: Random
  readonly options: Partial<MemberOptions<unknown>>
  readonly nodes = new Map<number, TestNode>()
  readonly requests = new Map<number, ClientRequest>()
  private readonly clusterOptions: ClusterOptions
  private inFlight: { atMs: number; frame: Frame }[] = []
  private readonly cutLinks = new Set<string>()
  nowMs = 0
  diskMs = 0.3
  loss: number
  /** Called for every frame sent. Return false to drop the frame. */
  onFrame: (frame: Frame) => boolean = () => true
  /** The last value submitted by `submit`. */
  private lastSubmittedValue = 0

  private constructor(core: Core, o: ClusterOptions) {
    this.core = core
    this.clusterOptions = o
    this.random = new Random(o.seed ?? 1)
    this.options = o.options ?? {}
    this.loss = o.loss ?? 0
  }

  static async of(ids: readonly number[], o: ClusterOptions = {}): Promise<Cluster> {
    const random = new Random((o.seed ?? 1) + 7)
    sharedCore ??= loadCore({ random: () => random.nextFraction(), now: () => 1 })
    const cluster = new Cluster(await sharedCore, o)
    for (const id of ids) {
      const disk = memoryDisk(`m${id}`)
      const log = await openLog(disk, { group: 0, allowUnsyncedWrites: false })
      await initializeLog(log, ids)
      await cluster.boot(id, disk, log)
    }
    return cluster
  }

  private async boot(id: number, disk: MemoryDisk, log: LogStore): Promise<TestNode> {
    const ledger = new Ledger()
    await restoreSnapshot(log, ledger)
    const node = new TestNode(this, id, disk, log, ledger, await log.nextIncarnation())
    this.nodes.set(id, node)
    return node
  }

  /** Starts a member with an empty log. */
  async addEmptyMember(id: number): Promise<TestNode> {
    const disk = memoryDisk(`m${id}`)
    return this.boot(id, disk, await openLog(disk, { group: 0, allowUnsyncedWrites: false }))
  }

  kill(id: number): void {
    const node = this.nodes.get(id)!
    node.alive = false
    for (const request of this.requests.values())
      if (request.memberId === id && request.outcome === null) request.outcome = 'lost'
  }

  async restart(id: number): Promise<TestNode> {
    const disk = this.nodes.get(id)!.disk.crash()
    return this.boot(id, disk, await openLog(disk, { group: 0, allowUnsyncedWrites: false }))
  }

  /**
   * Partitions the two sides from each other in both directions, or heals the partition if `cut` is false.
   */
  partition(one: readonly number[], other: readonly number[], cut = true): void {
    for (const a of one)
      for (const b of other)
        for (const link of [`${a} ${b}`, `${b} ${a}`])
          cut ? this.cutLinks.add(link) : this.cutLinks.delete(link)
  }

  deliver(frame: Frame): void {
    if (
      !this.onFrame(frame) ||
      this.cutLinks.has(`${frame.from} ${frame.to}`) ||
      this.random.chance(this.loss)
    )
      return
    const times = this.random.chance(this.clusterOptions.duplication ?? 0) ? 2 : 1
    for (let i = 0; i < times; i++)
      this.inFlight.push({
        frame,
        atMs: this.nowMs + 0.2 + this.random.nextFraction() * (this.clusterOptions.delayMs ?? 0.3),
      })
  }

  /** Transfers a whole snapshot asynchronously. */
  deliverSnapshot(from: TestNode, to: number, message: Uint8Array): void {
    const node = this.nodes.get(to)
    const record = JSON.parse(Buffer.from(messageInfo(message)!.snapshot!.data).toString()) as SnapshotRecord
    if (node?.alive !== true || this.cutLinks.has(`${from.id} ${to}`)) {
      from.member.reportSnapshot(to, false)
      return
    }
    this.snapshotStreams.push(
      (async () => {
        const { index, term, confState } = record
        const writer = await node.log.createSnapshot({ index, term, confState }, false)
        for await (const chunk of from.log.readSnapshot(from.log.snapshot!)) await writer.write(chunk)
        const kept = await writer.commit()
        if (node.alive) node.member.stepSnapshot(message, kept, node.now)
        if (from.alive) from.member.reportSnapshot(to, true)
      })(),
    )
  }
  private snapshotStreams: Promise<void>[] = []

  /** Submits a client change to a member. Returns its unique value. */
  submit(memberId: number): number {
    const node = this.nodes.get(memberId)!
    this.lastSubmittedValue++
    node.clients.nowMs = node.now
    this.requests.set(this.lastSubmittedValue, {
      memberId,
      requestedMs: this.nowMs,
      outcome: null,
      respondedMs: 0,
    })
    node.clients.submit(this.lastSubmittedValue)
    return this.lastSubmittedValue
  }

  private recordOutcome(value: number, outcome: string): void {
    const request = this.requests.get(value)!
    assert.equal(request.outcome, null, `the outcome of change ${value} was reported twice`)
    request.outcome = outcome
    request.respondedMs = this.nowMs
  }

  private checkInvariants(): void {
    const leaders = this.liveNodes.filter(
      (l) => l.member.replica.status.role === 'leader' && l.member.canServeReads(l.now) && !l.paused,
    )
    assert.ok(
      leaders.length <= 1,
      `several leaders hold a lease at ${this.nowMs} ms: ${leaders.map((l) => l.id).join(', ')}`,
    )
    for (const node of this.liveNodes) {
      if (!node.member.canServeReads(node.now)) {
        // Errors may be reported without a lease.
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
    return [...this.nodes.values()].filter((l) => l.alive)
  }

  get leader(): TestNode | null {
    return this.liveNodes.find((l) => l.member.replica.isLeader && l.member.canServeReads(l.now)) ?? null
  }

  /** Runs until the condition is true. Returns false if that does not happen within `ms`. */
  async runUntil(until: () => boolean, ms = MINUTE_MS): Promise<boolean> {
    const end = this.nowMs + ms
    for (;;) {
      await this.settle()
      if (until()) return true
      const next = Math.min(
        ...this.liveNodes.filter((l) => !l.paused).map((l) => l.nextDueMs()),
        ...this.inFlight.filter((a) => this.nodes.get(a.frame.to)?.paused !== true).map((a) => a.atMs),
        Number.POSITIVE_INFINITY,
      )
      if (next > end) {
        this.nowMs = end
        await this.settle()
        return until()
      }
      this.nowMs = Math.max(next, this.nowMs + 0.01)
    }
  }

  async runFor(ms: number): Promise<void> {
    await this.runUntil(() => false, ms)
  }

  private async settle(): Promise<void> {
    for (let busy = true; busy; ) {
      busy = false
      await Promise.all(this.snapshotStreams.splice(0))
      const due = this.inFlight.filter(
        (a) => a.atMs <= this.nowMs && this.nodes.get(a.frame.to)?.paused !== true,
      )
      this.inFlight = this.inFlight.filter((a) => !due.includes(a))
      due.sort((a, b) => a.atMs - b.atMs)
      for (const { frame } of due) {
        const node = this.nodes.get(frame.to)
        if (node?.alive === true) node.receive(frame)
        busy = true
      }
      for (const node of this.liveNodes) {
        if (node.paused) continue
        if (await node.runOnce()) busy = true
        node.member.abandonTimedOut(node.now)
        await node.member.replica.snapshots.running
      }
      this.checkInvariants()
    }
  }

  /**
   * Asserts that all members have equal state, with every acknowledged change exactly once and no rejected
   * change.
   */
  assertConsistent(): void {
    const nodes = this.liveNodes.filter((l) => !l.member.removed)
    const [first, ...rest] = nodes
    for (const l of rest)
      assert.deepEqual(
        l.ledger.values,
        first!.ledger.values,
        `members ${l.id} and ${first!.id} have different states`,
      )
    const values = new Set(first!.ledger.values)
    assert.equal(values.size, first!.ledger.values.length, 'a change was applied twice')
    for (const [value, { outcome }] of this.requests) {
      if (outcome === 'applied')
        assert.ok(values.has(value), `change ${value} was acknowledged but is not in the state`)
      if (outcome === 'refused')
        assert.ok(!values.has(value), `change ${value} was rejected but is in the state`)
    }
  }

  countOutcomes(): Record<string, number> {
    const counts: Record<string, number> = {}
    for (const { outcome } of this.requests.values())
      counts[outcome ?? 'waiting'] = (counts[outcome ?? 'waiting'] ?? 0) + 1
    return counts
  }
}

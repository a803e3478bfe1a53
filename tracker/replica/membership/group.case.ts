// Single-threaded test cluster for membership changes, with the real core, in-memory logs, real snapshot
// transfer and virtual time. It has no leases, batches or message loss; see cluster.case.ts and tracker/sim/
// for those.

import { MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { CounterMachine, NumberEntrySource, sharedTestCore } from '../counter.case.ts'
import { memberIdsOf } from '../directory/directory.ts'
import { MembersMachine } from '../directory/members-machine.ts'
import type { LogStore } from '../log/log.ts'
import { type MemoryDisk, memoryDisk } from '../log/memory.case.ts'
import { openLog } from '../log/store.ts'
import { ITERATION_AWAITS_WRITE, ITERATION_IDLE, Replica } from '../ready-loop/replica.ts'
import { restoreSnapshot } from '../ready-loop/snapshots.ts'
import { SnapshotTransfers } from '../snapshot/streams.ts'
import { type OutgoingStream, StreamFailed } from '../transport/frames/types.ts'
import type { Identity } from './bootstrap/decide.ts'
import { initialDirectory, initLogForIdentity } from './bootstrap/flow.ts'
import { MembershipController } from './controller.ts'
import type { ClusterView } from './view.ts'

const TICK_MS = 100

export function identityOf(id: number, name: string, members: Identity['initialMembers']): Identity {
  return {
    version: 1,
    clusterId: 'c',
    memberId: id,
    name,
    initialMembers: members,
    bootstrapRecord: {},
  }
}

type NodeStateMachines = {
  membersMachine: MembersMachine
  counterStateMachine: CounterMachine
  removedMemberIds: number[]
}

export class TestNode {
  readonly cluster: TestCluster
  readonly identity: Identity
  readonly disk: MemoryDisk
  readonly log: LogStore
  readonly counterStateMachine: CounterMachine
  readonly entrySource = new NumberEntrySource()
  readonly membersMachine: MembersMachine
  readonly replica: Replica
  readonly snapshotTransfers: SnapshotTransfers
  readonly controller: MembershipController
  readonly lastContactAtMsByMember = new Map<number, number>()
  readonly membershipChangeMessages: string[] = []
  readonly removedMemberIds: number[]
  isUp = true

  private constructor(
    group: TestCluster,
    identity: Identity,
    disk: MemoryDisk,
    log: LogStore,
    machine: NodeStateMachines,
  ) {
    this.cluster = group
    this.identity = identity
    this.disk = disk
    this.log = log
    this.membersMachine = machine.membersMachine
    this.counterStateMachine = machine.counterStateMachine
    this.removedMemberIds = machine.removedMemberIds
    const id = identity.memberId
    const now = (): number => group.nowMs
    this.snapshotTransfers = new SnapshotTransfers({
      log,
      now,
      transport: {
        openStream: (to, head, totalBytes) => group.openSnapshotStream(id, to, head, totalBytes),
      },
      yieldToEventLoop: () => Promise.resolve(),
      partBytes: 64,
      reportResultToRaft: (to, ok) => this.replica.reportSnapshotResult(to, ok),
      retainLogEntriesAfter: (index) => this.replica.snapshots.pinAgainstCompaction(index),
      retakeSnapshot: () => {},
      term: () => this.replica.status.term,
      commitIndex: () => this.replica.status.commit,
      installSnapshot: (message, record) =>
        record === null
          ? void this.replica.step(message, now())
          : void this.replica.stepSnapshot(message, record, now()),
    })
    const numbers = this.entrySource
    const entrySource = {
      nextDueMs: (ms: number) => numbers.nextDueMs(ms),
      nextEntry: () => numbers.nextEntry(),
      onProposed: (ok: boolean) => numbers.onProposed(ok),
      onBecameLeader: () => {},
      onLostLeadership: () => this.snapshotTransfers.cancelTransfersExceptTo(null),
    }
    this.replica = new Replica(
      {
        core: group.core,
        memberId: id,
        onConfigurationChange: (...args: Parameters<MembersMachine['onConfigurationChange']>) => {
          this.membersMachine.onConfigurationChange(...args)
          this.snapshotTransfers.cancelTransfersExceptTo(new Set(memberIdsOf(args[0])))
        },
        log,
        machine: this.membersMachine,
        entrySource,

        tickMs: TICK_MS,
        electionTicks: 10,
        heartbeatTicks: 1,
        snapshotLogBytes: group.snapshotLogBytes,
        transport: { send: (to, message) => this.send(to, message) },
      },
      group.nowMs,
    )
    this.controller = new MembershipController({
      identity,
      clusterView: () => this.clusterView(),
      clusterVersion: () => 1,
      proposeConfChange: (change) => this.replica.proposeConfChange(change),
      transferLeadership: (to) => this.transferLeadership(to),
      onMembershipChanged: (message) => void this.membershipChangeMessages.push(message),
    })
  }

  static async start(group: TestCluster, identity: Identity, disk: MemoryDisk): Promise<TestNode> {
    const log = await openLog(disk)
    await initLogForIdentity(log, identity)
    const counterStateMachine = new CounterMachine()
    const removedMemberIds: number[] = []
    const membersMachine = new MembersMachine(
      counterStateMachine,
      initialDirectory(identity),
      (id) => void removedMemberIds.push(id),
    )
    await restoreSnapshot(log, membersMachine)
    return new TestNode(group, identity, disk, log, { membersMachine, counterStateMachine, removedMemberIds })
  }

  get id(): number {
    return this.identity.memberId
  }

  clusterView(): ClusterView {
    const { replica, cluster } = this
    return {
      selfId: this.id,
      isLeader: replica.isLeader,
      leaderId: replica.status.leader,
      confState: replica.confState,
      directory: this.membersMachine.directory,
      lastIndex: replica.status.lastIndex,
      progress: replica.isLeader ? replica.progress() : [],
      msSinceContact: new Map([...this.lastContactAtMsByMember].map(([id, ms]) => [id, cluster.nowMs - ms])),
      deadAfterSilenceMs: 1000,
      maxVoters: cluster.maxVoters,
      autoPromoteLearners: cluster.autoPromoteLearners,
      desiredNumbers: new Map(),
    }
  }

  private send(to: number, message: Uint8Array): void {
    if (messageInfo(message)?.type === MSG_SNAP) this.snapshotTransfers.queueSnapshotTransfer(to, message)
    else this.cluster.messagesInFlight.push({ from: this.id, to, message: Uint8Array.from(message) })
  }

  private async transferLeadership(to: number): Promise<string> {
    this.replica.transferLeadership(to)
    for (let i = 0; i < 50 && this.replica.status.leader !== to; i++)
      await new Promise((resolve) => setImmediate(resolve))
    return this.replica.status.leader === to ? '' : 'the leadership transfer timed out'
  }

  /**
   * Runs the replica until it is idle, then advances the snapshot transfers once. Returns true if the replica
   * did any work.
   */
  async runAndReportIfBusy(): Promise<boolean> {
    let didWork = false
    for (
      let what = this.replica.runOnce(this.cluster.nowMs);
      what !== ITERATION_IDLE;
      what = this.replica.runOnce(this.cluster.nowMs)
    ) {
      didWork = true
      if (what !== ITERATION_AWAITS_WRITE) continue
      await this.replica.pendingLogWrite
      this.replica.finishAfterLogWrite(this.cluster.nowMs)
    }
    this.snapshotTransfers.startAndExpireTransfers(this.cluster.nowMs)
    return didWork
  }
}

export class TestCluster {
  readonly core: Awaited<ReturnType<typeof sharedTestCore>>
  readonly nodesById = new Map<number, TestNode>()
  messagesInFlight: { from: number; to: number; message: Uint8Array }[] = []
  nowMs = 0
  maxVoters = 5
  snapshotLogBytes = 1024 * 1024
  /** If true, members are promoted and demoted automatically to keep the number of voters odd. */
  autoPromoteLearners = true
  /** For each upcoming snapshot stream, the number of parts after which the test breaks it. */
  partsBeforeStreamBreaks: number[] = []

  private constructor(core: TestCluster['core']) {
    this.core = core
  }

  static async create(): Promise<TestCluster> {
    return new TestCluster(await sharedTestCore())
  }

  async start(identity: Identity, disk = memoryDisk(identity.name)): Promise<TestNode> {
    const node = await TestNode.start(this, identity, disk)
    this.nodesById.set(identity.memberId, node)
    return node
  }

  kill(id: number): void {
    this.nodesById.get(id)!.isUp = false
  }

  async restart(id: number): Promise<TestNode> {
    const old = this.nodesById.get(id)!
    old.isUp = false
    return this.start(old.identity, old.disk.crashAndReboot())
  }

  get liveNodes(): TestNode[] {
    return [...this.nodesById.values()].filter((n) => n.isUp)
  }

  get leader(): TestNode | undefined {
    return this.liveNodes
      .filter((n) => n.replica.isLeader)
      .sort((a, b) => b.replica.status.term - a.replica.status.term)[0]
  }

  /**
   * Makes nodes campaign in turn until one is elected, because their election timeouts are identical here.
   */
  async electLeader(): Promise<void> {
    for (let i = 0; i < 20 && this.leader === undefined; i++) {
      const { liveNodes } = this
      liveNodes[i % liveNodes.length]!.replica.campaign()
      await this.runUntil(() => this.leader !== undefined, 15)
    }
    if (this.leader === undefined) throw new Error('no leader was elected')
  }

  /** Ticks until the condition is true. Returns false if it is still false after `ticks`. */
  async runUntil(what: () => boolean, ticks = 400): Promise<boolean> {
    for (let i = 0; i < ticks; i++) {
      if (what()) return true
      this.nowMs += TICK_MS
      for (let busy = true; busy; ) {
        busy = false
        for (const n of this.liveNodes) busy = (await n.runAndReportIfBusy()) || busy
        for (const { from, to, message } of this.messagesInFlight.splice(0)) {
          const node = this.nodesById.get(to)
          if (node?.isUp !== true || this.nodesById.get(from)?.isUp !== true) continue
          node.lastContactAtMsByMember.set(from, this.nowMs)
          node.replica.step(message, this.nowMs)
          busy = true
        }
        await new Promise((resolve) => setImmediate(resolve))
      }
      for (const n of this.liveNodes) void n.controller.reconcileIfDue(this.nowMs)
    }
    return what()
  }

  openSnapshotStream(
    from: number,
    to: number,
    streamMetadata: Uint8Array,
    totalBytes: number,
  ): OutgoingStream {
    const node = this.nodesById.get(to)
    const breaksAt = this.partsBeforeStreamBreaks.shift() ?? Number.POSITIVE_INFINITY
    let parts = 0
    const connectionDown = (): StreamFailed => new StreamFailed('the bulk connection is down')
    const isConnected = (): boolean =>
      node?.isUp === true && this.nodesById.get(to) === node && this.nodesById.get(from)?.isUp === true
    const sink = isConnected()
      ? node!.snapshotTransfers.acceptSnapshotStream({ from, streamMetadata, totalBytes })
      : null
    const usable = sink !== null && !('message' in sink) ? sink : null
    const firstNeededChunk =
      usable !== null
        ? Promise.resolve(usable.firstNeededChunk)
        : Promise.reject(
            sink !== null && 'message' in sink ? new StreamFailed(sink.message, true) : connectionDown(),
          )
    firstNeededChunk.catch(() => {})
    return {
      firstNeededChunk,
      async write(part) {
        if (!isConnected() || ++parts > breaksAt) {
          usable?.onStreamBroken('the connection broke')
          throw connectionDown()
        }
        await usable!.write(Uint8Array.from(part))
      },
      async end() {
        if (!isConnected()) throw connectionDown()
        await usable!.end()
      },
      abort: () => usable?.onStreamBroken('aborted'),
    }
  }
}

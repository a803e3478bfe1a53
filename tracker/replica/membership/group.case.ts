// Single-threaded test cluster for membership changes, with the real core, in-memory logs, real snapshot
// transfer and virtual time. It has no leases, batches or message loss; see cluster.case.ts and tracker/sim/
// for those.

import { MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { Counter, NumberEntrySource, testCore } from '../counter.case.ts'
import { memberIdsOf } from '../directory/directory.ts'
import { MembersMachine } from '../directory/members-machine.ts'
import { OPTIONS } from '../log/log.case.ts'
import type { LogStore } from '../log/log.ts'
import { type MemoryDisk, memoryDisk } from '../log/memory.ts'
import { openLog } from '../log/store.ts'
import { IDLE, Replica, WRITING } from '../ready-loop/replica.ts'
import { restoreSnapshot } from '../ready-loop/snapshots.ts'
import { SnapshotTransfers } from '../snapshot/streams.ts'
import type { StreamOut } from '../transport/frames/types.ts'
import { StreamFailed } from '../transport/frames/types.ts'
import type { Identity } from './bootstrap/decide.ts'
import { initialDirectory, initLogForIdentity } from './bootstrap/flow.ts'
import { MembershipController } from './controller.ts'
import type { ClusterView } from './view.ts'

const TICK_MS = 100

export const identityOf = (id: number, name: string, members: Identity['initialMembers']): Identity => ({
  version: 1,
  clusterId: 'c',
  memberId: id,
  name,
  initialMembers: members,
  birth: {},
})

type Machines = { machine: MembersMachine; counter: Counter; removedIds: number[] }

export class Node {
  readonly group: Group
  readonly identity: Identity
  readonly disk: MemoryDisk
  readonly log: LogStore
  readonly counter: Counter
  readonly numbers = new NumberEntrySource()
  readonly machine: MembersMachine
  readonly replica: Replica
  readonly transfers: SnapshotTransfers
  readonly controller: MembershipController
  readonly lastContactMs = new Map<number, number>()
  readonly statusMessages: string[] = []
  readonly removedIds: number[]
  isUp = true

  private constructor(group: Group, identity: Identity, disk: MemoryDisk, log: LogStore, machine: Machines) {
    this.group = group
    this.identity = identity
    this.disk = disk
    this.log = log
    this.machine = machine.machine
    this.counter = machine.counter
    this.removedIds = machine.removedIds
    const id = identity.memberId
    const now = (): number => group.nowMs
    this.transfers = new SnapshotTransfers({
      group: 0,
      log,
      now,
      transport: {
        openStream: (_g, to, head, totalBytes) => group.openSnapshotStream(id, to, head, totalBytes),
      },
      yieldToEventLoop: () => Promise.resolve(),
      partBytes: 64,
      report: (to, ok) => this.replica.reportSnapshot(to, ok),
      pin: (index) => this.replica.snapshots.pin(index),
      retakeSnapshot: () => {},
      term: () => this.replica.status.term,
      commit: () => this.replica.status.commit,
      install: (message, record) =>
        record === null
          ? void this.replica.step(message, now())
          : void this.replica.stepSnapshot(message, record, now()),
    })
    const numbers = this.numbers
    const source = {
      nextDueMs: (ms: number) => numbers.nextDueMs(ms),
      next: () => numbers.next(),
      onProposed: (ok: boolean) => numbers.onProposed(ok),
      onBecameLeader: () => {},
      onLostLeadership: () => this.transfers.retainOnly(null),
      onConfigurationChange: (...args: Parameters<MembersMachine['onConfigurationChange']>) => {
        this.machine.onConfigurationChange(...args)
        this.transfers.retainOnly(new Set(memberIdsOf(args[0])))
      },
    }
    this.replica = new Replica(
      {
        core: group.core,
        group: 0,
        id,
        log,
        machine: this.machine,
        source,
        allowUnsyncedWrites: false,

        tickMs: TICK_MS,
        electionTicks: 10,
        heartbeatTicks: 1,
        snapshotLogBytes: group.snapshotLogBytes,
        transport: { send: (_g, to, message) => this.send(to, message) },
      },
      group.nowMs,
    )
    this.controller = new MembershipController({
      identity,
      view: () => this.view(),
      clusterVersion: () => 1,
      propose: (change) => this.replica.proposeConfChange(change),
      transfer: (to) => this.transfer(to),
      onChanged: (message) => void this.statusMessages.push(message),
    })
  }

  static async start(group: Group, identity: Identity, disk: MemoryDisk): Promise<Node> {
    const log = await openLog(disk, OPTIONS)
    await initLogForIdentity(log, identity)
    const counter = new Counter()
    const removedIds: number[] = []
    const machine = new MembersMachine(counter, initialDirectory(identity), (id) => void removedIds.push(id))
    await restoreSnapshot(log, machine)
    return new Node(group, identity, disk, log, { machine, counter, removedIds })
  }

  get id(): number {
    return this.identity.memberId
  }

  view(): ClusterView {
    const { replica, group } = this
    return {
      self: this.id,
      isLeader: replica.isLeader,
      leader: replica.status.leader,
      confState: replica.confState,
      directory: this.machine.directory,
      lastIndex: replica.status.lastIndex,
      progress: replica.isLeader ? replica.progress() : [],
      msSinceContact: new Map([...this.lastContactMs].map(([id, ms]) => [id, group.nowMs - ms])),
      deadAfterMs: 1000,
      maxVoters: group.maxVoters,
      autoPromote: group.autoPromote,
    }
  }

  private send(to: number, message: Uint8Array): void {
    if (messageInfo(message)?.type === MSG_SNAP) this.transfers.offer(to, message)
    else this.group.inFlight.push({ from: this.id, to, message: Uint8Array.from(message) })
  }

  private async transfer(to: number): Promise<string> {
    this.replica.transferLeadership(to)
    for (let i = 0; i < 50 && this.replica.status.leader !== to; i++)
      await new Promise((resolve) => setImmediate(resolve))
    return this.replica.status.leader === to ? '' : 'the leadership transfer timed out'
  }

  /** Runs the replica until it is idle, then the transfers once. Returns true if the replica did any work. */
  async runPendingWork(): Promise<boolean> {
    let didWork = false
    for (
      let what = this.replica.runOnce(this.group.nowMs);
      what !== IDLE;
      what = this.replica.runOnce(this.group.nowMs)
    ) {
      didWork = true
      if (what !== WRITING) continue
      await this.replica.writing
      this.replica.finish(this.group.nowMs)
    }
    this.transfers.runOnce(this.group.nowMs)
    return didWork
  }
}

export class Group {
  readonly core: Awaited<ReturnType<typeof testCore>>
  readonly nodes = new Map<number, Node>()
  inFlight: { from: number; to: number; message: Uint8Array }[] = []
  nowMs = 0
  maxVoters = 5
  snapshotLogBytes = 1024 * 1024
  /** As in View: promote and demote members automatically to keep the number of voters odd. */
  autoPromote = true
  /** For each of the next streams, the number of parts after which it breaks. */
  streamBreaks: number[] = []

  private constructor(core: Group['core']) {
    this.core = core
  }

  static async create(): Promise<Group> {
    return new Group(await testCore())
  }

  async start(identity: Identity, disk = memoryDisk(identity.name)): Promise<Node> {
    const node = await Node.start(this, identity, disk)
    this.nodes.set(identity.memberId, node)
    return node
  }

  kill(id: number): void {
    this.nodes.get(id)!.isUp = false
  }

  async restart(id: number): Promise<Node> {
    const old = this.nodes.get(id)!
    old.isUp = false
    return this.start(old.identity, old.disk.crash())
  }

  get liveNodes(): Node[] {
    return [...this.nodes.values()].filter((n) => n.isUp)
  }

  get leader(): Node | undefined {
    return this.liveNodes
      .filter((n) => n.replica.isLeader)
      .sort((a, b) => b.replica.status.term - a.replica.status.term)[0]
  }

  /**
   * Makes nodes campaign in turn until one is elected, because their election timeouts are identical here.
   */
  async elect(): Promise<void> {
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
        for (const n of this.liveNodes) busy = (await n.runPendingWork()) || busy
        for (const { from, to, message } of this.inFlight.splice(0)) {
          const node = this.nodes.get(to)
          if (node?.isUp !== true || this.nodes.get(from)?.isUp !== true) continue
          node.lastContactMs.set(from, this.nowMs)
          node.replica.step(message, this.nowMs)
          busy = true
        }
        await new Promise((resolve) => setImmediate(resolve))
      }
      for (const n of this.liveNodes) void n.controller.runOnce(this.nowMs)
    }
    return what()
  }

  openSnapshotStream(from: number, to: number, head: Uint8Array, totalBytes: number): StreamOut {
    const node = this.nodes.get(to)
    const breaksAt = this.streamBreaks.shift() ?? Number.POSITIVE_INFINITY
    let parts = 0
    const connectionDown = (): StreamFailed => new StreamFailed('the bulk connection is down')
    const isConnected = (): boolean =>
      node?.isUp === true && this.nodes.get(to) === node && this.nodes.get(from)?.isUp === true
    const sink = isConnected() ? node!.transfers.stream({ group: 0, from, head, totalBytes }) : null
    const usable = sink !== null && !('message' in sink) ? sink : null
    const first =
      usable !== null
        ? Promise.resolve(usable.first)
        : Promise.reject(
            sink !== null && 'message' in sink ? new StreamFailed(sink.message, true) : connectionDown(),
          )
    first.catch(() => {})
    return {
      first,
      async write(part) {
        if (!isConnected() || ++parts > breaksAt) {
          usable?.broken('the connection broke')
          throw connectionDown()
        }
        await usable!.write(Uint8Array.from(part))
      },
      async end() {
        if (!isConnected()) throw connectionDown()
        await usable!.end()
      },
      abort: () => usable?.broken('aborted'),
    }
  }
}

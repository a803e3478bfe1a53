// A simulated cluster in one thread and in virtual time: members with virtual disks, a seeded network, and
// clients. It provides the operations; runner/faults.ts injects the failures and workload.ts generates the
// requests.

import { MemberClock, VirtualClock } from '@skep/testing/sim/clock.ts'
import { type Crash, type DiskFault, VirtualDisk } from '@skep/testing/sim/disk.ts'
import { Network, RELIABLE_CONDITIONS } from '@skep/testing/sim/network.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { IncarnationRejected } from '../replica/directory/incarnations.ts'
import { leaseMs } from '../replica/leadership/lease.ts'
import { KEEPALIVE_TICKS } from '../replica/member-wiring.ts'
import { BootstrapError } from '../replica/membership/bootstrap/flow.ts'
import type { MembershipRequest } from '../replica/membership/requests.ts'
import { BULK } from '../replica/transport/frames/types.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import { allocate } from '../swarm/table/layout.ts'
import { Store } from '../swarm/table/store.ts'
import { producerBuffers } from '../threads/producer.ts'
import { Control, controlBuffer } from '../threads/state.ts'
import { bootstrapRecordAt, drawBootstrapRecord, LIMITS } from './bootstrap.ts'
import { canaryDisk } from './canaries.ts'
import { Checkers } from './checkers.ts'
import { Connections } from './connections.ts'
import { simulatedLogDisk } from './env/disk.ts'
import { DISK_FAULTS, Trace } from './env/trace.ts'
import { type Datagram, type Endpoint, FrontEnd } from './front-end.ts'
import { addressOfMember, type Frame, KEEPALIVE_MS, MAX_MISSED_KEEPALIVES, type Member } from './host.ts'
import type { ClusterOptions, SimulatedNode } from './node.ts'
import { SimulatedPasskey } from './passkeys.ts'
import { Restores } from './restores.ts'
import { drawUpgradeTimeMs, maxClusterVersionAt } from './upgrade.ts'
import { Client, clientOfTransaction, type SimulatedClient, type WorkloadWorld } from './workload.ts'

const MAX_PENDING_COMMITS = 64
const MAX_QUEUED_REFRESHES = 256
/** Maximum number of nodes ever created. It is below the first client number. */
const MAX_NODES = 16
/** Offset of the clients' network numbers, which follow those of the members. */
const FIRST_CLIENT_NUMBER = 1000
const INTERNET_CONDITIONS = { delayMs: 1, jitterMs: 4, loss: 0.01, repeat: 0.01, reorder: 0.2 }
/** Delay before a process that has exited or stopped is restarted. */
const RESTART_DELAY_MS = 1000

export class Cluster {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly trace: Trace
  readonly checkers: Checkers
  readonly connections: Connections
  readonly clients: readonly Client[]
  /** Flood clients by number. Their numbers follow those of the regular clients. */
  readonly floodClients = new Map<number, SimulatedClient>()
  readonly infoHashes: readonly Uint8Array[]
  readonly world: WorkloadWorld
  readonly nodes: SimulatedNode[] = []
  readonly restores = new Restores()
  readonly passkeys = new SimulatedPasskey()
  /** True if asynchronous work is pending, which must run before time advances. */
  hasPendingWork = false
  /** If true, nodes that are due for a version upgrade wait before they restart. */
  postponeUpgrades = false
  private readonly options: ClusterOptions
  private readonly bootstrap: BootstrapRecord
  private readonly initialMembers: readonly { readonly name: string; readonly address: string }[]
  private readonly internet: Network<() => void>
  private readonly memberSeeds: Random

  constructor(options: ClusterOptions) {
    this.options = options
    this.random = new Random(options.seed)
    const { random, clock } = this
    this.trace = new Trace(() => clock.now(), options.print)
    const numbers = Array.from({ length: options.members }, (_, i) => i + 1)
    this.initialMembers = numbers.map((n) => ({ name: nameOf(n), address: addressOfMember(n) }))
    this.infoHashes = Array.from({ length: options.swarms }, () => random.bytes(20))
    this.bootstrap = drawBootstrapRecord(random, options.expires)
    this.checkers = new Checkers({
      swarms: this.infoHashes.map((hash) => [...new Int32Array(hash.buffer)]),
      expires: options.expires,
      peerLifetimeMs: 2 * this.bootstrap.settings.intervalMaxSeconds * 1000,
      // A follower may be stale for one lease duration, as measured by the slowest simulated clock.
      maxStalenessMs:
        leaseMs(KEEPALIVE_TICKS * MAX_MISSED_KEEPALIVES, KEEPALIVE_MS / KEEPALIVE_TICKS) *
        (1 + 1.1 * options.drift),
      now: () => clock.now(),
      trace: this.trace,
    })
    this.connections = this.createConnections(random.fork())
    this.internet = new Network(clock, random.fork(), { deliver: (_from, _to, arrive) => arrive() })
    this.internet.conditions = INTERNET_CONDITIONS
    this.memberSeeds = random.fork()
    for (const number of numbers) this.addNode(nameOf(number), false)
    this.world = this.makeWorld()
    const floodClient = { ...options, infoHashes: this.infoHashes }
    this.clients = Array.from(
      { length: options.clients },
      (_, i) => new Client(this.world, floodClient, i + 1),
    )
  }

  private createConnections(random: Random): Connections {
    return new Connections({
      clock: this.clock,
      random,
      trace: this.trace,
      end: (number) => this.node(number),
      deliver: (from, to, frame, member) => this.deliverMemberMessage(from, to, frame, member),
      signalPendingWork: () => {
        this.hasPendingWork = true
      },
    })
  }

  /** Adds a node, optionally with a copy of the disk `copy`. Returns null if the node limit is reached. */
  addNode(name: string, joins: boolean, copy: VirtualDisk | null = null): SimulatedNode | null {
    if (this.nodes.length >= MAX_NODES) return null
    const number = this.nodes.length + 1
    const clock = this.createClock()
    const time = this.diskTime(() => node)
    const disk = copy?.copy(time) ?? new VirtualDisk(time, this.random.fork(), this.options.diskSpeed)
    const node: SimulatedNode = {
      number,
      name,
      joins,
      clock,
      disk,
      member: null,
      frontEnd: null,
      startCount: 0,
      // A node with a copied disk runs the newest version, because that version may have written the disk.
      upgradedMs: copy === null ? drawUpgradeTimeMs(this.random, this.options.upgrades, joins) : 0,
      lost: false,
      stopping: false,
      copied: false,
      copyOf: 0,
      waiting: [],
    }
    this.nodes.push(node)
    if (node.upgradedMs > 0) this.clock.after(node.upgradedMs, () => this.upgrade(number))
    return node
  }

  private upgrade(number: number): void {
    if (this.postponeUpgrades) this.clock.after(RESTART_DELAY_MS, () => this.upgrade(number))
    else this.stopGracefully(number)
  }

  /** Starts a new replica that joins the cluster. With a lost member's name, it replaces that member. */
  join(name: string): void {
    const node = this.addNode(name, true)
    if (node === null) return
    this.trace.note(node.number, 'joins', 1)
    this.start(node.number)
  }

  /** Creates a node's clock with a random origin and drift. */
  private createClock(): MemberClock {
    const { random, options } = this
    return new MemberClock(
      this.clock,
      random.below(2 ** 20),
      1 + options.drift * (2 * random.nextFraction() - 1),
    )
  }

  /**
   * Returns the clock for a node's disk. The disk keeps working while the process is paused, but completions
   * are delivered only when it resumes.
   */
  private diskTime(node: () => SimulatedNode) {
    return {
      now: () => this.clock.now(),
      cancel: () => {},
      after: (ms: number, run: () => void) =>
        this.clock.after(ms, () => {
          const { clock, waiting } = node()
          if (clock.isPaused) waiting.push(run)
          else {
            this.hasPendingWork = true
            run()
          }
        }),
    }
  }

  private makeWorld(): WorkloadWorld {
    return {
      clock: this.clock,
      checkers: this.checkers,
      passkeys: this.passkeys,
      random: this.random.fork(),
      // Clients may also reach a node that runs from a copy of a member's disk, alongside that member.
      members: () => [...this.memberNodeNumbers(), ...this.nodes.filter(isRunningCopy).map((s) => s.number)],
      send: (client: number, member: number, from: Endpoint, bytes: Uint8Array) =>
        this.internet.send(FIRST_CLIENT_NUMBER + client, member, () =>
          this.sendClientRequest(client, member, { from, bytes }),
        ),
    }
  }

  /** Starts all members and clients. */
  begin(): void {
    for (const { number } of this.nodes) this.start(number)
    for (const client of this.clients) client.begin()
  }

  /** Runs one event and the asynchronous work that it triggers. Returns false if no events remain. */
  async step(): Promise<boolean> {
    const more = this.clock.runNextEvent()
    if (this.hasPendingWork) {
      this.hasPendingWork = false
      await new Promise((resolve) => setImmediate(resolve))
    }
    return more
  }

  private deliverMemberMessage(from: number, to: number, frame: Frame, member: Member): void {
    const node = this.node(to)
    this.runWhenResumed(node, () => {
      if (node.member !== member) return
      this.trace.note(to, 'receive', from, ...frame.label)
      member.receive(from, frame)
      this.hasPendingWork = true
    })
  }

  private sendClientRequest(client: number, to: number, datagram: Datagram): void {
    const node = this.node(to)
    const { frontEnd } = node
    if (frontEnd === null) return
    const view = new DataView(datagram.bytes.buffer, datagram.bytes.byteOffset)
    this.trace.note(to, 'request', client, view.getUint32(8), view.getUint32(12))
    this.runWhenResumed(node, () => frontEnd.receive(datagram))
  }

  private onResponse(node: SimulatedNode, to: Endpoint, bytes: Uint8Array): void {
    const { member, number } = node
    if (member === null) return
    // A node with a copied disk may respond to connects, but never to announces (action 1) or scrapes (2).
    const view = new DataView(bytes.buffer, bytes.byteOffset)
    const [action, transaction] = [view.getUint32(0), view.getUint32(4)]
    if (node.copied && [1, 2].includes(action))
      this.checkers.fail(`m${number} runs from a copied disk and served a request`)
    const client = clientOfTransaction(transaction)
    this.trace.note(number, 'answer', client, action, transaction, member.applied)
    this.checkers.checkResponse(number, member.isLeader ? member.term : 0, bytes)
    const recipient = this.clients[client - 1] ?? this.floodClients.get(client)!
    this.internet.send(number, FIRST_CLIENT_NUMBER + client, () => recipient.receive(number, to, bytes))
  }

  private runWhenResumed(node: SimulatedNode, run: () => void): void {
    if (node.clock.isPaused) node.waiting.push(run)
    else run()
  }

  node(number: number): SimulatedNode {
    return this.nodes[number - 1]!
  }

  /** Returns the nodes whose process is running or paused. */
  runningNodeNumbers(): number[] {
    return this.nodes.filter((s) => s.member !== null).map((s) => s.number)
  }

  /** Returns the current members according to the leader, excluding those that are permanently lost. */
  memberNodeNumbers(): number[] {
    const leader = this.leader()
    const all = leader === 0 ? this.nodesWithDisk() : this.node(leader).member!.others
    const misplaced = all.find((n) => this.node(n).copyOf !== 0)
    if (misplaced !== undefined)
      this.checkers.fail(`the cluster recorded m${this.node(misplaced).copyOf} at the address of a copy`)
    return all.filter((n) => !this.node(n).lost)
  }

  /** Returns the addresses of all members except one, as DNS would. */
  private addresses(except: number): string[] {
    return this.memberNodeNumbers()
      .filter((n) => n !== except)
      .map(addressOfMember)
  }

  /** Returns the number of requests on all nodes that are waiting for a commit. */
  pendingCommits(): number {
    return this.nodes.reduce((sum, s) => sum + (s.frontEnd?.pendingCommits ?? 0), 0)
  }

  /** Returns the nodes that still have their disk, members or not, excluding copies. */
  nodesWithDisk(): number[] {
    return this.nodes.filter((s) => !s.lost && s.copyOf === 0).map((s) => s.number)
  }

  /** Returns the node that leads in the highest term, or 0 if there is none. */
  leader(): number {
    let best: SimulatedNode | null = null
    for (const s of this.nodes)
      if (s.member?.isLeader && (best === null || s.member.term > best.member!.term)) best = s
    return best?.number ?? 0
  }

  start(number: number): void {
    const node = this.node(number)
    if (node.member !== null || node.lost) return
    const { trace, options } = this
    const startCount = ++node.startCount
    trace.note(number, 'start', startCount)
    const store = new Store(allocate(LIMITS, true))
    const control = new Control(controlBuffer())
    control.setIntervalSeconds(this.bootstrap.settings.intervalSeconds)
    const producer = producerBuffers(MAX_PENDING_COMMITS, MAX_QUEUED_REFRESHES)
    const { clock } = node
    const mine = (): boolean => node.startCount === startCount && node.member !== null
    const frontEnd = new FrontEnd({
      clock,
      store,
      control,
      producer,
      canary: options.canary,
      changesPerSecond: options.changesPerSecond,
      seed: this.memberSeeds.nextUint32() | 0,
      responded: (to, bytes) => this.onResponse(node, to, bytes),
      onSubmitted: (...of) => this.checkers.recordSubmitted(number, ...of),
      published: () => node.member?.wake(),
    })
    const disk = simulatedLogDisk(node.disk, `m${number}`)
    node.frontEnd = frontEnd
    this.hasPendingWork = true
    node.member = options.start({
      number,
      startCount,
      name: node.name,
      address: addressOfMember(this.connections.addressOwner(number)),
      initialMembers: node.joins ? [] : this.initialMembers,
      join: node.joins ? this.addresses(number) : null,
      maxVoters: options.maxVoters,
      maxClusterVersion: maxClusterVersionAt(node.upgradedMs, this.clock.now()),
      createBootstrapRecord: (clusterId, clusterVersion) =>
        bootstrapRecordAt(this.bootstrap, clusterId, clusterVersion),
      onIdentified: (id) => mine() && !node.copied && this.checkers.onIdentified(number, id),
      core: options.core,
      clock,
      disk: canaryDisk(options.canary, disk),
      store,
      control,
      producers: frontEnd.producers,
      snapshotLogBytes: options.snapshotLogBytes,
      preferHighest: options.preferHighest,
      restores: this.restores,
      passkeys: this.passkeys,
      random: this.memberSeeds.fork(),
      breakConnection: (from, channel) => mine() && this.connections.network.break(from, number, channel),
      isDown: (to, channel) => this.connections.isDown(number, to, channel),
      observer: node.copied
        ? this.checkers.copyObserver(number)
        : this.checkers.createObserver(number, startCount, store),
      canary: options.canary,
      note: (kind, ...numbers) => trace.note(number, kind, ...numbers),
      send: (to, frame) => mine() && this.connections.send(number, to, frame),
      wakeFrontEnd: () => frontEnd.wake(),
      signalPendingWork: () => {
        this.hasPendingWork = true
      },
      ended: (error, bug) => mine() && this.onMemberExited(node, error, bug),
      stopped: () => {
        if (!mine()) return
        trace.note(number, 'stopped')
        this.tearDown(node, 'process')
        this.clock.after(RESTART_DELAY_MS, () => this.start(number))
      },
    })
  }

  private onMemberExited(node: SimulatedNode, error: unknown, bug: boolean): void {
    const gone =
      error instanceof BootstrapError ? /^member (\d+) .* was removed by/.exec(error.message) : null
    if (gone !== null && this.checkers.wasRemoved(Number(gone[1]))) {
      this.trace.note(node.number, 'removed')
      this.tearDown(node, 'process')
      node.lost = true
      return
    }
    if (error instanceof IncarnationRejected && (node.copied || this.options.canary !== null)) {
      this.trace.note(node.number, 'refused')
      this.tearDown(node, 'process')
      node.lost = true
      return
    }
    if (bug) {
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
      this.checkers.fail(`m${node.number} exited: ${text}`)
      return
    }
    this.trace.note(node.number, 'exit')
    this.tearDown(node, 'process')
    this.clock.after(RESTART_DELAY_MS, () => this.start(node.number))
  }

  /** Stops a node gracefully, as for an upgrade. It is restarted shortly after it has stopped. */
  stopGracefully(number: number): void {
    const { member } = this.node(number)
    if (member === null) return
    this.trace.note(number, 'stopping')
    this.node(number).stopping = true
    member.stopGracefully()
    this.hasPendingWork = true
  }

  /** Crashes a node's process, or its whole machine with `power`. */
  crash(number: number, how: Crash): void {
    const node = this.node(number)
    if (node.member === null) return
    this.trace.note(number, 'crash', how === 'power' ? 1 : 0)
    this.tearDown(node, how)
  }

  /** Tears down a node's process and simulates the crash on its disk. */
  tearDown(node: SimulatedNode, how: Crash): void {
    node.member?.stop()
    node.member = null
    node.stopping = false
    node.frontEnd = null
    node.waiting = []
    for (const other of this.nodes) {
      other.member?.broken(node.number, BULK)
      if (how === 'process') other.member?.onProcessExit(node.number)
    }
    this.connections.returnAddresses(node.number)
    node.disk = node.disk.crash(how)
    this.hasPendingWork = true
    node.clock.clear()
    // After a reboot, the monotonic clock has a new origin.
    if (how === 'power') node.clock = this.createClock()
    else if (node.clock.isPaused) node.clock.resume()
  }

  /** Destroys a node's disk, so that the member never returns under its ID. */
  loseDisk(number: number): void {
    const node = this.node(number)
    this.trace.note(number, 'lostDisk')
    this.tearDown(node, 'power')
    node.lost = true
  }

  /** Sends a membership or leadership request to the leader. */
  requestMembershipChange(request: MembershipRequest): void {
    const leader = this.leader()
    if (leader === 0) return
    this.node(leader).member!.change(request)
    this.hasPendingWork = true
  }

  pause(number: number): void {
    const { clock, member } = this.node(number)
    if (member === null || clock.isPaused) return
    this.trace.note(number, 'pause')
    clock.stop()
  }

  resume(number: number): void {
    const node = this.node(number)
    if (!node.clock.isPaused) return
    this.trace.note(number, 'resume')
    node.clock.resume()
    this.hasPendingWork = true
    for (const run of node.waiting.splice(0)) run()
  }

  setDiskFault(number: number, fault: DiskFault): void {
    const { disk } = this.node(number)
    if (disk.fault === fault) return
    disk.fault = fault
    this.trace.note(number, 'diskFault', DISK_FAULTS.indexOf(fault))
  }

  setDiskSpeed(number: number, factor: number): void {
    const { syncMs, syncJitterMs } = this.options.diskSpeed
    this.node(number).disk.pace = { syncMs: syncMs * factor, syncJitterMs: syncJitterMs * factor }
    this.trace.note(number, 'diskPace', syncMs * factor)
  }

  jumpClock(number: number, ms: number): void {
    this.node(number).clock.jump(ms)
    this.trace.note(number, 'jumpClock', ms)
  }

  cutLink(from: number, to: number): void {
    this.connections.network.cut(from, to)
    this.trace.note(from, 'cut', to)
  }

  restoreLink(from: number, to: number): void {
    this.connections.network.healLink(from, to)
    this.trace.note(from, 'restoreLink', to)
  }

  stallLink(from: number, to: number, ms: number): void {
    this.connections.network.stallLink(from, to, ms)
    this.trace.note(from, 'stallLink', to, ms)
  }

  /**
   * Clears all faults, stops the nodes that duplicate another node's disk, and restarts the other stopped
   * nodes.
   */
  heal(): void {
    this.trace.note(0, 'heal')
    this.connections.network.heal()
    this.connections.network.conditions = RELIABLE_CONDITIONS
    for (const node of this.nodes) {
      if (node.copyOf !== 0) this.crash(node.number, 'process')
      node.lost ||= node.copyOf !== 0
      if (node.lost) continue
      this.setDiskFault(node.number, 'none')
      this.setDiskSpeed(node.number, 1)
      this.resume(node.number)
      this.start(node.number)
    }
  }

  /** Stops all members, to free their Raft groups in the Raft core that all simulation runs share. */
  end(): void {
    for (const node of this.nodes) node.member?.stop()
  }
}

const isRunningCopy = (s: SimulatedNode): boolean => s.copyOf !== 0 && !s.lost
const nameOf = (number: number): string => `r${number}`

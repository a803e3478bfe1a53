// A simulated cluster in one thread and in virtual time: members with virtual disks, a seeded network, and
// clients. It provides the operations; runner/faults.ts injects the failures and workload.ts generates the
// requests.

import type { Core } from '@skep/raft'
import { MemberClock, VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { IncarnationRejected } from '../consensus/directory/incarnations.ts'
import { leaseDurationMs } from '../consensus/leadership/lease/expiry.ts'
import { LogWriteFailed } from '../consensus/log/log.ts'
import { TICKS_PER_KEEPALIVE } from '../consensus/member/options.ts'
import { BootstrapError } from '../consensus/membership/bootstrap/flow.ts'
import type { MembershipRequest } from '../consensus/membership/requests.ts'
import { BULK_CHANNEL } from '../consensus/transport/frames/types.ts'
import { MAX_CLUSTER_VERSION } from '../swarm/table/cluster-version.ts'
import { DEFAULT_SETTINGS, type Settings } from '../swarm/table/settings.ts'
import type { Store } from '../swarm/table/store.ts'
import { allocateFrontEndRings, type FrontEndRingBuffers } from '../threads/producer.ts'
import { allocateSharedStateBuffer, SharedReplicaState } from '../threads/state.ts'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import { BackupChecker } from './backups.ts'
import { startBrowsers } from './browsers.ts'
import { InvariantCheckers } from './checkers.ts'
import { Connections } from './connections.ts'
import { simulatedLogDisk } from './env/disk.ts'
import { Network } from './env/network.ts'
import { DISK_FAULT_NAMES, Trace } from './env/trace.ts'
import { type Crash, type DiskFault, VirtualDisk } from './env/virtual-disk.ts'
import { type Datagram, type Endpoint, FrontEnd } from './front-end.ts'
import { HealthDisplays } from './health.ts'
import { addressOfNode, type Frame, KEEPALIVE_INTERVAL_MS } from './host.ts'
import { NEXT_CLUSTER_VERSION } from './next-version.ts'
import { type ClusterOptions, replicaOptionsOf, type SimulatedNode } from './node.ts'
import { SimulatedPasskey } from './passkeys.ts'
import { SimulatedProcess } from './process.ts'
import { SimulatedBackupRestores } from './restores.ts'
import {
  Client,
  type ClientEnvironment,
  clientNumberOfTransactionId,
  type SimulatedClient,
} from './workload.ts'

const MAX_PENDING_COMMITS = 64
const MAX_QUEUED_PEER_REFRESHES = 256
/** Maximum number of nodes that one simulation creates, including lost ones. */
const MAX_NODES = 16
/** Added to a client's number to get its ID in the simulated network, distinct from all node numbers. */
const CLIENT_NETWORK_ID_OFFSET = 1000
const CLIENT_NETWORK_CONDITIONS = { delayMs: 1, jitterMs: 4, loss: 0.01, repeat: 0.01, reorder: 0.2 }
/** Delay before a process that has exited or stopped is restarted. */
const RESTART_DELAY_MS = 1000
/** Simulation time by which all replicas have begun a rolling upgrade. */
const UPGRADE_START_DEADLINE_MS = 7000
export const MAX_AWAITED_SYNC_MS = 2000
/** The shortest allowed announce interval, used in simulations in which silent peers expire. */
const SHORT_INTERVALS = { intervalSeconds: 10, intervalMaxSeconds: 10 }

export class Cluster {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly trace: Trace
  readonly checkers: InvariantCheckers
  readonly connections: Connections
  readonly clients: readonly Client[]
  /** The extra clients of a flood scenario, by client number. */
  readonly floodClients = new Map<number, SimulatedClient>()
  readonly infoHashes: readonly Uint8Array[]
  readonly clientEnvironment: ClientEnvironment
  readonly nodes: SimulatedNode[] = []
  readonly healthDisplays = new HealthDisplays(this.nodes)
  readonly backupRestores = new SimulatedBackupRestores()
  readonly sharedPasskey = new SimulatedPasskey()
  /** If true, nodes that are due for a version upgrade wait before they restart. */
  postponeUpgrades = false
  /** The `--memory` of the processes that start from now on. */
  memoryMiB = 1
  private readonly options: ClusterOptions
  private readonly backupChecker: BackupChecker
  private readonly settings: Settings
  /** The shared Raft core, wrapped to record this run's groups in `raftGroupHandles`. */
  private readonly raftCore: Core
  private readonly raftGroupHandles: number[] = []
  private readonly initialMembers: readonly { readonly name: string; readonly address: string }[]
  private readonly clientNetwork: Network<() => void>
  private readonly memberSeedGenerator: Random

  constructor(options: ClusterOptions) {
    this.options = options
    this.random = new Random(options.seed)
    const { random, clock } = this
    this.trace = new Trace(() => clock.now(), options.printTraceLine)
    const numbers = Array.from({ length: options.memberCount }, (_, i) => i + 1)
    this.initialMembers = numbers.map((n) => ({ name: replicaNameOfNode(n), address: addressOfNode(n) }))
    this.infoHashes = Array.from({ length: options.swarmCount }, () => random.bytes(20))
    this.settings = {
      ...DEFAULT_SETTINGS,
      allowPrivate: 'on',
      passkeys: 'optional',
      ...(options.silentPeersExpire ? SHORT_INTERVALS : {}),
    }
    this.raftCore = {
      ...options.raftCore,
      create: (group) => {
        this.raftGroupHandles.push(options.raftCore.create(group))
        return this.raftGroupHandles.at(-1)!
      },
    }
    this.checkers = new InvariantCheckers({
      infoHashWords: this.infoHashes.map((hash) => [...new Int32Array(hash.buffer)]),
      silentPeersExpire: options.silentPeersExpire,
      minPeerLifetimeMs: 2 * this.settings.intervalMaxSeconds * 1000,
      // A follower may be stale for one lease duration, as measured by the slowest simulated clock.
      maxFollowerStalenessMs:
        leaseDurationMs(
          TICKS_PER_KEEPALIVE * MAX_MISSED_KEEPALIVES,
          KEEPALIVE_INTERVAL_MS / TICKS_PER_KEEPALIVE,
        ) *
        (1 + 1.1 * options.maxClockDriftFraction),
      now: () => clock.now(),
      trace: this.trace,
    })
    this.backupChecker = new BackupChecker(this.nodes, this.checkers, options.injectedBug)
    this.connections = this.createConnections(random.fork())
    this.clientNetwork = new Network(clock, random.fork(), { deliver: (_from, _to, arrive) => arrive() })
    this.clientNetwork.conditions = CLIENT_NETWORK_CONDITIONS
    this.memberSeedGenerator = random.fork()
    for (const number of numbers) this.addNode(replicaNameOfNode(number), false)
    this.clientEnvironment = this.createClientEnvironment()
    const floodClient = { ...options, infoHashes: this.infoHashes }
    this.clients = Array.from(
      { length: options.clientCount },
      (_, i) => new Client(this.clientEnvironment, floodClient, i + 1),
    )
  }

  private createConnections(random: Random): Connections {
    return new Connections({
      clock: this.clock,
      random,
      trace: this.trace,
      nodeByNumber: (number) => this.node(number),
      deliver: (from, to, frame, member) => this.deliverMemberMessage(from, to, frame, member),
    })
  }

  /** Adds a node, optionally with a copy of the disk `copy`. Returns null if the node limit is reached. */
  addNode(
    name: string,
    joinsExistingCluster: boolean,
    copy: VirtualDisk | null = null,
  ): SimulatedNode | null {
    if (this.nodes.length >= MAX_NODES) return null
    const nodeNumber = this.nodes.length + 1
    const clock = this.createDriftingNodeClock()
    const time = this.createDiskClock(() => node)
    const disk = copy?.copy(time) ?? new VirtualDisk(time, this.random.fork(), this.options.diskLatency)
    const node: SimulatedNode = {
      nodeNumber,
      name,
      joinsExistingCluster,
      clock,
      disk,
      member: null,
      frontEnd: null,
      startCount: 0,
      // A node with a copied disk runs the newest version, because that version may have written the disk.
      upgradeAtMs:
        copy === null && this.options.performsRollingUpgrade && !joinsExistingCluster
          ? this.random.between(0, UPGRADE_START_DEADLINE_MS)
          : 0,
      isPermanentlyGone: false,
      runsFromCopiedDisk: false,
      copiedFromNodeNumber: 0,
      callbacksDeferredByPause: [],
    }
    this.nodes.push(node)
    if (node.upgradeAtMs > 0) this.clock.after(node.upgradeAtMs, () => this.restartNodeForUpgrade(nodeNumber))
    return node
  }

  /** Restarts every node within a second, with a larger `--memory`. */
  raiseMemory(): void {
    this.memoryMiB++
    for (const number of this.survivingOriginalNodeNumbers())
      this.clock.after(this.random.below(1000), () => this.restartNodeForUpgrade(number))
  }

  private restartNodeForUpgrade(number: number): void {
    if (this.postponeUpgrades) this.clock.after(RESTART_DELAY_MS, () => this.restartNodeForUpgrade(number))
    else this.stopGracefully(number)
  }

  /** Starts a new replica that joins the cluster. With a lost member's name, it replaces that member. */
  startJoiningReplica(name: string): void {
    const node = this.addNode(name, true)
    if (node === null) return
    this.trace.recordEvent(node.nodeNumber, 'joins', 1)
    this.startNode(node.nodeNumber)
  }

  /** Creates a node's clock with a random origin and drift. */
  private createDriftingNodeClock(): MemberClock {
    const { random, options } = this
    return new MemberClock(
      this.clock,
      random.below(2 ** 20),
      1 + options.maxClockDriftFraction * (2 * random.nextFraction() - 1),
    )
  }

  /**
   * Returns the clock for a node's disk. The disk keeps working while the process is paused, but completions
   * are delivered only when it resumes.
   */
  private createDiskClock(node: () => SimulatedNode) {
    return {
      now: () => this.clock.now(),
      cancel: () => {},
      after: (ms: number, run: () => void) =>
        this.clock.after(ms, () => this.runNowOrAfterResume(node(), run)),
    }
  }

  private createClientEnvironment(): ClientEnvironment {
    return {
      clock: this.clock,
      checkers: this.checkers,
      sharedPasskey: this.sharedPasskey,
      random: this.random.fork(),
      // Clients may also reach a node that runs from a copy of a member's disk, alongside that member.
      memberNodeNumbers: () => [
        ...this.memberNodeNumbers(),
        ...this.nodes.filter(isLiveDuplicateNode).map((s) => s.nodeNumber),
      ],
      send: (client: number, member: number, from: Endpoint, bytes: Uint8Array) =>
        this.clientNetwork.send(CLIENT_NETWORK_ID_OFFSET + client, member, () =>
          this.deliverClientRequest(client, member, { from, bytes }),
        ),
    }
  }

  /** Ends the loss of the clients' datagrams, so that only the cluster can make a request slow. */
  makeClientNetworkLossless(): void {
    this.clientNetwork.conditions = { ...CLIENT_NETWORK_CONDITIONS, loss: 0 }
  }

  /** Starts all members and clients. */
  startNodesAndClients(): void {
    for (const { nodeNumber } of this.nodes) this.startNode(nodeNumber)
    for (const client of this.clients) client.startRequesting()
  }

  /** Runs one event and the asynchronous work that it triggers. Returns false if no events remain. */
  async runNextEvent(): Promise<boolean> {
    const more = this.clock.runNextEvent()
    // A tick that is scheduled from a promise callback runs after all other promise callbacks.
    await new Promise((resolve) => process.nextTick(resolve))
    if (this.backupChecker.isDue(this.clock.now())) await this.backupChecker.check(this.clock.now())
    const wrongHealth = this.healthDisplays.checkIfDue(this.clock.now())
    if (wrongHealth !== undefined) this.checkers.recordViolation(wrongHealth)
    this.checkLeases()
    return more
  }

  /** Checks that no leader holds a lease once a later one has committed an entry. */
  private checkLeases(): void {
    const latest = this.leaderNodeNumber()
    for (const { nodeNumber, member } of this.nodes)
      if (nodeNumber !== latest && member?.isLeader && member.hasLease)
        this.checkers.recordViolation(
          `m${nodeNumber} holds a lease in term ${member.term}, although m${latest} has committed in a later term`,
        )
  }

  private deliverMemberMessage(from: number, to: number, frame: Frame, member: SimulatedProcess): void {
    const node = this.node(to)
    this.runNowOrAfterResume(node, () => {
      if (node.member !== member) return
      this.trace.recordEvent(to, 'receive', from, ...frame.traceFields)
      member.transport?.receive(from, frame)
    })
  }

  private deliverClientRequest(client: number, to: number, datagram: Datagram): void {
    const node = this.node(to)
    const { frontEnd } = node
    if (frontEnd === null) return
    const view = new DataView(datagram.bytes.buffer, datagram.bytes.byteOffset)
    this.trace.recordEvent(to, 'request', client, view.getUint32(8), view.getUint32(12))
    if (view.getUint32(8) === 1) this.checkers.deadlines.recordArrival(to, view.getUint32(12))
    this.healthDisplays.onRequest(node, view, this.clock.now())
    if (this.options.injectedBug === 'hides-failed-requests' && this.random.chance(0.5)) return
    this.runNowOrAfterResume(node, () => frontEnd.receive(datagram))
  }

  private onResponseSentToClient(node: SimulatedNode, to: Endpoint, bytes: Uint8Array): void {
    const { member, nodeNumber } = node
    if (member === null) return
    // A node with a copied disk may respond to connects, but never to announces (action 1) or scrapes (2).
    const view = new DataView(bytes.buffer, bytes.byteOffset)
    const [action, transaction] = [view.getUint32(0), view.getUint32(4)]
    if (node.runsFromCopiedDisk && [1, 2].includes(action))
      this.checkers.recordViolation(`m${nodeNumber} runs from a copied disk and served a request`)
    const client = clientNumberOfTransactionId(transaction)
    this.trace.recordEvent(nodeNumber, 'answer', client, action, transaction, member.appliedLogIndex)
    this.checkers.checkResponse(nodeNumber, member.isLeader ? member.term : 0, bytes)
    this.healthDisplays.onResponse(node, bytes, this.clock.now())
    const recipient = this.clients[client - 1] ?? this.floodClients.get(client)!
    this.clientNetwork.send(nodeNumber, CLIENT_NETWORK_ID_OFFSET + client, () =>
      recipient.receive(nodeNumber, to, bytes),
    )
  }

  private runNowOrAfterResume(node: SimulatedNode, run: () => void): void {
    if (node.clock.isPaused) node.callbacksDeferredByPause.push(run)
    else run()
  }

  node(number: number): SimulatedNode {
    return this.nodes[number - 1]!
  }

  /** Returns the nodes whose process is running or paused. */
  runningNodeNumbers(): number[] {
    return this.nodes.filter((s) => s.member !== null).map((s) => s.nodeNumber)
  }

  /** Returns the node numbers of the leader's current members, excluding those that are permanently lost. */
  memberNodeNumbers(): number[] {
    const leader = this.leaderNodeNumber()
    const all =
      leader === 0 ? this.survivingOriginalNodeNumbers() : this.node(leader).member!.memberNodeNumbers
    const misplaced = all.find((n) => this.node(n).copiedFromNodeNumber !== 0)
    if (misplaced !== undefined)
      this.checkers.recordViolation(
        `the cluster recorded m${this.node(misplaced).copiedFromNodeNumber} at the address of a copy`,
      )
    return all.filter((n) => !this.node(n).isPermanentlyGone)
  }

  /** Returns the addresses of all members other than node `except`, for a joining replica to contact. */
  private memberAddressesExcept(except: number): string[] {
    return this.memberNodeNumbers()
      .filter((n) => n !== except)
      .map(addressOfNode)
  }

  /** Returns the number of requests on all nodes that are waiting for a commit. */
  countPendingCommits(): number {
    return this.nodes.reduce((sum, s) => sum + (s.frontEnd?.pendingCommitCount ?? 0), 0)
  }

  /** Returns the nodes that still have their disk, members or not, excluding copies. */
  survivingOriginalNodeNumbers(): number[] {
    return this.nodes
      .filter((s) => !s.isPermanentlyGone && s.copiedFromNodeNumber === 0)
      .map((s) => s.nodeNumber)
  }

  /** Returns the node that leads in the highest term, or 0 if there is none. */
  leaderNodeNumber(): number {
    let best: SimulatedNode | null = null
    for (const s of this.nodes)
      if (s.member?.isLeader && (best === null || s.member.term > best.member!.term)) best = s
    return best?.nodeNumber ?? 0
  }

  startNode(nodeNumber: number): void {
    const node = this.node(nodeNumber)
    if (node.member !== null || node.isPermanentlyGone) return
    const { trace, options } = this
    const startCount = ++node.startCount
    trace.recordEvent(nodeNumber, 'start', startCount)
    const servingStateBuffer = allocateSharedStateBuffer()
    const sharedServingState = new SharedReplicaState(servingStateBuffer)
    const udpRings = allocateFrontEndRings(MAX_PENDING_COMMITS, MAX_QUEUED_PEER_REFRESHES)
    const browserRings = allocateFrontEndRings(256, 64)
    const { clock } = node
    const mine = (): boolean => node.startCount === startCount && node.member !== null
    node.member = new SimulatedProcess({
      nodeNumber,
      startCount,
      options: {
        ...replicaOptionsOf(node, options, {
          address: addressOfNode(this.connections.originalOwnerOfNodeAddress(nodeNumber)),
          initialMembers: node.joinsExistingCluster ? [] : this.initialMembers,
          joinAddresses: node.joinsExistingCluster ? this.memberAddressesExcept(nodeNumber) : null,
        }),
        memoryBytes: this.memoryMiB * 2 ** 20,
        offeredMiB: this.memoryMiB,
        bootstrapSettings: this.settings,
        servingStateBuffer,
        frontEndRingBuffers: [udpRings, browserRings],
      },
      maxClusterVersion:
        options.performsRollingUpgrade && this.clock.now() >= node.upgradeAtMs
          ? NEXT_CLUSTER_VERSION
          : MAX_CLUSTER_VERSION,
      raftCore: this.raftCore,
      clock,
      disk: simulatedLogDisk(node.disk, `m${nodeNumber}`),
      random: this.memberSeedGenerator.fork(),
      frontEndServingState: sharedServingState,
      backupRestores: this.backupRestores,
      sharedPasskey: this.sharedPasskey,
      snapshotBallastBytes: options.snapshotBallastBytes ?? 0,
      injectedBug: options.injectedBug,
      onRaftIdAssigned: (id) =>
        mine() && !node.runsFromCopiedDisk && this.checkers.onRaftIdAssigned(nodeNumber, id),
      onTableOpened: (store) => {
        this.startFrontEnds(node, store, sharedServingState, udpRings, browserRings)
        return node.runsFromCopiedDisk
          ? this.checkers.observerForCopiedDisk(nodeNumber)
          : this.checkers.createObserver(nodeNumber, startCount, store)
      },
      breakConnection: (from, channel) => mine() && this.connections.network.break(from, nodeNumber, channel),
      isConnectionDown: (to, channel) => this.connections.isConnectionKnownDown(nodeNumber, to, channel),
      memberIdAt: (to) => this.connections.nodeListeningAtAddressOf(to).member?.memberId ?? 0,
      recordTraceEvent: (kind, ...numbers) => trace.recordEvent(nodeNumber, kind, ...numbers),
      send: (to, frame) => mine() && this.connections.send(nodeNumber, to, frame),
      wakeFrontEnd: () => mine() && node.frontEnd!.wake(),
      onProcessFailed: (error) => mine() && this.onMemberExited(node, error),
      onGracefulStopDone: () => {
        if (!mine()) return
        trace.recordEvent(nodeNumber, 'stopped')
        this.tearDownProcess(node, 'process')
        if (!node.staysStopped) this.clock.after(RESTART_DELAY_MS, () => this.startNode(nodeNumber))
      },
    })
  }

  private startFrontEnds(
    node: SimulatedNode,
    store: Store,
    sharedServingState: SharedReplicaState,
    udpRings: FrontEndRingBuffers,
    browserRings: FrontEndRingBuffers,
  ): void {
    const seed = this.memberSeedGenerator.nextUint32() | 0
    const shared = { ...this.options, clock: node.clock, store, sharedServingState, seed }
    startBrowsers({ ...shared, ringBuffers: browserRings, localMember: node.member!.localMember })
    node.frontEnd = new FrontEnd({
      ...shared,
      ringBuffers: udpRings,
      onResponseSent: (to, bytes) => this.onResponseSentToClient(node, to, bytes),
      onChangesSubmitted: (...of) => this.checkers.recordSubmittedChanges(node.nodeNumber, ...of),
    })
  }

  private onMemberExited(node: SimulatedNode, error: unknown): void {
    const gone =
      error instanceof BootstrapError ? /^member (\d+) .* was removed by/.exec(error.message) : null
    if (gone !== null && this.checkers.wasRemoved(Number(gone[1]))) {
      this.trace.recordEvent(node.nodeNumber, 'removed')
      this.tearDownProcess(node, 'process')
      node.isPermanentlyGone = true
      return
    }
    if (
      error instanceof IncarnationRejected &&
      (node.runsFromCopiedDisk || this.options.injectedBug !== null)
    ) {
      this.trace.recordEvent(node.nodeNumber, 'refused')
      this.tearDownProcess(node, 'process')
      node.isPermanentlyGone = true
      return
    }
    const isDiskError =
      error instanceof LogWriteFailed || /^E[A-Z]+$/.test(String((error as { code?: unknown }).code))
    if (!isDiskError) {
      const text = error instanceof Error ? (error.stack ?? error.message) : String(error)
      this.checkers.recordViolation(`m${node.nodeNumber} exited: ${text}`)
      return
    }
    this.trace.recordEvent(node.nodeNumber, 'exit')
    this.tearDownProcess(node, 'process')
    this.clock.after(RESTART_DELAY_MS, () => this.startNode(node.nodeNumber))
  }

  /** Stops a node gracefully, as for an upgrade. It is restarted shortly after it has stopped. */
  stopGracefully(number: number): void {
    const { member } = this.node(number)
    if (member === null) return
    this.trace.recordEvent(number, 'stopping')
    member.stopGracefully()
  }

  /** Crashes a node's process, or its whole machine with `power`. */
  crashNode(number: number, how: Crash): void {
    const node = this.node(number)
    if (node.member === null) return
    this.trace.recordEvent(number, 'crash', how === 'power' ? 1 : 0)
    this.tearDownProcess(node, how)
  }

  /** Tears down a node's process and simulates the crash on its disk. */
  tearDownProcess(node: SimulatedNode, how: Crash): void {
    node.member?.kill()
    node.member = null
    node.frontEnd = null
    node.callbacksDeferredByPause = []
    for (const other of this.nodes) {
      other.member?.transport?.onConnectionBroken(node.nodeNumber, BULK_CHANNEL)
      if (how === 'process') this.connections.notifyOfExit(node.nodeNumber, other)
    }
    this.connections.releaseTakenOverAddresses(node.nodeNumber)
    node.disk = node.disk.crash(how)
    node.clock.clear()
    // After a reboot, the monotonic clock has a new origin.
    if (how === 'power') node.clock = this.createDriftingNodeClock()
    else if (node.clock.isPaused) node.clock.resume()
  }

  /** Destroys a node's disk, so that the member never returns under its ID. */
  destroyNodeDisk(number: number): void {
    const node = this.node(number)
    this.trace.recordEvent(number, 'lostDisk')
    this.tearDownProcess(node, 'power')
    node.isPermanentlyGone = true
  }

  /** Sends a membership or leadership request to the leader. */
  requestMembershipChange(request: MembershipRequest): void {
    const leader = this.leaderNodeNumber()
    if (leader === 0) return
    this.node(leader).member!.requestMembershipChange(request)
  }

  pauseNode(number: number): void {
    const { clock, member } = this.node(number)
    if (member === null || clock.isPaused) return
    this.trace.recordEvent(number, 'pause')
    clock.stop()
  }

  resumeNode(number: number): void {
    const node = this.node(number)
    if (!node.clock.isPaused) return
    this.trace.recordEvent(number, 'resume')
    node.clock.resume()
    for (const run of node.callbacksDeferredByPause.splice(0)) run()
  }

  setDiskFault(number: number, fault: DiskFault): void {
    const { disk } = this.node(number)
    if (disk.fault === fault) return
    disk.fault = fault
    this.trace.recordEvent(number, 'diskFault', DISK_FAULT_NAMES.indexOf(fault))
  }

  setDiskSlowdown(number: number, factor: number): void {
    const { syncMs, syncJitterMs } = this.options.diskLatency
    this.node(number).disk.pace = { syncMs: syncMs * factor, syncJitterMs: syncJitterMs * factor }
    this.trace.recordEvent(number, 'diskPace', syncMs * factor)
  }

  setDiskSyncTime(number: number, syncMs: number): void {
    this.node(number).disk.pace = { syncMs, syncJitterMs: this.options.diskLatency.syncJitterMs }
    this.trace.recordEvent(number, 'diskPace', syncMs)
  }

  jumpClock(number: number, ms: number): void {
    this.node(number).clock.jump(ms)
    this.trace.recordEvent(number, 'jumpClock', ms)
  }

  cutLink(from: number, to: number): void {
    this.connections.network.cut(from, to)
    this.trace.recordEvent(from, 'cut', to)
  }

  restoreLink(from: number, to: number): void {
    this.connections.network.healLink(from, to)
    this.trace.recordEvent(from, 'restoreLink', to)
  }

  stallLink(from: number, to: number, ms: number): void {
    this.connections.network.stallLink(from, to, ms)
    this.trace.recordEvent(from, 'stallLink', to, ms)
  }

  /**
   * Clears all faults, stops the nodes that duplicate another node's disk, and restarts the other stopped
   * nodes.
   */
  clearAllFaults(): void {
    this.trace.recordEvent(0, 'heal')
    this.connections.heal()
    for (const node of this.nodes) {
      if (node.copiedFromNodeNumber !== 0) this.crashNode(node.nodeNumber, 'process')
      node.isPermanentlyGone ||= node.copiedFromNodeNumber !== 0
      if (node.isPermanentlyGone) continue
      // A sync that has begun keeps its duration, so only a reboot ends a long one.
      if (node.disk.pace.syncMs > MAX_AWAITED_SYNC_MS) this.crashNode(node.nodeNumber, 'power')
      this.setDiskFault(node.nodeNumber, 'none')
      this.setDiskSlowdown(node.nodeNumber, 1)
      this.resumeNode(node.nodeNumber)
      this.startNode(node.nodeNumber)
    }
  }

  /** Frees this run's Raft groups in the Raft core that all simulation runs share. */
  destroyRaftGroups(): void {
    for (const handle of this.raftGroupHandles) this.raftCore.destroy(handle)
  }
}

function isLiveDuplicateNode(s: SimulatedNode): boolean {
  return s.copiedFromNodeNumber !== 0 && !s.isPermanentlyGone
}

function replicaNameOfNode(number: number): string {
  return `r${number}`
}

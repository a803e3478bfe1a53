// Runs the production member in the simulator. Bootstrap, log, Raft, apply, batching, leases, elections,
// snapshots and membership changes are the real code. This module replaces only the thread around them (see
// replica-thread/main-loop.ts) with one in virtual time.

import type { ConfState, Entry } from '@skep/raft'
import { memberIdsOf, rejectionIfNotMember } from '../../replica/directory/directory.ts'
import {
  IncarnationRegistry,
  IncarnationRejected,
  rejectionIfRunningFromCopy,
} from '../../replica/directory/incarnations.ts'
import { MembersMachine } from '../../replica/directory/members-machine.ts'
import { runEventLoop } from '../../replica/event-loop.ts'
import { type LogStore, LogWriteFailed } from '../../replica/log/log.ts'
import { openLog } from '../../replica/log/store.ts'
import { Member as ReplicaMember } from '../../replica/member.ts'
import type { Identity } from '../../replica/membership/bootstrap/decide.ts'
import { type Bootstrap, initialDirectory } from '../../replica/membership/bootstrap/flow.ts'
import { recordVersionAndRejectIfOld } from '../../replica/membership/cluster-version.ts'
import { MembershipController } from '../../replica/membership/controller.ts'
import type { MembershipRequest } from '../../replica/membership/requests.ts'
import { restoreSnapshot } from '../../replica/ready-loop/snapshots.ts'
import { SnapshotTransfers } from '../../replica/snapshot/streams.ts'
import type { PendingRingBatch, RingFeed } from '../../replica-thread/feed.ts'
import { MemberRoster } from '../../replica-thread/roster.ts'
import type { MemberReports } from '../../replica-thread/status-report.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { SERVING, STARTING, STOPPING, WAITING_FOR_LEADER_OR_LEASE } from '../../threads/state.ts'
import { MAX_MISSED_KEEPALIVES } from '../../threads/timeouts.ts'
import { createBootstrapFlowForNode } from '../bootstrap.ts'
import { applyAdmitsCopiesBug, injectFalseRemovalRejection, logWithInjectedBug } from '../canaries.ts'
import {
  type Frame,
  KEEPALIVE_INTERVAL_MS,
  type NodeEnvironment,
  nodeNumberOfAddress,
  REQUEST_TIMEOUT_MS,
  type SimulatedMemberProcess,
} from '../host.ts'
import { runUpgradeRestoreAndPasskeyTasks } from '../restores.ts'
import {
  buildSimulatedClusterView,
  createMemberReports,
  createSimulatedChangeFeed,
} from './member-components.ts'
import { SimulatedNetwork } from './member-network.ts'
import { stateMachineWithObserver } from './observed-machine.ts'

/** How long a graceful stop waits for work in progress. */
const GRACEFUL_STOP_TIMEOUT_MS = 3000
const COMMIT_TIMEOUT_POLL_INTERVAL_MS = 100
const TIMEOUT_CHECKS_PER_LOG_FLUSH = 10
/** Interval between rounds of membership maintenance. */
const MEMBERSHIP_UPKEEP_INTERVAL_MS = 1000
/** Size of a snapshot part. It is small, so that a transfer has many. */
const SNAPSHOT_PART_BYTES = 2048
/** Delay between two parts of an outgoing snapshot. */
const SNAPSHOT_PART_DELAY_MS = 0.1

export const startMember = (environment: NodeEnvironment): SimulatedMemberProcess =>
  new SimulatedMember(environment)

class SimulatedMember implements SimulatedMemberProcess {
  private readonly environment: NodeEnvironment
  private readonly network: SimulatedNetwork
  private readonly swarmMachine: SwarmMachine
  private identity: Identity | null = null
  private membersMachine: MembersMachine | null = null
  private membershipController: MembershipController | null = null
  private snapshotTransfers: SnapshotTransfers | null = null
  private raftMember: ReplicaMember<PendingRingBatch> | null = null
  private changeFeed: RingFeed | null = null
  private incarnationRegistry: IncarnationRegistry | null = null
  private statusReports: MemberReports | null = null
  private log: LogStore | null = null
  private raftGroupHandle = 0
  private isKilled = false
  /** Set once a graceful stop has been requested. */
  private gracefulStopState: { readonly deadlineMs: number; hasStartedLeadershipTransfer: boolean } | null =
    null
  private diskFailing = false
  /** Index of the configuration change being applied. */
  private confChangeIndexBeingApplied = 0
  private nextUpkeepAtMs = Number.NEGATIVE_INFINITY
  private endCurrentSleep: (() => void) | null = null
  private lastReportedRoleKey = ''
  private bootstrapped = false
  private bootstrap: Bootstrap | null = null
  private roster: MemberRoster | null = null

  constructor(environment: NodeEnvironment) {
    this.environment = environment
    this.network = new SimulatedNetwork(environment, async (bytes) => {
      if (this.bootstrap === null) throw new Error('cannot answer a query before bootstrap has started')
      return this.bootstrap.handleQuery(bytes)
    })
    this.swarmMachine = new SwarmMachine(
      environment.store,
      {
        onChangesApplied: (member, incarnation, producer, first, count) =>
          this.changeFeed!.onPartApplied(member, incarnation, producer, first, count),
        onBatch: (member, incarnation, number, taken) => {
          if (taken) this.changeFeed!.onBatchApplied(member, incarnation)
          this.raftMember!.forwarder.onBatchApplied(member, incarnation, number)
        },
      },
      () => {
        this.changeFeed!.notifyFrontEnds()
        environment.wakeFrontEnd()
      },
      (index) => this.log?.readEntries(index, index + 1, 0)?.[0]?.data ?? null,
    )
    void this.run().catch((error: unknown) => {
      if (this.isKilled) return
      const disk =
        error instanceof LogWriteFailed || /^E[A-Z]+$/.test(String((error as { code?: unknown }).code))
      environment.onProcessFailed(error, !disk)
    })
  }

  get isLeader(): boolean {
    return this.raftMember?.replica.isLeader ?? false
  }
  get term(): number {
    return this.raftMember?.replica.status.term ?? 0
  }
  get appliedLogIndex(): number {
    return this.raftMember?.replica.appliedIndex ?? 0
  }
  get hasAppliedWholeLog(): boolean {
    const { replica } = this.raftMember ?? {}
    return replica !== undefined && replica.status.lastIndex === replica.appliedIndex
  }
  get syncedLogBatchCount(): number {
    return this.log?.lastSyncedWriteBatch ?? 0
  }
  lastKnownSyncedBatchCountOf(of: SimulatedMemberProcess): number {
    const known =
      (of as SimulatedMember).identity === null
        ? null
        : this.incarnationRegistry?.knownIncarnationOf((of as SimulatedMember).identity!.memberId)
    return known?.nonce === of.processStartNonce ? known.batch : -1
  }
  get processStartNonce(): string {
    return this.incarnationRegistry?.ownIncarnation.nonce ?? ''
  }
  get acceptsMemberConnections(): boolean {
    return this.raftMember !== null
  }
  /** Node numbers of the members, as known to this one. */
  get memberNodeNumbers(): readonly number[] {
    if (this.raftMember === null) return []
    const ids = new Set(memberIdsOf(this.raftMember.replica.confState))
    return this.membersMachine!.directory.members.filter((m) => ids.has(m.id)).map((m) =>
      nodeNumberOfAddress(m.address),
    )
  }

  /** Node numbers of the voters, with one list per half of a joint configuration. */
  get voterNodesPerJointConfigHalf(): readonly (readonly number[])[] {
    if (this.raftMember === null) return []
    const { voters, votersOutgoing } = this.raftMember.replica.confState
    return [voters, votersOutgoing]
      .map((ids) => ids.map((id) => this.network.nodeNumberOfMember(id)))
      .filter((s) => s.length > 0)
  }

  get hasRaftLeaderRole(): boolean {
    return this.raftMember?.replica.status.role === 'leader'
  }
  get isInJointConfiguration(): boolean {
    return (this.raftMember?.replica.confState.votersOutgoing.length ?? 0) > 0
  }

  wakeEventLoop(): void {
    this.endCurrentSleep?.()
  }
  killProcess(): void {
    this.isKilled = true
    this.endCurrentSleep = null
    if (this.raftGroupHandle > 0) this.environment.raftCore.destroy(this.raftGroupHandle)
  }

  private async run(): Promise<void> {
    const { environment, network, swarmMachine } = this
    environment.sharedServingState.setState(STARTING)
    const log = logWithInjectedBug(environment.injectedBug, await openLog(environment.disk))
    this.log = log
    this.bootstrap = createBootstrapFlowForNode(
      environment,
      log,
      (address, query) => network.query(address, query),
      (ms) => this.waitVirtualMs(ms),
    )
    const identity = await this.bootstrap.run()
    this.identity = identity
    environment.onRaftIdAssigned(identity.memberId)
    const members = new MembersMachine(
      stateMachineWithObserver(environment, swarmMachine, () => this.raftMember),
      initialDirectory(identity),
      (id) => this.forgetMember(id),
    )
    this.membersMachine = members
    await restoreSnapshot(log, members)
    const incarnation = await log.incrementStartCount()
    environment.invariantObserver.onProcessStarted(incarnation)
    environment.recordTraceEvent('restored', log.snapshot?.index ?? 0, incarnation)
    environment.invariantObserver.onSnapshotRestored(log.snapshot?.index ?? 0)
    const nonce = environment.random.nextUint32().toString(16)
    const incarnationInfo = {
      nonce,
      incarnation,
      writeBatchCount: log.writeBatchCountAtOpen,
      lastIndex: log.lastIndex,
    }
    this.incarnationRegistry = new IncarnationRegistry(
      identity.memberId,
      incarnationInfo,
      log.encodedMemberStarts,
    )
    this.changeFeed = createSimulatedChangeFeed(environment, swarmMachine, identity, incarnation, () =>
      this.isBootstrapped(),
    )
    const isMemberDraining = (): boolean => false
    this.roster = new MemberRoster({
      members,
      isMemberDraining,
      standaloneShortId: 0,
    })
    const member = this.createRaftMember(identity, incarnation, log, members)
    this.raftMember = member
    this.membershipController = new MembershipController({
      identity,
      clusterView: () =>
        buildSimulatedClusterView(environment, identity, member, members, network, this.statusReports!),
      clusterVersion: () => environment.store.clusterVersion,
      proposeConfChange: (change) => member.proposeConfChange(change),
      transferLeadership: (to) => member.transferLeadership(to, environment.clock.now()),
      onMembershipChanged: () =>
        environment.recordTraceEvent('members', ...new Set(this.voterNodesPerJointConfigHalf.flat())),
    })
    this.statusReports = createMemberReports(identity, log, member, this.incarnationRegistry, network)
    this.attachNetwork(identity, log, member)
    network.setDirectory(members.directory, identity.memberId)
    this.scheduleCommitTimeoutCheck(0)
    await runEventLoop(this.eventLoopOptions(log, member), { totalSyncMs: 0 }).catch((error: unknown) =>
      this.persistCopyRejectionAndThrow(error, log),
    )
    await this.finishShutdown(log, member)
  }

  /**
   * If the cluster has rejected this process for running from a copied disk, persists that. Always rethrows
   * the error, as replica-thread/main-loop.ts does.
   */
  private async persistCopyRejectionAndThrow(error: unknown, log: LogStore): Promise<never> {
    if (error instanceof IncarnationRejected) {
      this.incarnationRegistry!.markRejected(error.message)
      await this.incarnationRegistry!.save(log)
    }
    throw error
  }

  /** Returns true if a graceful stop can finish, as in replica-thread/shutdown.ts. */
  private canFinishShutdown(): boolean {
    const { gracefulStopState, environment } = this
    const member = this.raftMember!
    if (gracefulStopState === null) return false
    const nowMs = environment.clock.now()
    if (nowMs >= gracefulStopState.deadlineMs || this.log!.writeFailure !== null) return true
    if (
      !gracefulStopState.hasStartedLeadershipTransfer &&
      member.replica.isLeader &&
      !member.replica.isSoleVoter
    ) {
      gracefulStopState.hasStartedLeadershipTransfer = true
      void member.transferLeadership(0, nowMs)
    }
    return !member.isTransferringLeadership && (this.changeFeed!.idle || member.isRemovedFromCluster)
  }

  private async finishShutdown(log: LogStore, member: ReplicaMember<PendingRingBatch>): Promise<void> {
    const { environment, changeFeed, snapshotTransfers } = this
    environment.sharedServingState.setState(STOPPING)
    member.replica.proposals.resolveAllAsUnknown()
    changeFeed!.rejectUnbatchedChanges()
    changeFeed!.notifyFrontEnds()
    environment.wakeFrontEnd()
    await snapshotTransfers!.stop()
    await member.replica.snapshots.snapshotInProgress
    await log.close()
    if (!this.isKilled) environment.onGracefulStopDone()
  }

  private createRaftMember(
    identity: Identity,
    incarnation: number,
    log: LogStore,
    machine: MembersMachine,
  ): ReplicaMember<PendingRingBatch> {
    const { environment, network } = this
    return new ReplicaMember<PendingRingBatch>(
      {
        // Capture the Raft group's handle, so that the group can be destroyed when the process ends.
        core: {
          ...environment.raftCore,
          create: (options) => (this.raftGroupHandle = environment.raftCore.create(options)),
        },
        memberId: identity.memberId,
        incarnation,
        log,
        machine,
        feed: this.changeFeed!,
        transport: network,
        snapshotTransport: {
          sendSnapshot: (to, message) => {
            if (environment.injectedBug !== 'sends-no-snapshots')
              this.snapshotTransfers!.queueSnapshotTransfer(to, message)
          },
        },
        keepaliveMs: KEEPALIVE_INTERVAL_MS,
        requestTimeoutMs:
          environment.injectedBug === 'resends-expired-changes' ? Infinity : REQUEST_TIMEOUT_MS,
        snapshotLogBytes: environment.snapshotLogBytes,
        preferHighest: environment.preferHighest,
        isFirstStart: incarnation === 1 || environment.injectedBug === 'votes-after-restart',
        clusterVersion: () => environment.store.clusterVersion,
        leaderPriorityOf: (id) => this.roster!.leaderPriorityOf(id),
        onLeadershipChange: (leads) => {
          environment.recordTraceEvent(leads ? 'elected' : 'steppedDown', this.term)
          this.incarnationRegistry!.onLeadershipChange(leads, (id, nonce) =>
            this.network.isConnected(id, nonce),
          )
          if (!leads) this.snapshotTransfers?.cancelTransfersExceptTo(null)
        },
        onConfigurationChange: (confState, entry) => this.onConfigurationChange(confState, entry),
      },
      environment.clock.now(),
    )
  }

  private attachNetwork(identity: Identity, log: LogStore, member: ReplicaMember<PendingRingBatch>): void {
    const { environment, network } = this
    const { clock } = environment
    const { replica } = member
    this.snapshotTransfers = new SnapshotTransfers({
      log,
      transport: network,
      now: () => clock.now(),
      yieldToEventLoop: () => this.waitVirtualMs(SNAPSHOT_PART_DELAY_MS),
      reportResultToRaft: (to, ok) => this.runAndWakeLoop(() => member.reportSnapshotResult(to, ok)),
      retainLogEntriesAfter: (index) => replica.snapshots.pinAgainstCompaction(index),
      retakeSnapshot: () =>
        void replica.snapshots.takeSnapshot(replica.appliedIndex, replica.confState).catch(() => {}),
      term: () => replica.status.term,
      commitIndex: () => replica.status.commit,
      installSnapshot: (message, record) =>
        this.runAndWakeLoop(() => member.stepSnapshot(message, record, clock.now())),
      partBytes: SNAPSHOT_PART_BYTES,
    })
    const { incarnationRegistry, statusReports } = this
    network.attach(identity.clusterId, identity.memberId, incarnationRegistry!.ownIncarnation, {
      onFrame: (frame) => {
        const report = statusReports!.storeReportFromFrame(frame)
        const { leader, term } = replica.status
        const by = frame.from === leader && frame.term === term ? { id: leader, term } : null
        if (report !== null)
          for (const id of incarnationRegistry!.mergeStatusReport(report.incarnations, by))
            network.disconnectIncoming(id)
        member.receiveFrame(frame, clock.now())
      },
      onReadFinished: () => this.runAndWakeLoop(() => this.publishServingState()),
      fillRaftHeaderFields: (to, stamp) => member.fillRaftHeaderFields(to, stamp),
      rejectionForHello: (hello, rival) =>
        injectFalseRemovalRejection(environment.injectedBug, environment.random) ??
        rejectionIfNotMember(
          this.membersMachine!.directory,
          replica.confState,
          replica.appliedIndex,
          hello,
        ) ??
        applyAdmitsCopiesBug(
          environment.injectedBug,
          rejectionIfRunningFromCopy(incarnationRegistry!, replica, hello, rival),
        ) ??
        recordVersionAndRejectIfOld(member.peers, environment.store.clusterVersion, hello),
      onMemberConnected: (id) => this.runAndWakeLoop(() => member.onMemberConnected(id)),
      onMemberStarted: (id) => member.onMemberRestarted(id),
      onRejectedByMember: (_id, rejection) => {
        if (rejection.final === true)
          this.runAndWakeLoop(() => member.stopAsDuplicateOrStale(rejection.message))
        if (rejection.code !== 'removed member') return
        environment.invariantObserver.onToldOfOwnRemoval()
        member.markRemovedFromCluster(clock.now())
      },
      onStreamBegin: (begin) => this.snapshotTransfers!.acceptSnapshotStream(begin),
      incarnationState: (advertised) => incarnationRegistry!.incarnationState(advertised),
      currentLeaderId: () => replica.status.leader,
      onQuery: (query) => this.membershipController!.handleQuery(query),
    })
  }

  private runAndWakeLoop(what: () => void): void {
    // Ignore callbacks that arrive after the process has ended.
    if (this.isKilled) return
    what()
    this.endCurrentSleep?.()
  }

  private onConfigurationChange(confState: ConfState, entry: Entry | null): void {
    const { membersMachine, network, identity } = this
    this.confChangeIndexBeingApplied = entry?.index ?? 0
    membersMachine!.onConfigurationChange(confState, entry)
    this.roster!.recomputeFromDirectory()
    this.snapshotTransfers?.cancelTransfersExceptTo(new Set(memberIdsOf(confState)))
    network.setDirectory(membersMachine!.directory, identity!.memberId)
  }

  private forgetMember(id: number): void {
    this.swarmMachine.forgetMember(id)
    this.incarnationRegistry!.forgetRemovedMember(id)
    this.environment.invariantObserver.onMemberRemoved(id, this.confChangeIndexBeingApplied)
  }

  private eventLoopOptions(
    log: LogStore,
    member: ReplicaMember<PendingRingBatch>,
  ): Parameters<typeof runEventLoop>[0] {
    const { clock } = this.environment
    return {
      member,
      log,
      now: () => clock.now(),
      beforeIteration: (nowMs) => this.runPeriodicTasksIfDue(nowMs),
      publishMemberState: () => this.publishServingState(),
      waitForWork: () => this.sleep(),
      pause: (ms) => this.waitVirtualMs(ms),
      onWriteError: (error) => {
        this.diskFailing = error !== null
      },
      shouldExit: () => this.canFinishShutdown(),
    }
  }

  /** Publishes the member's current state to the front end and the checkers. */
  private publishServingState(): void {
    const { environment, raftMember } = this
    const { sharedServingState, clock } = environment
    const { role, term, leader } = raftMember!.replica.status
    const now = `${role} ${term} ${leader}`
    if (now !== this.lastReportedRoleKey) {
      this.lastReportedRoleKey = now
      environment.invariantObserver.onRoleChanged(role, term, this.network.nodeNumberOfMember(leader))
    }
    const leaseCanary = raftMember!.replica.isLeader ? 'lease-not-checked' : 'follower-needs-no-lease'
    const unchecked = environment.injectedBug === leaseCanary
    sharedServingState.setLeaseUntil(unchecked ? Number.POSITIVE_INFINITY : raftMember!.leaseUntilMs)
    const full = raftMember!.lacksWritableMajority || this.diskFailing
    if (sharedServingState.diskFull !== full) sharedServingState.setDiskFull(full)
    const serving =
      this.isBootstrapped() &&
      this.gracefulStopState === null &&
      (unchecked || raftMember!.canServeReads(clock.now()))
    if (!serving) {
      if (sharedServingState.state === SERVING) sharedServingState.setState(WAITING_FOR_LEADER_OR_LEASE)
      return
    }
    if (sharedServingState.state === SERVING) return
    sharedServingState.setState(SERVING)
    environment.wakeFrontEnd()
  }

  private isBootstrapped(): boolean {
    this.bootstrapped ||= clusterIdOf(this.environment.store) !== ''
    return this.bootstrapped
  }

  /** Advances snapshot transfers, status reports and the leader's periodic tasks between loop iterations. */
  private runPeriodicTasksIfDue(nowMs: number): void {
    const { snapshotTransfers, membershipController, raftMember } = this
    if (snapshotTransfers!.nextDueMs() <= nowMs) snapshotTransfers!.startAndExpireTransfers(nowMs)
    if (nowMs < this.nextUpkeepAtMs) return
    this.nextUpkeepAtMs = nowMs + MEMBERSHIP_UPKEEP_INTERVAL_MS
    this.statusReports!.send(nowMs)
    void this.incarnationRegistry!.save(this.log!)
    if (!raftMember!.replica.isLeader) return
    if (membershipController!.nextDueMs <= nowMs)
      void membershipController!.reconcileIfDue(nowMs).catch(() => {})
    runUpgradeRestoreAndPasskeyTasks(
      this.environment,
      raftMember!,
      this.membersMachine!.directory,
      KEEPALIVE_INTERVAL_MS * MAX_MISSED_KEEPALIVES,
    )
  }

  private async sleep(): Promise<void> {
    const { clock, signalPendingAsyncWork } = this.environment
    const nowMs = clock.now()
    const dueMs = this.raftMember!.nextDueMs(nowMs)
    if (dueMs <= nowMs) return
    const deadlineMs = this.gracefulStopState?.deadlineMs ?? dueMs
    const untilMs = Math.max(nowMs, Math.min(dueMs, this.snapshotTransfers!.nextDueMs(), deadlineMs))
    return new Promise((resolve) => {
      const wake = (): void => {
        clock.cancel(timer)
        this.endCurrentSleep = null
        signalPendingAsyncWork()
        resolve()
      }
      const timer = clock.after(untilMs - nowMs, wake)
      this.endCurrentSleep = wake
    })
  }

  private waitVirtualMs(ms: number): Promise<void> {
    const { clock, signalPendingAsyncWork } = this.environment
    return new Promise((resolve) => {
      clock.after(ms, () => {
        signalPendingAsyncWork()
        resolve()
      })
    })
  }

  private scheduleCommitTimeoutCheck(turn: number): void {
    const { clock, signalPendingAsyncWork } = this.environment
    clock.after(COMMIT_TIMEOUT_POLL_INTERVAL_MS, () => {
      this.raftMember!.timeOutWaitingChanges(clock.now())
      if (turn % TIMEOUT_CHECKS_PER_LOG_FLUSH === 0 && this.log!.writeFailure === null) {
        signalPendingAsyncWork()
        void this.log!.flush().catch(() => {})
      }
      this.scheduleCommitTimeoutCheck(turn + 1)
    })
  }

  receive(from: number, frame: Frame): void {
    if (this.isKilled) return
    this.network.receive(from, frame)
    this.endCurrentSleep?.()
  }

  onConnectionBroken(member: number, channel: number): void {
    if (!this.isKilled) this.network.onConnectionBroken(member, channel)
  }

  onReconnected(member: number, channel: number): void {
    if (!this.isKilled) this.network.onReconnected(member, channel)
  }

  onOtherProcessExit(member: number): void {
    if (!this.isKilled) this.network.onProcessExit(member)
  }

  stopGracefully(): void {
    const { environment } = this
    if (this.raftMember === null) environment.onGracefulStopDone()
    this.gracefulStopState ??= {
      deadlineMs: environment.clock.now() + GRACEFUL_STOP_TIMEOUT_MS,
      hasStartedLeadershipTransfer: false,
    }
    this.endCurrentSleep?.()
  }

  requestMembershipChange(request: MembershipRequest): void {
    if (this.membershipController === null || !this.isLeader) return
    this.environment.recordTraceEvent('change', MEMBERSHIP_CHANGE_KINDS.indexOf(request.kind))
    void this.membershipController.handleRequest(request)
    this.endCurrentSleep?.()
  }
}

const MEMBERSHIP_CHANGE_KINDS = ['add', 'promote', 'demote', 'remove', 'transfer'] as const

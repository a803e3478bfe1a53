// Runs the production member in the simulator. Bootstrap, log, Raft, apply, batching, leases, elections,
// snapshots and membership changes are the real code. This module replaces only the thread around them (see
// replica/thread/main-loop.ts) with one in virtual time.

import type { ConfState, Entry } from '@skep/raft'
import { checkAdmission, memberIdsOf } from '../../replica/directory/directory.ts'
import {
  admitIncarnation,
  IncarnationRegistry,
  IncarnationRejected,
} from '../../replica/directory/incarnations.ts'
import { MembersMachine } from '../../replica/directory/members-machine.ts'
import { newEventLoopStats, runEventLoop } from '../../replica/event-loop.ts'
import type { LogStore } from '../../replica/log/log.ts'
import { LogWriteFailed } from '../../replica/log/log.ts'
import { openLog } from '../../replica/log/store.ts'
import { Member as ReplicaMember } from '../../replica/member.ts'
import type { Identity } from '../../replica/membership/bootstrap/decide.ts'
import { type Bootstrap, initialDirectory } from '../../replica/membership/bootstrap/flow.ts'
import { admitClusterVersion } from '../../replica/membership/cluster-version.ts'
import { MembershipController } from '../../replica/membership/controller.ts'
import type { MembershipRequest } from '../../replica/membership/requests.ts'
import { restoreSnapshot } from '../../replica/ready-loop/snapshots.ts'
import { SnapshotTransfers } from '../../replica/snapshot/streams.ts'
import type { PendingRingBatch, RingFeed } from '../../replica/thread/changes/feed.ts'
import { Roster } from '../../replica/thread/common/roster.ts'
import type { MemberReports } from '../../replica/thread/common/status-report.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { SERVING, STARTING, STOPPING, WAITING } from '../../threads/state.ts'
import { simulatedBootstrap } from '../bootstrap.ts'
import { canaryIncarnation, canaryLog, canaryRejection } from '../canaries.ts'
import {
  type Frame,
  KEEPALIVE_MS,
  MAX_MISSED_KEEPALIVES,
  type Member,
  type NodeEnvironment,
  numberOfAddress,
} from '../host.ts'
import { runLeaderTasks } from '../restores.ts'
import { createFeed, createMemberReports, viewOf } from './member-components.ts'
import { SimulatedNetwork } from './member-network.ts'
import { observedMachine } from './observed-machine.ts'

const COMMIT_TIMEOUT_MS = 3500
const LINGER_MS = 2
/** How long a graceful stop waits for work in progress. */
const STOP_WAIT_MS = 3000
const HOUSEKEEPING_INTERVAL_MS = 100
const HOUSEKEEPING_ROUNDS_PER_LOG_FLUSH = 10
/** Interval between rounds of membership maintenance. */
const MAINTENANCE_INTERVAL_MS = 1000
/** Size of a snapshot part. It is small, so that a transfer has many. */
const PART_BYTES = 2048
/** Delay between two parts of an outgoing snapshot. */
const PART_DELAY_MS = 0.1

export const startMember = (environment: NodeEnvironment): Member => new SimulatedMember(environment)

class SimulatedMember implements Member {
  private readonly environment: NodeEnvironment
  private readonly network: SimulatedNetwork
  private readonly swarm: SwarmMachine
  private identity: Identity | null = null
  private members: MembersMachine | null = null
  private controller: MembershipController | null = null
  private transfers: SnapshotTransfers | null = null
  private member: ReplicaMember<PendingRingBatch> | null = null
  private feed: RingFeed | null = null
  private incarnations: IncarnationRegistry | null = null
  private reports: MemberReports | null = null
  private log: LogStore | null = null
  private coreHandle = 0
  private stopped = false
  /** Set once a graceful stop has been requested. */
  private stopping: { readonly deadlineMs: number; moved: boolean } | null = null
  private diskFailing = false
  /** Index of the configuration change being applied. */
  private configurationIndex = 0
  private nextMaintenanceMs = Number.NEGATIVE_INFINITY
  private wakeUp: (() => void) | null = null
  private role = ''
  private bootstrapped = false
  private bootstrap: Bootstrap | null = null
  private roster: Roster | null = null

  constructor(environment: NodeEnvironment) {
    this.environment = environment
    this.network = new SimulatedNetwork(environment, async (bytes) => {
      if (this.bootstrap === null) throw new Error('not yet')
      return this.bootstrap.handleQuery(bytes)
    })
    this.swarm = new SwarmMachine(
      environment.store,
      {
        onPart: (member, incarnation, producer, first, count) =>
          this.feed!.onPartApplied(member, incarnation, producer, first, count),
        onBatch: (member, incarnation, number, taken) => {
          if (taken) this.feed!.onBatchApplied(member, incarnation)
          this.member!.forwarder.onBatchApplied(member, incarnation, number)
        },
      },
      () => {
        this.feed!.publishOutcomes()
        environment.wakeFrontEnd()
      },
      (index) => this.log?.readEntries(index, index + 1, 0)?.[0]?.data ?? null,
    )
    void this.run().catch((error: unknown) => {
      if (this.stopped) return
      const disk =
        error instanceof LogWriteFailed || /^E[A-Z]+$/.test(String((error as { code?: unknown }).code))
      environment.ended(error, !disk)
    })
  }

  get isLeader(): boolean {
    return this.member?.replica.isLeader ?? false
  }
  get term(): number {
    return this.member?.replica.status.term ?? 0
  }
  get applied(): number {
    return this.member?.replica.applied ?? 0
  }
  get isFullyApplied(): boolean {
    const { replica } = this.member ?? {}
    return replica !== undefined && replica.status.lastIndex === replica.applied
  }
  get syncedBatch(): number {
    return this.log?.syncedBatch ?? 0
  }
  recordedBatchOf(of: Member): number {
    const known =
      (of as SimulatedMember).identity === null
        ? null
        : this.incarnations?.knownIncarnationOf((of as SimulatedMember).identity!.memberId)
    return known?.nonce === of.nonce ? known.batch : -1
  }
  get nonce(): string {
    return this.incarnations?.ownIncarnation.nonce ?? ''
  }
  get serving(): boolean {
    return this.member !== null
  }
  /** Node numbers of the members, as known to this one. */
  get others(): readonly number[] {
    if (this.member === null) return []
    const ids = new Set(memberIdsOf(this.member.replica.confState))
    return this.members!.directory.members.filter((m) => ids.has(m.id)).map((m) => numberOfAddress(m.address))
  }

  /** Node numbers of the voters, with one list per half of a joint configuration. */
  get voterSets(): readonly (readonly number[])[] {
    if (this.member === null) return []
    const { voters, votersOutgoing } = this.member.replica.confState
    return [voters, votersOutgoing]
      .map((ids) => ids.map((id) => this.network.numberOf(id)))
      .filter((s) => s.length > 0)
  }

  get elected(): boolean {
    return this.member?.replica.status.role === 'leader'
  }
  get joint(): boolean {
    return (this.member?.replica.confState.votersOutgoing.length ?? 0) > 0
  }

  wake(): void {
    this.wakeUp?.()
  }
  stop(): void {
    this.stopped = true
    this.wakeUp = null
    if (this.coreHandle > 0) this.environment.core.destroy(this.coreHandle)
  }

  private async run(): Promise<void> {
    const { environment, network, swarm } = this
    environment.control.setState(STARTING)
    const log = canaryLog(
      environment.canary,
      await openLog(environment.disk, { group: 0, allowUnsyncedWrites: false }),
    )
    this.log = log
    this.bootstrap = simulatedBootstrap(
      environment,
      log,
      (address, query) => network.query(address, query),
      (ms) => this.pause(ms),
    )
    const identity = await this.bootstrap.run()
    this.identity = identity
    environment.onIdentified(identity.memberId)
    const members = new MembersMachine(
      observedMachine(environment, swarm, () => this.member),
      initialDirectory(identity),
      (id) => this.forgetMember(id),
    )
    this.members = members
    await restoreSnapshot(log, members)
    const incarnation = await log.nextIncarnation()
    environment.observer.incarnation(incarnation)
    environment.note('restored', log.snapshot?.index ?? 0, incarnation)
    environment.observer.restored(log.snapshot?.index ?? 0)
    const nonce = environment.random.nextUint32().toString(16)
    const incarnationInfo = { nonce, incarnation, began: log.batchAtOpen, lastIndex: log.lastIndex }
    this.incarnations = new IncarnationRegistry(identity.memberId, incarnationInfo, log.incarnations)
    this.feed = createFeed(environment, swarm, identity, incarnation, () => this.isBootstrapped())
    const draining = (): boolean => false
    this.roster = new Roster({
      members,
      draining,
      clusterVersion: () => environment.store.clusterVersion,
      standaloneNumber: 0,
    })
    const member = this.makeMember(identity, incarnation, log, members)
    this.member = member
    this.controller = new MembershipController({
      identity,
      view: () => viewOf(environment, identity, member, members, network, this.reports!),
      clusterVersion: () => environment.store.clusterVersion,
      propose: (change) => member.proposeConfChange(change),
      transfer: (to) => member.transfer(to, environment.clock.now()),
      onChanged: () => environment.note('members', ...new Set(this.voterSets.flat())),
    })
    this.reports = createMemberReports(identity, log, member, this.incarnations, network)
    this.attachNetwork(identity, log, member)
    network.setDirectory(members.directory, identity.memberId)
    this.abandonTimedOut(0)
    await runEventLoop(this.eventLoopOptions(log, member), newEventLoopStats()).catch((error: unknown) =>
      this.onRejected(error, log),
    )
    await this.finishShutdown(log, member)
  }

  /**
   * If the cluster has rejected this process for running from a copied disk, persists that. Always rethrows
   * the error, as replica/thread/main-loop.ts does.
   */
  private async onRejected(error: unknown, log: LogStore): Promise<never> {
    if (error instanceof IncarnationRejected) {
      this.incarnations!.markRejected(error.message)
      await this.incarnations!.save(log)
    }
    throw error
  }

  /** Returns true if a graceful stop can finish, as in replica/thread/shutdown.ts. */
  private canFinishShutdown(): boolean {
    const { stopping, environment } = this
    const member = this.member!
    if (stopping === null) return false
    const nowMs = environment.clock.now()
    if (nowMs >= stopping.deadlineMs || this.log!.failed !== null) return true
    if (!stopping.moved && member.replica.isLeader && !member.replica.isSoleVoter) {
      stopping.moved = true
      void member.transfer(0, nowMs)
    }
    return !member.isTransferring && (this.feed!.idle || member.removed)
  }

  private async finishShutdown(log: LogStore, member: ReplicaMember<PendingRingBatch>): Promise<void> {
    const { environment, feed, transfers } = this
    environment.control.setState(STOPPING)
    member.replica.proposals.abandon()
    feed!.rejectWaiting()
    feed!.publishOutcomes()
    environment.wakeFrontEnd()
    await transfers!.stop()
    await member.replica.snapshots.running
    await log.close()
    if (!this.stopped) environment.stopped()
  }

  private makeMember(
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
          ...environment.core,
          create: (options) => (this.coreHandle = environment.core.create(options)),
        },
        group: 0,
        id: identity.memberId,
        incarnation,
        log,
        machine,
        feed: this.feed!,
        transport: network,
        snapshots: {
          offer: (to, message) => {
            if (environment.canary !== 'sends-no-snapshots') this.transfers!.offer(to, message)
          },
          onSnapshotMessage: (from, message) => this.transfers!.onSnapshotMessage(from, message),
        },
        keepaliveMs: KEEPALIVE_MS,
        maxMissedKeepalives: MAX_MISSED_KEEPALIVES,
        lingerMs: LINGER_MS,
        requestTimeoutMs: COMMIT_TIMEOUT_MS,
        allowUnsyncedWrites: false,
        snapshotLogBytes: environment.snapshotLogBytes,
        preferHighest: environment.preferHighest,
        isFirstStart: incarnation === 1 || environment.canary === 'votes-after-restart',
        clusterVersion: () => environment.store.clusterVersion,
        preference: (id) => this.roster!.preference(id),
        onLeading: (leads) => {
          environment.note(leads ? 'elected' : 'steppedDown', this.term)
          this.incarnations!.onLeadershipChange(leads, (id, nonce) => this.network.isConnected(id, nonce))
          if (!leads) this.transfers?.retainOnly(null)
        },
        onConfState: (confState, entry) => this.onConfigurationChange(confState, entry),
      },
      environment.clock.now(),
    )
  }

  private attachNetwork(identity: Identity, log: LogStore, member: ReplicaMember<PendingRingBatch>): void {
    const { environment, network } = this
    const { clock } = environment
    const { replica } = member
    this.transfers = new SnapshotTransfers({
      group: 0,
      log,
      transport: network,
      now: () => clock.now(),
      yieldToEventLoop: () => this.pause(PART_DELAY_MS),
      report: (to, ok) => this.wakeAfter(() => member.reportSnapshot(to, ok)),
      pin: (index) => replica.snapshots.pin(index),
      retakeSnapshot: () => void replica.snapshots.take(replica.applied, replica.confState).catch(() => {}),
      term: () => replica.status.term,
      commit: () => replica.status.commit,
      install: (message, record) => this.wakeAfter(() => member.stepSnapshot(message, record, clock.now())),
      partBytes: PART_BYTES,
    })
    const { incarnations, reports } = this
    network.attach(identity.clusterId, identity.memberId, incarnations!.ownIncarnation, {
      frame: (frame) => {
        const report = reports!.receive(frame)
        const { leader, term } = replica.status
        const by = frame.from === leader && frame.term === term ? { id: leader, term } : null
        if (report !== null)
          for (const id of incarnations!.mergeReport(report.lives, by)) network.disconnectIncoming(id)
        member.receive(frame, clock.now())
      },
      received: () => this.wakeAfter(() => this.publishServingState()),
      stamp: (to, stamp) => member.stamp(to, stamp),
      admit: (hello, rival) =>
        canaryRejection(environment.canary, environment.random) ??
        checkAdmission(this.members!.directory, replica.confState, replica.applied, hello) ??
        canaryIncarnation(environment.canary, admitIncarnation(incarnations!, replica, hello, rival)) ??
        admitClusterVersion(member.peers, environment.store.clusterVersion, hello),
      connected: (id) => this.wakeAfter(() => member.connected(id)),
      started: (id) => member.peerStarted(id),
      refused: (_id, rejection) => {
        if (rejection.final === true) this.wakeAfter(() => member.rejectIncarnation(rejection.message))
        if (rejection.code !== 'removed member') return
        environment.observer.onRemovalNotice()
        member.leave(clock.now())
      },
      stream: (begin) => this.transfers!.stream(begin),
      incarnationState: (advertised) => incarnations!.incarnationState(advertised),
      leader: () => replica.status.leader,
      onQuery: (query) => this.controller!.handleQuery(query),
    })
  }

  private wakeAfter(what: () => void): void {
    // Ignore callbacks that arrive after the process has ended.
    if (this.stopped) return
    what()
    this.wakeUp?.()
  }

  private onConfigurationChange(confState: ConfState, entry: Entry | null): void {
    const { members, network, identity } = this
    this.configurationIndex = entry?.index ?? 0
    members!.onConfigurationChange(confState, entry)
    this.roster!.refresh()
    this.transfers?.retainOnly(new Set(memberIdsOf(confState)))
    network.setDirectory(members!.directory, identity!.memberId)
  }

  private forgetMember(id: number): void {
    this.swarm.forgetMember(id)
    this.incarnations!.forget(id)
    this.environment.observer.onMemberRemoved(id, this.configurationIndex)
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
      beforeIteration: (nowMs) => this.beforeIteration(nowMs),
      publishState: () => this.publishServingState(),
      sleep: () => this.sleep(),
      pause: (ms) => this.pause(ms),
      onWriteError: (error) => {
        this.diskFailing = error !== null
      },
      shouldExit: () => this.canFinishShutdown(),
    }
  }

  /** Publishes the member's current state to the front end and the checkers. */
  private publishServingState(): void {
    const { environment, member } = this
    const { control, clock } = environment
    const { role, term, leader } = member!.replica.status
    const now = `${role} ${term} ${leader}`
    if (now !== this.role) {
      this.role = now
      environment.observer.role(role, term, this.network.numberOf(leader))
    }
    const leaseCanary = member!.replica.isLeader ? 'lease-not-checked' : 'follower-needs-no-lease'
    const unchecked = environment.canary === leaseCanary
    control.setLeaseUntil(unchecked ? Number.POSITIVE_INFINITY : member!.leaseUntilMs)
    const full = member!.rejectingChanges || this.diskFailing
    if (control.diskFull !== full) control.setDiskFull(full)
    const serving =
      this.isBootstrapped() && this.stopping === null && (unchecked || member!.canServeReads(clock.now()))
    if (!serving) {
      if (control.state === SERVING) control.setState(WAITING)
      return
    }
    if (control.state === SERVING) return
    control.setState(SERVING)
    environment.wakeFrontEnd()
  }

  private isBootstrapped(): boolean {
    this.bootstrapped ||= clusterIdOf(this.environment.store) !== ''
    return this.bootstrapped
  }

  /** Runs work outside Raft between loop iterations. */
  private beforeIteration(nowMs: number): void {
    const { transfers, controller, member } = this
    if (transfers!.nextDueMs() <= nowMs) transfers!.runOnce(nowMs)
    if (nowMs < this.nextMaintenanceMs) return
    this.nextMaintenanceMs = nowMs + MAINTENANCE_INTERVAL_MS
    this.reports!.send(nowMs)
    void this.incarnations!.save(this.log!)
    if (!member!.replica.isLeader) return
    if (controller!.nextDueMs <= nowMs) void controller!.runOnce(nowMs).catch(() => {})
    runLeaderTasks(this.environment, member!, this.members!.directory, KEEPALIVE_MS * MAX_MISSED_KEEPALIVES)
  }

  private async sleep(): Promise<void> {
    const { clock, signalPendingWork } = this.environment
    const nowMs = clock.now()
    const dueMs = this.member!.nextDueMs(nowMs)
    if (dueMs <= nowMs) return
    const deadlineMs = this.stopping?.deadlineMs ?? dueMs
    const untilMs = Math.max(nowMs, Math.min(dueMs, this.transfers!.nextDueMs(), deadlineMs))
    return new Promise((resolve) => {
      const wake = (): void => {
        clock.cancel(timer)
        this.wakeUp = null
        signalPendingWork()
        resolve()
      }
      const timer = clock.after(untilMs - nowMs, wake)
      this.wakeUp = wake
    })
  }

  private pause(ms: number): Promise<void> {
    const { clock, signalPendingWork } = this.environment
    return new Promise((resolve) => {
      clock.after(ms, () => {
        signalPendingWork()
        resolve()
      })
    })
  }

  private abandonTimedOut(turn: number): void {
    const { clock, signalPendingWork } = this.environment
    clock.after(HOUSEKEEPING_INTERVAL_MS, () => {
      this.member!.abandonTimedOut(clock.now())
      if (turn % HOUSEKEEPING_ROUNDS_PER_LOG_FLUSH === 0 && this.log!.failed === null) {
        signalPendingWork()
        void this.log!.flush().catch(() => {})
      }
      this.abandonTimedOut(turn + 1)
    })
  }

  receive(from: number, frame: Frame): void {
    if (this.stopped) return
    this.network.receive(from, frame)
    this.wakeUp?.()
  }

  broken(member: number, channel: number): void {
    if (!this.stopped) this.network.broken(member, channel)
  }

  connected(member: number, channel: number): void {
    if (!this.stopped) this.network.connected(member, channel)
  }

  onProcessExit(member: number): void {
    if (!this.stopped) this.network.onProcessExit(member)
  }

  stopGracefully(): void {
    const { environment } = this
    if (this.member === null) environment.stopped()
    this.stopping ??= { deadlineMs: environment.clock.now() + STOP_WAIT_MS, moved: false }
    this.wakeUp?.()
  }

  change(request: MembershipRequest): void {
    if (this.controller === null || !this.isLeader) return
    this.environment.note('change', MEMBERSHIP_CHANGE_KINDS.indexOf(request.kind))
    void this.controller.request(request)
    this.wakeUp?.()
  }
}

const MEMBERSHIP_CHANGE_KINDS = ['add', 'promote', 'demote', 'remove', 'transfer'] as const

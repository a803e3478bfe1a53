// Runs the production member in the simulator. Bootstrap, log, Raft, apply, batching, leases, elections,
// snapshots and membership changes are the real code. This module replaces only the thread around them (see
// replica-thread/running.ts) with one in virtual time.

import type { ConfState, Entry } from '@skep/raft'
import { drive, newDriveStats } from '../../replica/event-loop.ts'
import type { LogStore } from '../../replica/log/log.ts'
import { LogWriteFailed } from '../../replica/log/log.ts'
import { openLog } from '../../replica/log/store.ts'
import { Member as ReplicaMember } from '../../replica/member.ts'
import type { Identity } from '../../replica/membership/bootstrap/decide.ts'
import { type Bootstrap, firstDirectory } from '../../replica/membership/bootstrap/flow.ts'
import { MembershipController } from '../../replica/membership/controller.ts'
import { admission, idsOf } from '../../replica/directory/directory.ts'
import { admitClusterVersion } from '../../replica/membership/cluster-version.ts'
import { admitIncarnation, IncarnationRegistry, IncarnationRejected } from '../../replica/directory/incarnations.ts'
import { MembersMachine } from '../../replica/directory/members-machine.ts'
import type { MembershipRequest } from '../../replica/membership/requests.ts'
import { restoreSnapshot } from '../../replica/ready-loop/snapshots.ts'
import { Transfers } from '../../replica/snapshot/streams.ts'
import type { MemberReports } from '../../replica/thread/common/status-report.ts'
import type { PendingRingBatch, RingFeed } from '../../replica/thread/changes/feed.ts'
import { Roster } from '../../replica/thread/common/roster.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { SERVING, STARTING, STOPPING, WAITING } from '../../threads/state.ts'
import { SimulatedNetwork } from './member-network.ts'
import { numberOfAddress } from '../host.ts'
import { simulatedBootstrap } from '../bootstrap.ts'
import { canaryIncarnation, canaryLog, canaryRejection } from '../canaries.ts'
import { feedOf, memberReportsOf, viewOf } from './member-components.ts'
import { type Frame, KEEPALIVE_MS, type Member, MISSED, type NodeEnvironment } from '../host.ts'
import { leaderTurn } from '../restores.ts'
import { observedMachine } from './observed-machine.ts'

export const COMMIT_TIMEOUT_MS = 3500
const LINGER_MS = 2
/** How long a graceful stop waits for work in progress. */
const STOP_WAIT_MS = 3000
const HOUSEKEEPING_MS = 100
const FLUSH_EVERY = 10
/** Interval between rounds of membership maintenance. */
const MAINTENANCE_MS = 1000
/** Size of a snapshot part. It is small, so that a transfer has many. */
const PART_BYTES = 2048
/** Delay between two parts of an outgoing snapshot. */
const PART_DELAY_MS = 0.1

export const startMember = (place: NodeEnvironment): Member => new SimulatedMember(place)

class SimulatedMember implements Member {
  private readonly place: NodeEnvironment
  private readonly network: SimulatedNetwork
  private readonly swarm: SwarmMachine
  private identity: Identity | null = null
  private members: MembersMachine | null = null
  private controller: MembershipController | null = null
  private transfers: Transfers | null = null
  private member: ReplicaMember<PendingRingBatch> | null = null
  private feed: RingFeed | null = null
  private lives: IncarnationRegistry | null = null
  private reports: MemberReports | null = null
  private log: LogStore | null = null
  private handle = 0
  private stopped = false
  /** Set once a graceful stop has been requested. */
  private ending: { readonly byMs: number; moved: boolean } | null = null
  private diskFails = false
  /** Index of the configuration change being applied. */
  private configuring = 0
  private nextMaintenanceMs = Number.NEGATIVE_INFINITY
  private wakeUp: (() => void) | null = null
  private role = ''
  private bootstrapped = false
  private bootstrap: Bootstrap | null = null
  private roster: Roster | null = null

  constructor(place: NodeEnvironment) {
    this.place = place
    this.network = new SimulatedNetwork(place, async (bytes) => {
      if (this.bootstrap === null) throw new Error('not yet')
      return this.bootstrap.answer(bytes)
    })
    this.swarm = new SwarmMachine(
      place.store,
      {
        part: (member, incarnation, producer, first, count) =>
          this.feed!.part(member, incarnation, producer, first, count),
        batch: (member, incarnation, number, taken) => {
          if (taken) this.feed!.batch(member, incarnation)
          this.member!.forward.applied(member, incarnation, number)
        },
      },
      () => {
        this.feed!.tell()
        place.wakeFrontEnd()
      },
      (index) => this.log?.readEntries(index, index + 1, 0)?.[0]?.data ?? null,
    )
    void this.run().catch((error: unknown) => {
      if (this.stopped) return
      const disk =
        error instanceof LogWriteFailed || /^E[A-Z]+$/.test(String((error as { code?: unknown }).code))
      place.ended(error, !disk)
    })
  }

  get leads(): boolean {
    return this.member?.replica.leads ?? false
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
  get synced(): number {
    return this.log?.synced ?? 0
  }
  remembered(of: Member): number {
    const known =
      (of as SimulatedMember).identity === null
        ? null
        : this.lives?.of((of as SimulatedMember).identity!.memberId)
    return known?.nonce === of.nonce ? known.batch : -1
  }
  get nonce(): string {
    return this.lives?.life.nonce ?? ''
  }
  get serving(): boolean {
    return this.member !== null
  }
  /** Node numbers of the members, as known to this one. */
  get others(): readonly number[] {
    if (this.member === null) return []
    const ids = new Set(idsOf(this.member.replica.confState))
    return this.members!.directory.members.filter((m) => ids.has(m.id)).map((m) => numberOfAddress(m.address))
  }

  /** Node numbers of the voters, with one list per half of a joint configuration. */
  get sets(): readonly (readonly number[])[] {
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
    if (this.handle > 0) this.place.core.destroy(this.handle)
  }

  private async run(): Promise<void> {
    const { place, network: air, swarm } = this
    place.control.setState(STARTING)
    const log = canaryLog(place.canary, await openLog(place.disk, { group: 0, loose: false }))
    this.log = log
    this.bootstrap = simulatedBootstrap(
      place,
      log,
      (address, question) => air.ask(address, question),
      (ms) => this.pause(ms),
    )
    const identity = await this.bootstrap.run()
    this.identity = identity
    place.identified(identity.memberId)
    const members = new MembersMachine(
      observedMachine(place, swarm, () => this.member),
      firstDirectory(identity),
      (id) => this.forget(id),
    )
    this.members = members
    await restoreSnapshot(log, members)
    const incarnation = await log.nextIncarnation()
    place.witness.incarnation(incarnation)
    place.note('restored', log.snapshot?.index ?? 0, incarnation)
    place.witness.restored(log.snapshot?.index ?? 0)
    const nonce = place.random.word().toString(16)
    const life = { nonce, incarnation, began: log.began, lastIndex: log.lastIndex }
    this.lives = new IncarnationRegistry(identity.memberId, life, log.lives)
    this.feed = feedOf(place, swarm, identity, incarnation, () => this.isBootstrapped())
    const draining = (): boolean => false
    this.roster = new Roster({ members, draining, level: () => place.store.level, alone: 0 })
    const member = this.makeMember(identity, incarnation, log, members)
    this.member = member
    this.controller = new MembershipController({
      identity,
      view: () => viewOf(place, identity, member, members, air, this.reports!),
      level: () => place.store.level,
      propose: (change) => member.proposeConfChange(change),
      transfer: (to) => member.transfer(to, place.clock.now()),
      changed: () => place.note('members', ...new Set(this.sets.flat())),
    })
    this.reports = memberReportsOf(identity, log, member, this.lives, air)
    this.connect(identity, log, member)
    air.follow(members.directory, identity.memberId)
    this.abandonLate(0)
    await drive(this.surroundings(log, member), newDriveStats()).catch((error: unknown) =>
      this.refused(error, log),
    )
    await this.end(log, member)
  }

  /** Persists a rejection of this incarnation and rethrows, as in replica-thread/running.ts. */
  private async refused(error: unknown, log: LogStore): Promise<never> {
    if (error instanceof IncarnationRejected) {
      this.lives!.condemn(error.message)
      await this.lives!.save(log)
    }
    throw error
  }

  /** Returns true if a graceful stop can finish, as in replica-thread/ending.ts. */
  private mayEnd(): boolean {
    const { ending, place } = this
    const member = this.member!
    if (ending === null) return false
    const nowMs = place.clock.now()
    if (nowMs >= ending.byMs || this.log!.failed !== null) return true
    if (!ending.moved && member.replica.leads && !member.replica.alone) {
      ending.moved = true
      void member.transfer(0, nowMs)
    }
    return !member.transferring && (this.feed!.idle || member.removed)
  }

  private async end(log: LogStore, member: ReplicaMember<PendingRingBatch>): Promise<void> {
    const { place, feed, transfers } = this
    place.control.setState(STOPPING)
    member.replica.proposals.abandon()
    feed!.refuseWaiting()
    feed!.tell()
    place.wakeFrontEnd()
    await transfers!.stop()
    await member.replica.snapshots.running
    await log.close()
    if (!this.stopped) place.stopped()
  }

  private makeMember(
    identity: Identity,
    incarnation: number,
    log: LogStore,
    machine: MembersMachine,
  ): ReplicaMember<PendingRingBatch> {
    const { place, network: air } = this
    return new ReplicaMember<PendingRingBatch>(
      {
        // Capture the group's handle, so that it can be destroyed when the process ends.
        core: { ...place.core, create: (options) => (this.handle = place.core.create(options)) },
        ...{ group: 0, id: identity.memberId, incarnation, log, machine, feed: this.feed!, transport: air },
        snapshots: {
          offer: (to, message) => {
            if (place.canary !== 'sends-no-snapshots') this.transfers!.offer(to, message)
          },
          arrived: (from, message) => this.transfers!.arrived(from, message),
        },
        ...{ keepaliveMs: KEEPALIVE_MS, missed: MISSED, lingerMs: LINGER_MS, requestTimeoutMs: COMMIT_TIMEOUT_MS },
        ...{ loose: false, snapshotLogBytes: place.snapshotLogBytes, preferHighest: place.preferHighest },
        fresh: incarnation === 1 || place.canary === 'votes-after-restart',
        level: () => place.store.level,
        preference: (id) => this.roster!.preference(id),
        onLeading: (leads) => {
          place.note(leads ? 'leads' : 'leadsNoMore', this.term)
          this.lives!.leads(leads, (id, nonce) => this.network.isHere(id, nonce))
          if (!leads) this.transfers?.only(null)
        },
        onConfState: (confState, entry) => this.configured(confState, entry),
      },
      place.clock.now(),
    )
  }

  private connect(identity: Identity, log: LogStore, member: ReplicaMember<PendingRingBatch>): void {
    const { place, network: air } = this
    const { clock } = place
    const { replica } = member
    this.transfers = new Transfers({
      group: 0,
      log,
      transport: air,
      now: () => clock.now(),
      breathe: () => this.pause(PART_DELAY_MS),
      report: (to, ok) => this.wakeAfter(() => member.reportSnapshot(to, ok)),
      pin: (index) => replica.snapshots.pin(index),
      retake: () => void replica.snapshots.take(replica.applied, replica.confState).catch(() => {}),
      term: () => replica.status.term,
      commit: () => replica.status.commit,
      install: (message, record) => this.wakeAfter(() => member.stepSnapshot(message, record, clock.now())),
      partBytes: PART_BYTES,
    })
    const { lives, reports: bulletin } = this
    air.serve(identity.clusterId, identity.memberId, lives!.life, {
      frame: (frame) => {
        const report = bulletin!.take(frame)
        const { leader, term } = replica.status
        const by = frame.from === leader && frame.term === term ? { id: leader, term } : null
        if (report !== null) for (const id of lives!.told(report.lives, by)) air.turnOut(id)
        member.receive(frame, clock.now())
      },
      received: () => this.wakeAfter(() => this.publish()),
      stamp: (to, stamp) => member.stamp(to, stamp),
      admit: (hello, rival) =>
        canaryRejection(place.canary, place.random) ??
        admission(this.members!.directory, replica.confState, replica.applied, hello) ??
        canaryIncarnation(place.canary, admitIncarnation(lives!, replica, hello, rival)) ??
        admitClusterVersion(member.peers, place.store.level, hello),
      connected: (id) => this.wakeAfter(() => member.connected(id)),
      started: (id) => member.peerStarted(id),
      refused: (_id, rejection) => {
        if (rejection.final === true) this.wakeAfter(() => member.refuse(rejection.sentence))
        if (rejection.code !== 'removed member') return
        place.witness.dismissed()
        member.leave(clock.now())
      },
      stream: (begin) => this.transfers!.stream(begin),
      standing: (said) => lives!.standing(said),
      leader: () => replica.status.leader,
      question: (question) => this.controller!.answer(question),
    })
  }

  private wakeAfter(what: () => void): void {
    // Ignore callbacks that arrive after the process has ended.
    if (this.stopped) return
    what()
    this.wakeUp?.()
  }

  private configured(confState: ConfState, entry: Entry | null): void {
    const { members, network: air, identity } = this
    this.configuring = entry?.index ?? 0
    members!.configured(confState, entry)
    this.roster!.rank()
    this.transfers?.only(new Set(idsOf(confState)))
    air.follow(members!.directory, identity!.memberId)
  }

  private forget(id: number): void {
    this.swarm.forgetMember(id)
    this.lives!.forget(id)
    this.place.witness.forgot(id, this.configuring)
  }

  private surroundings(log: LogStore, member: ReplicaMember<PendingRingBatch>): Parameters<typeof drive>[0] {
    const { clock } = this.place
    return {
      member,
      log,
      now: () => clock.now(),
      between: (nowMs) => this.between(nowMs),
      published: () => this.publish(),
      sleep: () => this.sleep(),
      pause: (ms) => this.pause(ms),
      failing: (error) => {
        this.diskFails = error !== null
      },
      ended: () => this.mayEnd(),
    }
  }

  /** Publishes the member's current state to the front end and the checkers. */
  private publish(): void {
    const { place, member } = this
    const { control, clock } = place
    const { role, term, leader } = member!.replica.status
    const now = `${role} ${term} ${leader}`
    if (now !== this.role) {
      this.role = now
      place.witness.role(role, term, this.network.numberOf(leader))
    }
    const leaseCanary = member!.replica.leads ? 'lease-not-checked' : 'follower-needs-no-lease'
    const unchecked = place.canary === leaseCanary
    control.setLeaseUntil(unchecked ? Number.POSITIVE_INFINITY : member!.leaseUntilMs)
    const full = member!.refusing || this.diskFails
    if (control.diskFull !== full) control.setDiskFull(full)
    const serving =
      this.isBootstrapped() && this.ending === null && (unchecked || member!.mayAnswer(clock.now()))
    if (!serving) {
      if (control.state === SERVING) control.setState(WAITING)
      return
    }
    if (control.state === SERVING) return
    control.setState(SERVING)
    place.wakeFrontEnd()
  }

  private isBootstrapped(): boolean {
    this.bootstrapped ||= clusterIdOf(this.place.store) !== ''
    return this.bootstrapped
  }

  /** Runs work outside Raft between loop iterations. */
  private between(nowMs: number): void {
    const { transfers, controller: desk, member } = this
    if (transfers!.due() <= nowMs) transfers!.turn(nowMs)
    if (nowMs < this.nextMaintenanceMs) return
    this.nextMaintenanceMs = nowMs + MAINTENANCE_MS
    this.reports!.tell(nowMs)
    void this.lives!.save(this.log!)
    if (!member!.replica.leads) return
    if (desk!.due <= nowMs) void desk!.turn(nowMs).catch(() => {})
    leaderTurn(this.place, member!, this.members!.directory, KEEPALIVE_MS * MISSED)
  }

  private async sleep(): Promise<void> {
    const { clock, stir } = this.place
    const nowMs = clock.now()
    const dueMs = this.member!.due(nowMs)
    if (dueMs <= nowMs) return
    const byMs = this.ending?.byMs ?? dueMs
    const untilMs = Math.max(nowMs, Math.min(dueMs, this.transfers!.due(), byMs))
    return new Promise((resolve) => {
      const wake = (): void => {
        clock.cancel(timer)
        this.wakeUp = null
        stir()
        resolve()
      }
      const timer = clock.after(untilMs - nowMs, wake)
      this.wakeUp = wake
    })
  }

  private pause(ms: number): Promise<void> {
    const { clock, stir } = this.place
    return new Promise((resolve) => {
      clock.after(ms, () => {
        stir()
        resolve()
      })
    })
  }

  private abandonLate(turn: number): void {
    const { clock, stir } = this.place
    clock.after(HOUSEKEEPING_MS, () => {
      this.member!.abandonLate(clock.now())
      if (turn % FLUSH_EVERY === 0 && this.log!.failed === null) {
        stir()
        void this.log!.flush().catch(() => {})
      }
      this.abandonLate(turn + 1)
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

  left(member: number): void {
    if (!this.stopped) this.network.left(member)
  }

  finish(): void {
    const { place } = this
    if (this.member === null) place.stopped()
    this.ending ??= { byMs: place.clock.now() + STOP_WAIT_MS, moved: false }
    this.wakeUp?.()
  }

  change(request: MembershipRequest): void {
    if (this.controller === null || !this.leads) return
    this.place.note('change', CHANGES.indexOf(request.kind))
    void this.controller.request(request)
    this.wakeUp?.()
  }
}

export const CHANGES = ['add', 'promote', 'demote', 'remove', 'transfer'] as const

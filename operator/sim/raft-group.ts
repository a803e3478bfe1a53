// A simplified model of the replicas and their Raft group: disks, processes, elections, membership changes by
// the tracker's rules, and replication progress. It holds the ground truth, including which entries were
// acknowledged. A log is modeled only by its last index; the tracker's own simulator covers Raft in detail.

import type { Random } from '@skep/testing/sim/random.ts'
import type { MembershipRequestOutcome } from '../api/clients.ts'
import type { RaftMember, ReplicaStatusReport } from '../api/observed.ts'
import { largestOddAtMost, majorityOf } from '../api/units.ts'

/** The Raft state on a simulated replica's volume, or null if the volume is empty. */
export type RaftStateOnDisk = {
  clusterID: string
  memberID: string
  lastLogIndex: number
  term: number
} | null

export type ReplicaProcess = {
  readonly podName: string
  readonly podUid: string
  readonly claimUid: string
  readonly startedAtMs: number
  /** True if the process can communicate with other replicas and the operator. */
  isReachable: boolean
  /** True from the failure of its node until the process next reads the network keys. */
  hasMissedSecretReload?: boolean
  readonly mayBootstrapCluster: boolean
  readonly networkKeys: { keyIds: readonly string[] }
  readonly skepVersion: string
  readonly memoryMiB: number
  /** The size to which the process agrees to grow the table, or 0 for none. */
  readonly offeredMiB: number
  isDraining: boolean
}

export type SimulatedRaftMember = { readonly id: string; readonly name: string; isVoter: boolean }
type PendingMembershipChange = {
  readonly earliestCommitAtMs: number
  /** The membership after the change, or null if the voters do not change. */
  readonly membersAfterChange: readonly SimulatedRaftMember[] | null
  readonly applyChange: (nowMs: number) => void
}

const MAX_CAUGHT_UP_LAG_ENTRIES = 256
/** Failure detection timeout: the heartbeat interval times the number of missed heartbeats. */
const LEADER_FAILURE_DETECTION_MS = 2000
/** Duration of an election after the failure is detected. */
const ELECTION_DURATION_MS = 1500
/** Startup time during which a new process does not respond. */
const PROCESS_STARTUP_MS = 1000

/** Until its code is compiled, a new process needs twice the CPU time. */
const SLOW_START_MS = 25_000

export class RaftGroup {
  readonly disksByClaimUid = new Map<string, RaftStateOnDisk>()
  readonly processesByPodUid = new Map<string, ReplicaProcess>()
  members: SimulatedRaftMember[] = []
  readonly removedMemberIds = new Set<string>()
  clusterID = ''
  term = 0
  leaderId: string | null = null
  /** Index of the last log entry. */
  lastLogIndex = 0
  /** Highest index acknowledged to clients. Entries up to it must never be lost. */
  lastAcknowledgedIndex = 0
  /** The memory that the swarm table needs at every member. It never shrinks. */
  tableMiB = 0
  pendingMembershipChange: PendingMembershipChange | null = null
  invariantViolation: string | null = null
  /** Number of clusters bootstrapped so far. More than one violates an invariant. */
  clusterBootstrapCount = 0
  /** The clients' load, in multiples of what one replica can serve. */
  load = 0
  private readonly lastContactAtMsByMember = new Map<string, number>()
  private readonly lastCaughtUpAtMsByMember = new Map<string, number>()
  private leaderlessSinceMs: number | null = null
  private lastAssignedMemberId = 100
  private readonly random: Random

  constructor(random: Random) {
    this.random = random
  }

  diskOf(p: ReplicaProcess): RaftStateOnDisk {
    return this.disksByClaimUid.get(p.claimUid) ?? null
  }

  /** Returns the running, reachable process with this member ID, or null if there is none. */
  liveProcessOfMember(id: string, nowMs: number): ReplicaProcess | null {
    for (const p of this.processesByPodUid.values())
      if (
        p.isReachable &&
        nowMs - p.startedAtMs >= PROCESS_STARTUP_MS &&
        this.diskOf(p)?.memberID === id &&
        this.diskOf(p)?.clusterID === this.clusterID
      )
        return p
    return null
  }

  voters(): SimulatedRaftMember[] {
    return this.members.filter((m) => m.isVoter)
  }

  aliveVoters(nowMs: number): SimulatedRaftMember[] {
    return this.voters().filter((m) => this.liveProcessOfMember(m.id, nowMs) !== null)
  }

  matchIndexOf(id: string, nowMs: number): number {
    const p = this.liveProcessOfMember(id, nowMs)
    return p === null ? 0 : (this.diskOf(p)?.lastLogIndex ?? 0)
  }

  /** Advances the group by one time step. */
  advanceOneTick(nowMs: number): void {
    this.bootstrapOrJoin(nowMs)
    this.electLeaderIfNeeded(nowMs)
    if (this.leaderId === null) return
    const leader = this.liveProcessOfMember(this.leaderId, nowMs)
    if (leader === null) return
    this.appendAndReplicateEntries(nowMs)
    this.growTable(nowMs)
    if (
      this.pendingMembershipChange !== null &&
      nowMs >= this.pendingMembershipChange.earliestCommitAtMs &&
      this.canCommitMembershipChange(this.pendingMembershipChange, nowMs)
    ) {
      const { applyChange } = this.pendingMembershipChange
      this.pendingMembershipChange = null
      applyChange(nowMs)
    }
    if (this.pendingMembershipChange === null) this.replaceLostMembers(nowMs)
  }

  /** Grows the table once every member runs and agrees. */
  private growTable(nowMs: number): void {
    const offers = this.members.map((m) => this.liveProcessOfMember(m.id, nowMs)?.offeredMiB ?? 0)
    this.tableMiB = Math.max(this.tableMiB, Math.min(...offers))
  }

  private hasQuorum(nowMs: number): boolean {
    return this.aliveVoters(nowMs).length >= majorityOf(this.voters().length)
  }

  /** A joint consensus change needs a majority of both the old and the new voters. */
  private canCommitMembershipChange({ membersAfterChange }: PendingMembershipChange, nowMs: number): boolean {
    return (
      this.hasQuorum(nowMs) && (membersAfterChange === null || this.hasQuorumAmong(membersAfterChange, nowMs))
    )
  }

  private bootstrapOrJoin(nowMs: number): void {
    for (const p of this.processesByPodUid.values()) {
      if (this.diskOf(p) !== null || nowMs - p.startedAtMs < PROCESS_STARTUP_MS || !p.isReachable) continue
      if (p.mayBootstrapCluster) this.bootstrapCluster(p)
      else if (
        this.leaderId !== null &&
        this.liveProcessOfMember(this.leaderId, nowMs) !== null &&
        this.pendingMembershipChange === null
      )
        this.beginJoinAsLearner(p, nowMs)
    }
  }

  private bootstrapCluster(p: ReplicaProcess): void {
    this.clusterBootstrapCount++
    if (this.clusterBootstrapCount > 1)
      this.invariantViolation = `a second cluster was bootstrapped by ${p.podName}`
    this.clusterID = `c${this.clusterBootstrapCount}`
    const id = String(++this.lastAssignedMemberId)
    this.members = [{ id, name: p.podName, isVoter: true }]
    this.term = 1
    this.tableMiB = p.memoryMiB
    this.leaderId = id
    this.lastLogIndex = this.lastAcknowledgedIndex = 1
    this.disksByClaimUid.set(p.claimUid, {
      clusterID: this.clusterID,
      memberID: id,
      lastLogIndex: 1,
      term: 1,
    })
  }

  private beginJoinAsLearner(p: ReplicaProcess, nowMs: number): void {
    const named = this.members.filter((m) => m.name === p.podName)
    if (named.some((m) => this.liveProcessOfMember(m.id, nowMs) !== null) || !this.hasQuorum(nowMs)) return
    const id = String(++this.lastAssignedMemberId)
    this.pendingMembershipChange = {
      earliestCommitAtMs: nowMs + this.random.between(50, 800),
      membersAfterChange: null,
      applyChange: () => {
        for (const m of named.filter((o) => !o.isVoter)) this.removedMemberIds.add(m.id)
        this.members = this.members.filter((m) => m.isVoter || m.name !== p.podName)
        this.members.push({ id, name: p.podName, isVoter: false })
        this.lastContactAtMsByMember.set(id, nowMs)
        if (this.disksByClaimUid.get(p.claimUid) == null)
          this.disksByClaimUid.set(p.claimUid, {
            clusterID: this.clusterID,
            memberID: id,
            lastLogIndex: 0,
            term: this.term,
          })
      },
    }
  }

  private electLeaderIfNeeded(nowMs: number): void {
    if (this.members.length === 0) return
    const up = this.aliveVoters(nowMs)
    if (
      this.leaderId !== null &&
      this.liveProcessOfMember(this.leaderId, nowMs) !== null &&
      up.length >= majorityOf(this.voters().length)
    ) {
      this.leaderlessSinceMs = null
      return
    }
    this.leaderlessSinceMs ??= nowMs
    if (nowMs - this.leaderlessSinceMs < LEADER_FAILURE_DETECTION_MS + ELECTION_DURATION_MS) {
      if (nowMs - this.leaderlessSinceMs >= LEADER_FAILURE_DETECTION_MS) this.leaderId = null
      return
    }
    this.leaderId = null
    if (up.length < majorityOf(this.voters().length)) return
    const best = up.sort(
      (a, b) => this.matchIndexOf(b.id, nowMs) - this.matchIndexOf(a.id, nowMs) || (a.name < b.name ? 1 : -1),
    )[0]!
    this.becomeLeader(best.id, nowMs)
  }

  private becomeLeader(id: string, nowMs: number): void {
    const match = this.matchIndexOf(id, nowMs)
    if (match < this.lastAcknowledgedIndex)
      this.invariantViolation = `${this.lastAcknowledgedIndex - match} acknowledged entries are lost: leader ${id} has ${match} of ${this.lastAcknowledgedIndex}`
    this.leaderId = id
    this.term++
    this.lastLogIndex = match
    this.leaderlessSinceMs = null
  }

  private appendAndReplicateEntries(nowMs: number): void {
    this.lastLogIndex += this.random.between(0, 20)
    for (const m of this.members) {
      const p = this.liveProcessOfMember(m.id, nowMs)
      if (p === null) continue
      this.lastContactAtMsByMember.set(m.id, nowMs)
      const disk = this.diskOf(p)!
      disk.term = this.term
      const behind = this.lastLogIndex - disk.lastLogIndex
      // A member that is far behind needs several ticks to catch up, while up to 40 entries take one tick.
      disk.lastLogIndex = Math.min(
        this.lastLogIndex,
        disk.lastLogIndex +
          Math.max(40, Math.ceil(behind * (m.id === this.leaderId ? 1 : this.random.nextFraction()))),
      )
      if (behind <= MAX_CAUGHT_UP_LAG_ENTRIES) this.lastCaughtUpAtMsByMember.set(m.id, nowMs)
    }
    const have = this.voters()
      .map((m) => this.matchIndexOf(m.id, nowMs))
      .sort((a, b) => b - a)
    this.lastAcknowledgedIndex = Math.max(this.lastAcknowledgedIndex, have[majorityOf(have.length) - 1] ?? 0)
  }

  /**
   * Models the leader's automatic replacement of a lost member by a new one with the same name. A voter is
   * replaced only after its successor has caught up.
   */
  private replaceLostMembers(nowMs: number): void {
    for (const m of this.members.filter(
      (o) => !o.isVoter && this.liveProcessOfMember(o.id, nowMs) !== null,
    )) {
      const lost = this.members.find(
        (o) => o.name === m.name && this.liveProcessOfMember(o.id, nowMs) === null,
      )
      if (lost === undefined || (lost.isVoter && !this.isCaughtUp(m, nowMs))) continue
      const next = this.members
        .filter((o) => o.id !== lost.id)
        .map((o) => (o.id === m.id ? { ...o, isVoter: lost.isVoter } : o))
      if (this.hasQuorumAmong(next, nowMs)) this.beginMembershipChange(next, nowMs)
      return
    }
  }

  private hasQuorumAmong(members: readonly SimulatedRaftMember[], nowMs: number): boolean {
    const voters = members.filter((m) => m.isVoter)
    return (
      voters.filter((m) => this.liveProcessOfMember(m.id, nowMs) !== null).length >= majorityOf(voters.length)
    )
  }

  private beginMembershipChange(members: readonly SimulatedRaftMember[], nowMs: number): void {
    if (this.pendingMembershipChange !== null) this.invariantViolation = 'two concurrent membership changes'
    this.pendingMembershipChange = {
      earliestCommitAtMs: nowMs + this.random.between(50, 800),
      membersAfterChange: members,
      applyChange: (now) => {
        // Bring every live voter up to date: a membership change commits only once the voters have its log
        // entry, and therefore all earlier entries.
        for (const m of members.filter((o) => o.isVoter)) {
          const p = this.liveProcessOfMember(m.id, now)
          if (p !== null) this.diskOf(p)!.lastLogIndex = this.lastLogIndex
        }
        const gone = this.members.filter((m) => !members.some((o) => o.id === m.id))
        for (const m of gone) this.removedMemberIds.add(m.id)
        this.members = members.map((m) => ({ ...m }))
        const voters = this.voters().length
        if (voters % 2 === 0)
          this.invariantViolation = `a membership change left an even number of voters (${voters})`
        if (this.voters().some((m) => m.id === this.leaderId)) return
        // A leader that leaves the voters transfers its role during the joint change, without an election.
        const [successor] = this.aliveVoters(now)
        if (successor === undefined) this.leaderId = null
        else this.becomeLeader(successor.id, now)
      },
    }
  }

  private isCaughtUp(m: SimulatedRaftMember, nowMs: number): boolean {
    return (
      this.liveProcessOfMember(m.id, nowMs) !== null &&
      this.lastLogIndex - this.matchIndexOf(m.id, nowMs) <= MAX_CAUGHT_UP_LAG_ENTRIES
    )
  }

  /** Handles a control request to this process as the tracker would. */
  handleControlRequest(
    p: ReplicaProcess,
    nowMs: number,
    request: {
      kind: 'promote' | 'demote' | 'remove' | 'transfer'
      ids: readonly string[]
      successorIds?: readonly string[]
    },
  ): MembershipRequestOutcome {
    const retry = (message: string): MembershipRequestOutcome => ({ kind: 'retry', message })
    const rejected = (message: string): MembershipRequestOutcome => ({ kind: 'rejected', message })
    const done = (message: string): MembershipRequestOutcome => ({ kind: 'done', message })
    const self = this.diskOf(p)?.memberID
    if (self === undefined || self !== this.leaderId) return retry('this replica is not the leader')
    if (this.pendingMembershipChange !== null) return retry('a membership change is in progress')
    if (!this.hasQuorum(nowMs)) return rejected('the cluster has no quorum')
    const found = request.ids.map((id) => this.members.find((m) => m.id === id))
    if (found.some((m) => m === undefined)) return rejected('no such member')
    const who = found as SimulatedRaftMember[]
    const voting = (ids: readonly string[], is: boolean): SimulatedRaftMember[] =>
      this.members.map((m) => (ids.includes(m.id) ? { ...m, isVoter: is } : { ...m }))
    switch (request.kind) {
      case 'promote': {
        if (who.every((m) => m.isVoter)) return done('already a voter')
        if (who.some((m) => !m.isVoter && !this.isCaughtUp(m, nowMs)))
          return rejected('cannot promote a learner that has not caught up')
        return this.tryMembershipChange(voting(request.ids, true), nowMs)
      }
      case 'demote': {
        if (who.every((m) => !m.isVoter)) return done('already a learner')
        const successors = this.members.filter((m) => request.successorIds?.includes(m.id))
        if (successors.some((m) => !this.isCaughtUp(m, nowMs)))
          return rejected('a successor has not caught up')
        if (successors.length === 0 && who.some((m) => m.id === self))
          return retry('transferring leadership first')
        const next = voting(request.ids, false)
        for (const m of next) m.isVoter ||= successors.some(({ id }) => id === m.id)
        return this.tryMembershipChange(next, nowMs)
      }
      case 'transfer': {
        const to = who[0]!
        if (to.id === self) return done('already the leader')
        if (!to.isVoter || !this.isCaughtUp(to, nowMs)) return rejected('the target cannot become leader now')
        // The target of a leadership transfer receives all log entries before it starts its election.
        const disk = this.diskOf(this.liveProcessOfMember(to.id, nowMs)!)!
        disk.lastLogIndex = this.lastLogIndex
        this.becomeLeader(to.id, nowMs)
        return done('leadership transferred')
      }
      case 'remove':
        return this.handleRemoveMemberRequest(who[0]!, self, nowMs)
    }
  }

  private handleRemoveMemberRequest(
    m: SimulatedRaftMember,
    self: string,
    nowMs: number,
  ): MembershipRequestOutcome {
    const rest = this.members.filter((o) => o.id !== m.id).map((o) => ({ ...o }))
    if (rest.length === 0) return { kind: 'rejected', message: 'cannot remove the only member' }
    const voters = rest.filter((o) => o.isVoter)
    const promotable = rest.filter((o) => !o.isVoter && this.isCaughtUp(o, nowMs))
    if (!m.isVoter) return this.tryMembershipChange(rest, nowMs)
    if (voters.length > 0 && m.id === self) {
      const to = voters.find((o) => this.isCaughtUp(o, nowMs))
      if (to === undefined) return { kind: 'rejected', message: 'no voter can become leader' }
      this.becomeLeader(to.id, nowMs)
      return { kind: 'retry', message: 'transferring leadership first' }
    }
    if (voters.length % 2 === 0 && promotable[0] !== undefined) promotable[0].isVoter = true
    else if (voters.length === 0)
      return { kind: 'rejected', message: 'cannot remove the only voter: no learner has caught up' }
    else if (voters.length % 2 === 0) {
      const back = voters.filter((o) => o.id !== self)
      const dead = back.find((o) => this.liveProcessOfMember(o.id, nowMs) === null) ?? back.at(-1)
      if (dead !== undefined) dead.isVoter = false
    }
    return this.tryMembershipChange(rest, nowMs)
  }

  private tryMembershipChange(
    members: readonly SimulatedRaftMember[],
    nowMs: number,
  ): MembershipRequestOutcome {
    const voters = members.filter((m) => m.isVoter).length
    if (voters !== largestOddAtMost(voters))
      return { kind: 'rejected', message: `the number of voters must be odd, not ${voters}` }
    if (!this.hasQuorumAmong(members, nowMs))
      return { kind: 'rejected', message: 'too few voters would remain alive' }
    this.beginMembershipChange(members, nowMs)
    return { kind: 'done', message: 'done' }
  }

  /**
   * Models `skep ctl recover --force` on a stopped replica's volume. Returns an error message, or '' on
   * success.
   */
  forceSingleMemberCluster(claimUid: string): string {
    const disk = this.disksByClaimUid.get(claimUid)
    if (disk == null || !this.members.some((m) => m.id === disk.memberID)) return 'not a member'
    const better = this.voters().find((m) => this.lastLogIndexOnDisk(m.id) > disk.lastLogIndex)
    if (better !== undefined && disk.lastLogIndex < this.lastAcknowledgedIndex)
      this.invariantViolation = `recovery used a log with ${disk.lastLogIndex} of ${this.lastAcknowledgedIndex} acknowledged entries, although ${better.name} had a longer log`
    for (const m of this.members) if (m.id !== disk.memberID) this.removedMemberIds.add(m.id)
    this.members = [{ ...this.members.find((m) => m.id === disk.memberID)!, isVoter: true }]
    this.pendingMembershipChange = null
    this.leaderId = null
    this.term++
    this.lastLogIndex = disk.lastLogIndex
    // By requesting recovery, the user accepted losing the log entries that this volume does not have.
    this.lastAcknowledgedIndex = disk.lastLogIndex
    return ''
  }

  private lastLogIndexOnDisk(id: string): number {
    for (const disk of this.disksByClaimUid.values()) if (disk?.memberID === id) return disk.lastLogIndex
    return 0
  }

  /** Returns a replica's status report. */
  statusReportOf(p: ReplicaProcess, nowMs: number): ReplicaStatusReport {
    const disk = this.diskOf(p)
    const joined = disk !== null
    const isLeader = joined && disk.memberID === this.leaderId
    const removed = joined && this.removedMemberIds.has(disk.memberID)
    const isReady = this.isProcessReady(p, nowMs)
    return {
      name: p.podName,
      skepVersion: p.skepVersion,
      isReady,
      notReadyReason: isReady ? '' : 'not caught up',
      bootstrapPendingReason: joined ? '' : 'no cluster member has responded yet',
      isDraining: p.isDraining,
      networkKeyIds: p.networkKeys.keyIds,
      clusterID: disk?.clusterID ?? '',
      memberID: disk?.memberID ?? '0',
      leaderID: (joined && this.leaderId) || '0',
      isLeader,
      term: disk?.term ?? 0,
      commitIndex: Math.min(this.lastAcknowledgedIndex, disk?.lastLogIndex ?? 0),
      lastLogIndex: disk?.lastLogIndex ?? 0,
      isMembershipChanging: isLeader && this.pendingMembershipChange !== null,
      removalReason: removed ? 'removed' : '',
      members:
        joined && !removed ? this.members.map((m) => this.reportedStateOfMember(m, isLeader, nowMs)) : [],
      certificate: null,
      announcesPerSecond: 0,
      ...(isReady && this.load > 0 && { utilization: this.utilizationOf(p, nowMs) }),
      announceCount: 0,
      privateIpAnnounceCount: 0,
      torrentCount: 0,
      peerCount: 0,
      swarmTableUsedFraction: 0,
      ...(joined && {
        tableMemoryBytes: this.tableMiB * 2 ** 20,
        offeredMemoryBytes: p.offeredMiB * 2 ** 20,
      }),
      isDiskFull: false,
    }
  }

  private utilizationOf({ startedAtMs }: ReplicaProcess, nowMs: number) {
    const serving = [...this.processesByPodUid.values()].filter((p) => this.isProcessReady(p, nowMs))
    const share = (this.load / serving.length) * (nowMs - startedAtMs < SLOW_START_MS ? 2 : 1)
    return { serving: Math.min(1, share), commits: 0, droppedShare: 0, webSockets: 0 }
  }

  private reportedStateOfMember(m: SimulatedRaftMember, isLeader: boolean, nowMs: number): RaftMember {
    const lost = m.isVoter ? undefined : this.members.find((o) => o.isVoter && o.name === m.name)
    return {
      id: m.id,
      name: m.name,
      isVoter: m.isVoter,
      lagEntries:
        isLeader && this.liveProcessOfMember(m.id, nowMs) !== null
          ? Math.max(0, this.lastLogIndex - this.matchIndexOf(m.id, nowMs))
          : null,
      lastContactMsAgo:
        isLeader && this.lastContactAtMsByMember.has(m.id)
          ? nowMs - this.lastContactAtMsByMember.get(m.id)!
          : null,
      replacedMemberID:
        lost !== undefined && this.liveProcessOfMember(lost.id, nowMs) === null ? lost.id : '0',
      isDiskFailing: false,
      isDraining: this.liveProcessOfMember(m.id, nowMs)?.isDraining ?? false,
    }
  }

  /**
   * Models GET /readyz: the replica was caught up within the last ten seconds and is neither removed nor
   * draining.
   */
  isProcessReady(p: ReplicaProcess, nowMs: number): boolean {
    const disk = this.diskOf(p)
    if (disk === null || this.removedMemberIds.has(disk.memberID) || p.isDraining) return false
    return nowMs - (this.lastCaughtUpAtMsByMember.get(disk.memberID) ?? Number.NEGATIVE_INFINITY) < 10_000
  }
}

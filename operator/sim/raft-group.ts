// A simplified model of the replicas and their Raft group: disks, processes, elections, membership changes by
// the tracker's rules, and replication progress. It holds the ground truth, including which entries were
// acknowledged. A log is modeled only by its last index; the tracker's own simulator covers Raft in detail.

import type { Random } from '@skep/testing/sim/random.ts'
import type { MemberResponse } from '../api/clients.ts'
import type { MemberReport, RaftMember } from '../api/observed.ts'
import { largestOddAtMost, majority } from '../api/units.ts'

/** Contents of a volume, or null if it is empty. */
export type Disk = { clusterID: string; memberID: string; lastLogIndex: number; term: number } | null

export type ReplicaProcess = {
  readonly pod: string
  readonly podUid: string
  readonly claimUid: string
  readonly startedAtMs: number
  /** True if the process can communicate with other replicas and the operator. */
  reachable: boolean
  readonly mayBootstrapCluster: boolean
  readonly networkKeys: { names: readonly string[] }
  readonly version: string
  draining: boolean
}

export type Member = { readonly id: string; readonly name: string; voter: boolean }
type PendingMembershipChange = {
  readonly earliestCommitAtMs: number
  /** The membership after the change, or null if the voters do not change. */
  readonly nextMembers: readonly Member[] | null
  readonly apply: (nowMs: number) => void
}

const MAX_CAUGHT_UP_LAG_ENTRIES = 256
/** Failure detection timeout: the heartbeat interval times the number of missed heartbeats. */
const FAILURE_DETECTION_MS = 2000
/** Duration of an election after the failure is detected. */
const ELECTION_MS = 1500
/** Startup time during which a new process does not respond. */
const PROCESS_STARTUP_MS = 1000

export class RaftGroup {
  readonly disksByClaimUid = new Map<string, Disk>()
  readonly processesByPodUid = new Map<string, ReplicaProcess>()
  members: Member[] = []
  readonly removed = new Set<string>()
  clusterID = ''
  term = 0
  leaderId: string | null = null
  /** Index of the last log entry. */
  lastLogIndex = 0
  /** Highest index acknowledged to clients. Entries up to it must never be lost. */
  lastAcknowledgedIndex = 0
  pendingMembershipChange: PendingMembershipChange | null = null
  invariantViolation: string | null = null
  /** Number of clusters bootstrapped so far. More than one is a violation. */
  bootstrapCount = 0
  private readonly lastContactAtMsByMember = new Map<string, number>()
  private readonly lastCaughtUpAtMsByMember = new Map<string, number>()
  private leaderlessSinceMs: number | null = null
  private lastAssignedMemberId = 100
  private readonly random: Random

  constructor(random: Random) {
    this.random = random
  }

  diskOf(p: ReplicaProcess): Disk {
    return this.disksByClaimUid.get(p.claimUid) ?? null
  }

  /** Returns the running, reachable process with this member ID, or null if there is none. */
  liveProcessOf(id: string, nowMs: number): ReplicaProcess | null {
    for (const p of this.processesByPodUid.values())
      if (
        p.reachable &&
        nowMs - p.startedAtMs >= PROCESS_STARTUP_MS &&
        this.diskOf(p)?.memberID === id &&
        this.diskOf(p)?.clusterID === this.clusterID
      )
        return p
    return null
  }

  voters(): Member[] {
    return this.members.filter((m) => m.voter)
  }

  aliveVoters(nowMs: number): Member[] {
    return this.voters().filter((m) => this.liveProcessOf(m.id, nowMs) !== null)
  }

  matchIndexOf(id: string, nowMs: number): number {
    const p = this.liveProcessOf(id, nowMs)
    return p === null ? 0 : (this.diskOf(p)?.lastLogIndex ?? 0)
  }

  /** Advances the group by one time step. */
  tick(nowMs: number): void {
    this.bootstrapOrJoin(nowMs)
    this.elect(nowMs)
    if (this.leaderId === null) return
    const leader = this.liveProcessOf(this.leaderId, nowMs)
    if (leader === null) return
    this.replicate(nowMs)
    if (
      this.pendingMembershipChange !== null &&
      nowMs >= this.pendingMembershipChange.earliestCommitAtMs &&
      this.canCommit(this.pendingMembershipChange, nowMs)
    ) {
      const { apply } = this.pendingMembershipChange
      this.pendingMembershipChange = null
      apply(nowMs)
    }
    if (this.pendingMembershipChange === null) this.replaceLostMembers(nowMs)
  }

  private hasQuorum(nowMs: number): boolean {
    return this.aliveVoters(nowMs).length >= majority(this.voters().length)
  }

  /** A joint consensus change needs a majority of both the old and the new voters. */
  private canCommit({ nextMembers }: PendingMembershipChange, nowMs: number): boolean {
    return this.hasQuorum(nowMs) && (nextMembers === null || this.hasQuorumAmong(nextMembers, nowMs))
  }

  private bootstrapOrJoin(nowMs: number): void {
    for (const p of this.processesByPodUid.values()) {
      if (this.diskOf(p) !== null || nowMs - p.startedAtMs < PROCESS_STARTUP_MS || !p.reachable) continue
      if (p.mayBootstrapCluster) this.createCluster(p)
      else if (
        this.leaderId !== null &&
        this.liveProcessOf(this.leaderId, nowMs) !== null &&
        this.pendingMembershipChange === null
      )
        this.join(p, nowMs)
    }
  }

  private createCluster(p: ReplicaProcess): void {
    this.bootstrapCount++
    if (this.bootstrapCount > 1) this.invariantViolation = `a second cluster was bootstrapped by ${p.pod}`
    this.clusterID = `c${this.bootstrapCount}`
    const id = String(++this.lastAssignedMemberId)
    this.members = [{ id, name: p.pod, voter: true }]
    this.term = 1
    this.leaderId = id
    this.lastLogIndex = this.lastAcknowledgedIndex = 1
    this.disksByClaimUid.set(p.claimUid, {
      clusterID: this.clusterID,
      memberID: id,
      lastLogIndex: 1,
      term: 1,
    })
  }

  private join(p: ReplicaProcess, nowMs: number): void {
    const named = this.members.filter((m) => m.name === p.pod)
    if (named.some((m) => this.liveProcessOf(m.id, nowMs) !== null) || !this.hasQuorum(nowMs)) return
    const id = String(++this.lastAssignedMemberId)
    this.pendingMembershipChange = {
      earliestCommitAtMs: nowMs + this.random.between(50, 800),
      nextMembers: null,
      apply: () => {
        for (const m of named.filter((o) => !o.voter)) this.removed.add(m.id)
        this.members = this.members.filter((m) => m.voter || m.name !== p.pod)
        this.members.push({ id, name: p.pod, voter: false })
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

  private elect(nowMs: number): void {
    if (this.members.length === 0) return
    const up = this.aliveVoters(nowMs)
    if (
      this.leaderId !== null &&
      this.liveProcessOf(this.leaderId, nowMs) !== null &&
      up.length >= majority(this.voters().length)
    ) {
      this.leaderlessSinceMs = null
      return
    }
    this.leaderlessSinceMs ??= nowMs
    if (nowMs - this.leaderlessSinceMs < FAILURE_DETECTION_MS + ELECTION_MS) {
      if (nowMs - this.leaderlessSinceMs >= FAILURE_DETECTION_MS) this.leaderId = null
      return
    }
    this.leaderId = null
    if (up.length < majority(this.voters().length)) return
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
    for (const m of this.members) this.lastContactAtMsByMember.set(m.id, nowMs)
  }

  private replicate(nowMs: number): void {
    this.lastLogIndex += this.random.between(0, 20)
    for (const m of this.members) {
      const p = this.liveProcessOf(m.id, nowMs)
      if (p === null) continue
      this.lastContactAtMsByMember.set(m.id, nowMs)
      const disk = this.diskOf(p)!
      disk.term = this.term
      const behind = this.lastLogIndex - disk.lastLogIndex
      // A large backlog takes several ticks, while new entries replicate almost immediately.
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
    this.lastAcknowledgedIndex = Math.max(this.lastAcknowledgedIndex, have[majority(have.length) - 1] ?? 0)
  }

  /**
   * Models the leader's automatic replacement of a lost member by a new one with the same name. A voter is
   * replaced only after its successor has caught up.
   */
  private replaceLostMembers(nowMs: number): void {
    for (const m of this.members.filter((o) => !o.voter && this.liveProcessOf(o.id, nowMs) !== null)) {
      const lost = this.members.find((o) => o.name === m.name && this.liveProcessOf(o.id, nowMs) === null)
      if (lost === undefined || (lost.voter && !this.isCaughtUp(m, nowMs))) continue
      const next = this.members
        .filter((o) => o.id !== lost.id)
        .map((o) => (o.id === m.id ? { ...o, voter: lost.voter } : o))
      if (this.hasQuorumAmong(next, nowMs)) this.beginMembershipChange(next, nowMs)
      return
    }
  }

  private hasQuorumAmong(members: readonly Member[], nowMs: number): boolean {
    const voters = members.filter((m) => m.voter)
    return voters.filter((m) => this.liveProcessOf(m.id, nowMs) !== null).length >= majority(voters.length)
  }

  private beginMembershipChange(members: readonly Member[], nowMs: number): void {
    if (this.pendingMembershipChange !== null) this.invariantViolation = 'two concurrent membership changes'
    this.pendingMembershipChange = {
      earliestCommitAtMs: nowMs + this.random.between(50, 800),
      nextMembers: members,
      apply: (now) => {
        // The change commits once the new voters have its entry, and therefore all earlier entries.
        for (const m of members.filter((o) => o.voter)) {
          const p = this.liveProcessOf(m.id, now)
          if (p !== null) this.diskOf(p)!.lastLogIndex = this.lastLogIndex
        }
        const gone = this.members.filter((m) => !members.some((o) => o.id === m.id))
        for (const m of gone) this.removed.add(m.id)
        this.members = members.map((m) => ({ ...m }))
        const voters = this.voters().length
        if (voters % 2 === 0) this.invariantViolation = `${voters} voters: an even number`
        if (this.leaderId !== null && gone.some((m) => m.id === this.leaderId)) this.leaderId = null
      },
    }
  }

  private isCaughtUp(m: Member, nowMs: number): boolean {
    return (
      this.liveProcessOf(m.id, nowMs) !== null &&
      this.lastLogIndex - this.matchIndexOf(m.id, nowMs) <= MAX_CAUGHT_UP_LAG_ENTRIES
    )
  }

  /** Handles a control request to this process as the tracker would. */
  handleRequest(
    p: ReplicaProcess,
    nowMs: number,
    request: {
      kind: 'promote' | 'demote' | 'remove' | 'transfer' | 'drain' | 'undrain'
      ids: readonly string[]
    },
  ): MemberResponse {
    const retry = (message: string): MemberResponse => ({ kind: 'retry', message })
    const rejected = (message: string): MemberResponse => ({ kind: 'rejected', message })
    const done = (message: string): MemberResponse => ({ kind: 'done', message })
    if (request.kind === 'drain' || request.kind === 'undrain') {
      p.draining = request.kind === 'drain'
      return done(p.draining ? 'draining' : 'ready again')
    }
    const self = this.diskOf(p)?.memberID
    if (self === undefined || self !== this.leaderId) return retry('this replica is not the leader')
    if (this.pendingMembershipChange !== null) return retry('a membership change is in progress')
    if (!this.hasQuorum(nowMs)) return rejected('no majority')
    const found = request.ids.map((id) => this.members.find((m) => m.id === id))
    if (found.some((m) => m === undefined)) return rejected('no such member')
    const who = found as Member[]
    const voting = (ids: readonly string[], is: boolean): Member[] =>
      this.members.map((m) => (ids.includes(m.id) ? { ...m, voter: is } : { ...m }))
    switch (request.kind) {
      case 'promote': {
        if (who.every((m) => m.voter)) return done('already a voter')
        if (who.some((m) => !m.voter && !this.isCaughtUp(m, nowMs))) return rejected('not caught up')
        return this.tryMembershipChange(voting(request.ids, true), nowMs)
      }
      case 'demote': {
        if (who.every((m) => !m.voter)) return done('already a learner')
        if (who.some((m) => m.id === self)) return retry('transferring leadership first')
        return this.tryMembershipChange(voting(request.ids, false), nowMs)
      }
      case 'transfer': {
        const to = who[0]!
        if (to.id === self) return done('already the leader')
        if (!to.voter || !this.isCaughtUp(to, nowMs)) return rejected('the target cannot become leader now')
        // The target of a leadership transfer receives all log entries before it starts its election.
        const disk = this.diskOf(this.liveProcessOf(to.id, nowMs)!)!
        disk.lastLogIndex = this.lastLogIndex
        this.becomeLeader(to.id, nowMs)
        return done('leadership transferred')
      }
      case 'remove':
        return this.handleRemoval(who[0]!, self, nowMs)
    }
  }

  private handleRemoval(m: Member, self: string, nowMs: number): MemberResponse {
    const rest = this.members.filter((o) => o.id !== m.id).map((o) => ({ ...o }))
    if (rest.length === 0) return { kind: 'rejected', message: 'the only member' }
    const voters = rest.filter((o) => o.voter)
    const promotable = rest.filter((o) => !o.voter && this.isCaughtUp(o, nowMs))
    if (!m.voter) return this.tryMembershipChange(rest, nowMs)
    if (voters.length > 0 && m.id === self) {
      const to = voters.find((o) => this.isCaughtUp(o, nowMs))
      if (to === undefined) return { kind: 'rejected', message: 'no voter can become leader' }
      this.becomeLeader(to.id, nowMs)
      return { kind: 'retry', message: 'transferring leadership first' }
    }
    if (voters.length % 2 === 0 && promotable[0] !== undefined) promotable[0].voter = true
    else if (voters.length === 0)
      return { kind: 'rejected', message: 'the only voter, and no learner has caught up' }
    else if (voters.length % 2 === 0) {
      const back = voters.filter((o) => o.id !== self)
      const dead = back.find((o) => this.liveProcessOf(o.id, nowMs) === null) ?? back.at(-1)
      if (dead !== undefined) dead.voter = false
    }
    return this.tryMembershipChange(rest, nowMs)
  }

  private tryMembershipChange(members: readonly Member[], nowMs: number): MemberResponse {
    const voters = members.filter((m) => m.voter).length
    if (voters !== largestOddAtMost(voters)) return { kind: 'rejected', message: `${voters} voters` }
    if (!this.hasQuorumAmong(members, nowMs))
      return { kind: 'rejected', message: 'too few voters would remain alive' }
    this.beginMembershipChange(members, nowMs)
    return { kind: 'done', message: 'done' }
  }

  /**
   * Models `skep ctl recover --force` on a stopped replica's volume. Returns an error message, or '' on
   * success.
   */
  recover(claimUid: string): string {
    const disk = this.disksByClaimUid.get(claimUid)
    if (disk == null || !this.members.some((m) => m.id === disk.memberID)) return 'not a member'
    const better = this.voters().find((m) => this.lastLogIndexOnDisk(m.id) > disk.lastLogIndex)
    if (better !== undefined && disk.lastLogIndex < this.lastAcknowledgedIndex)
      this.invariantViolation = `recovered from ${disk.lastLogIndex} of ${this.lastAcknowledgedIndex}, and ${better.name} had more`
    for (const m of this.members) if (m.id !== disk.memberID) this.removed.add(m.id)
    this.members = [{ ...this.members.find((m) => m.id === disk.memberID)!, voter: true }]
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
  statusReportOf(p: ReplicaProcess, nowMs: number): MemberReport {
    const disk = this.diskOf(p)
    const joined = disk !== null
    const isLeader = joined && disk.memberID === this.leaderId
    const led = this.leaderId !== null && this.liveProcessOf(this.leaderId, nowMs) !== null && p.reachable
    const removed = joined && this.removed.has(disk.memberID)
    const ready = this.isReadyAt(p, nowMs)
    return {
      name: p.pod,
      version: p.version,
      ready,
      notReadyReason: ready ? '' : 'not caught up',
      bootstrapPendingReason: joined ? '' : 'no cluster member has responded yet',
      draining: p.draining,
      networkKeyIds: p.networkKeys.names,
      clusterID: disk?.clusterID ?? '',
      memberID: disk?.memberID ?? '0',
      isLeader,
      leaderID: led ? this.leaderId! : '0',
      term: disk?.term ?? 0,
      commitIndex: Math.min(this.lastAcknowledgedIndex, disk?.lastLogIndex ?? 0),
      lastIndex: disk?.lastLogIndex ?? 0,
      membershipChanging: isLeader && this.pendingMembershipChange !== null,
      membershipPendingReason: '',
      removalReason: removed ? 'removed' : '',
      members: joined && !removed ? this.members.map((m) => this.raftMemberOf(m, isLeader, nowMs)) : [],
      certificates: [],
      announcesPerSecond: 0,
      announceCount: 0,
      privateAnnounceCount: 0,
      torrentCount: 0,
      peerCount: 0,
      swarmTableUsage: 0,
      diskFull: false,
      xdpError: null,
    }
  }

  private raftMemberOf(m: Member, isLeader: boolean, nowMs: number): RaftMember {
    const lost = m.voter ? undefined : this.members.find((o) => o.voter && o.name === m.name)
    return {
      id: m.id,
      name: m.name,
      voter: m.voter,
      lagEntries:
        isLeader && this.liveProcessOf(m.id, nowMs) !== null
          ? Math.max(0, this.lastLogIndex - this.matchIndexOf(m.id, nowMs))
          : null,
      lastContactMsAgo:
        isLeader && this.lastContactAtMsByMember.has(m.id)
          ? nowMs - this.lastContactAtMsByMember.get(m.id)!
          : null,
      replacedMemberID: lost !== undefined && this.liveProcessOf(lost.id, nowMs) === null ? lost.id : '0',
      diskFailing: false,
      draining: this.liveProcessOf(m.id, nowMs)?.draining ?? false,
    }
  }

  /**
   * Models GET /readyz: the replica was caught up within the last ten seconds and is neither removed nor
   * draining.
   */
  isReadyAt(p: ReplicaProcess, nowMs: number): boolean {
    const disk = this.diskOf(p)
    if (disk === null || this.removed.has(disk.memberID) || p.draining) return false
    return nowMs - (this.lastCaughtUpAtMsByMember.get(disk.memberID) ?? Number.NEGATIVE_INFINITY) < 10_000
  }
}

// A simplified model of the replicas and their Raft group: disks, processes, elections, membership changes by
// the tracker's rules, and replication progress. It holds the ground truth, including which entries were
// acknowledged. A log is modeled only by its last index; the tracker's own simulator covers Raft in detail.

import type { Random } from '@skep/testing/sim/random.ts'
import type { MemberResponse } from '../api/clients.ts'
import type { MemberReport, RaftMember } from '../api/observed.ts'
import { largestOddAtMost, majority } from '../api/units.ts'

/** Contents of a volume, or null if it is empty. */
export type Disk = { clusterID: string; memberID: string; match: number; term: number } | null

export type Process = {
  readonly pod: string
  readonly podUid: string
  readonly claimUid: string
  readonly startedMs: number
  /** True if the process can communicate with other replicas and the operator. */
  reachable: boolean
  readonly mayCreate: boolean
  readonly keys: { names: readonly string[] }
  readonly version: string
  draining: boolean
}

export type Member = { readonly id: string; readonly name: string; voter: boolean }
type PendingMembershipChange = {
  readonly doneMs: number
  /** The membership after the change, or null if the voters do not change. */
  readonly next: readonly Member[] | null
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
  readonly disks = new Map<string, Disk>()
  readonly processes = new Map<string, Process>()
  members: Member[] = []
  readonly removed = new Set<string>()
  clusterID = ''
  term = 0
  leader: string | null = null
  /** Index of the last log entry. */
  last = 0
  /** Highest index acknowledged to clients. Entries up to it must never be lost. */
  acked = 0
  pending: PendingMembershipChange | null = null
  violation: string | null = null
  /** Number of clusters bootstrapped so far. More than one is a violation. */
  bootstraps = 0
  private readonly lastContact = new Map<string, number>()
  private readonly lastFollowedMs = new Map<string, number>()
  private silentSinceMs: number | null = null
  private idCounter = 100
  private readonly random: Random

  constructor(random: Random) {
    this.random = random
  }

  diskOf(p: Process): Disk {
    return this.disks.get(p.claimUid) ?? null
  }

  /** Returns the running, reachable process with this member ID, or null if there is none. */
  liveProcessOf(id: string, nowMs: number): Process | null {
    for (const p of this.processes.values())
      if (
        p.reachable &&
        nowMs - p.startedMs >= PROCESS_STARTUP_MS &&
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
    return p === null ? 0 : (this.diskOf(p)?.match ?? 0)
  }

  /** Advances the group by one time step. */
  tick(nowMs: number): void {
    this.bootstrapOrJoin(nowMs)
    this.elect(nowMs)
    if (this.leader === null) return
    const leader = this.liveProcessOf(this.leader, nowMs)
    if (leader === null) return
    this.replicate(nowMs)
    if (this.pending !== null && nowMs >= this.pending.doneMs && this.canCommit(this.pending, nowMs)) {
      const { apply } = this.pending
      this.pending = null
      apply(nowMs)
    }
    if (this.pending === null) this.replaceLostMembers(nowMs)
  }

  private hasQuorum(nowMs: number): boolean {
    return this.aliveVoters(nowMs).length >= majority(this.voters().length)
  }

  /** A joint consensus change needs a majority of both the old and the new voters. */
  private canCommit({ next }: PendingMembershipChange, nowMs: number): boolean {
    return this.hasQuorum(nowMs) && (next === null || this.quorumOf(next, nowMs))
  }

  private bootstrapOrJoin(nowMs: number): void {
    for (const p of this.processes.values()) {
      if (this.diskOf(p) !== null || nowMs - p.startedMs < PROCESS_STARTUP_MS || !p.reachable) continue
      if (p.mayCreate) this.createCluster(p)
      else if (
        this.leader !== null &&
        this.liveProcessOf(this.leader, nowMs) !== null &&
        this.pending === null
      )
        this.join(p, nowMs)
    }
  }

  private createCluster(p: Process): void {
    this.bootstraps++
    if (this.bootstraps > 1) this.violation = `a second cluster was bootstrapped by ${p.pod}`
    this.clusterID = `c${this.bootstraps}`
    const id = String(++this.idCounter)
    this.members = [{ id, name: p.pod, voter: true }]
    this.term = 1
    this.leader = id
    this.last = this.acked = 1
    this.disks.set(p.claimUid, { clusterID: this.clusterID, memberID: id, match: 1, term: 1 })
  }

  private join(p: Process, nowMs: number): void {
    const named = this.members.filter((m) => m.name === p.pod)
    if (named.some((m) => this.liveProcessOf(m.id, nowMs) !== null) || !this.hasQuorum(nowMs)) return
    const id = String(++this.idCounter)
    this.pending = {
      doneMs: nowMs + this.random.between(50, 800),
      next: null,
      apply: () => {
        for (const m of named.filter((o) => !o.voter)) this.removed.add(m.id)
        this.members = this.members.filter((m) => m.voter || m.name !== p.pod)
        this.members.push({ id, name: p.pod, voter: false })
        this.lastContact.set(id, nowMs)
        if (this.disks.get(p.claimUid) == null)
          this.disks.set(p.claimUid, { clusterID: this.clusterID, memberID: id, match: 0, term: this.term })
      },
    }
  }

  private elect(nowMs: number): void {
    if (this.members.length === 0) return
    const up = this.aliveVoters(nowMs)
    if (
      this.leader !== null &&
      this.liveProcessOf(this.leader, nowMs) !== null &&
      up.length >= majority(this.voters().length)
    ) {
      this.silentSinceMs = null
      return
    }
    this.silentSinceMs ??= nowMs
    if (nowMs - this.silentSinceMs < FAILURE_DETECTION_MS + ELECTION_MS) {
      if (nowMs - this.silentSinceMs >= FAILURE_DETECTION_MS) this.leader = null
      return
    }
    this.leader = null
    if (up.length < majority(this.voters().length)) return
    const best = up.sort(
      (a, b) => this.matchIndexOf(b.id, nowMs) - this.matchIndexOf(a.id, nowMs) || (a.name < b.name ? 1 : -1),
    )[0]!
    this.becomeLeader(best.id, nowMs)
  }

  private becomeLeader(id: string, nowMs: number): void {
    const match = this.matchIndexOf(id, nowMs)
    if (match < this.acked)
      this.violation = `${this.acked - match} acknowledged entries are lost: leader ${id} has ${match} of ${this.acked}`
    this.leader = id
    this.term++
    this.last = match
    this.silentSinceMs = null
    for (const m of this.members) this.lastContact.set(m.id, nowMs)
  }

  private replicate(nowMs: number): void {
    this.last += this.random.between(0, 20)
    for (const m of this.members) {
      const p = this.liveProcessOf(m.id, nowMs)
      if (p === null) continue
      this.lastContact.set(m.id, nowMs)
      const disk = this.diskOf(p)!
      disk.term = this.term
      const behind = this.last - disk.match
      // A large backlog takes several ticks, while new entries replicate almost immediately.
      disk.match = Math.min(
        this.last,
        disk.match +
          Math.max(40, Math.ceil(behind * (m.id === this.leader ? 1 : this.random.nextFraction()))),
      )
      if (behind <= MAX_CAUGHT_UP_LAG_ENTRIES) this.lastFollowedMs.set(m.id, nowMs)
    }
    const have = this.voters()
      .map((m) => this.matchIndexOf(m.id, nowMs))
      .sort((a, b) => b - a)
    this.acked = Math.max(this.acked, have[majority(have.length) - 1] ?? 0)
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
      if (this.quorumOf(next, nowMs)) this.beginMembershipChange(next, nowMs)
      return
    }
  }

  private quorumOf(members: readonly Member[], nowMs: number): boolean {
    const voters = members.filter((m) => m.voter)
    return voters.filter((m) => this.liveProcessOf(m.id, nowMs) !== null).length >= majority(voters.length)
  }

  private beginMembershipChange(members: readonly Member[], nowMs: number): void {
    if (this.pending !== null) this.violation = 'two concurrent membership changes'
    this.pending = {
      doneMs: nowMs + this.random.between(50, 800),
      next: members,
      apply: (now) => {
        // The change commits once the new voters have its entry, and therefore all earlier entries.
        for (const m of members.filter((o) => o.voter)) {
          const p = this.liveProcessOf(m.id, now)
          if (p !== null) this.diskOf(p)!.match = this.last
        }
        const gone = this.members.filter((m) => !members.some((o) => o.id === m.id))
        for (const m of gone) this.removed.add(m.id)
        this.members = members.map((m) => ({ ...m }))
        const voters = this.voters().length
        if (voters % 2 === 0) this.violation = `${voters} voters: an even number`
        if (this.leader !== null && gone.some((m) => m.id === this.leader)) this.leader = null
      },
    }
  }

  private isCaughtUp(m: Member, nowMs: number): boolean {
    return (
      this.liveProcessOf(m.id, nowMs) !== null &&
      this.last - this.matchIndexOf(m.id, nowMs) <= MAX_CAUGHT_UP_LAG_ENTRIES
    )
  }

  /** Handles a control request to this process as the tracker would. */
  handleRequest(
    p: Process,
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
    if (self === undefined || self !== this.leader) return retry('this replica is not the leader')
    if (this.pending !== null) return retry('a membership change is in progress')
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
        // The target catches up before it starts its election.
        const disk = this.diskOf(this.liveProcessOf(to.id, nowMs)!)!
        disk.match = this.last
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
    if (!this.quorumOf(members, nowMs))
      return { kind: 'rejected', message: 'too few voters would remain alive' }
    this.beginMembershipChange(members, nowMs)
    return { kind: 'done', message: 'done' }
  }

  /**
   * Models `skep ctl recover --force` on a stopped replica's volume. Returns an error message, or '' on
   * success.
   */
  recover(claimUid: string): string {
    const disk = this.disks.get(claimUid)
    if (disk == null || !this.members.some((m) => m.id === disk.memberID)) return 'not a member'
    const better = this.voters().find((m) => this.matchOnDisk(m.id) > disk.match)
    if (better !== undefined && disk.match < this.acked)
      this.violation = `recovered from ${disk.match} of ${this.acked}, and ${better.name} had more`
    for (const m of this.members) if (m.id !== disk.memberID) this.removed.add(m.id)
    this.members = [{ ...this.members.find((m) => m.id === disk.memberID)!, voter: true }]
    this.pending = null
    this.leader = null
    this.term++
    this.last = disk.match
    // The user has accepted the loss of later entries.
    this.acked = disk.match
    return ''
  }

  private matchOnDisk(id: string): number {
    for (const disk of this.disks.values()) if (disk?.memberID === id) return disk.match
    return 0
  }

  /** Returns a replica's status report. */
  report(p: Process, nowMs: number): MemberReport {
    const disk = this.diskOf(p)
    const joined = disk !== null
    const isLeader = joined && disk.memberID === this.leader
    const led = this.leader !== null && this.liveProcessOf(this.leader, nowMs) !== null && p.reachable
    const removed = joined && this.removed.has(disk.memberID)
    const ready = this.isReadyAt(p, nowMs)
    return {
      name: p.pod,
      version: p.version,
      ready,
      notReadyReason: ready ? '' : 'not caught up',
      bootstrapPendingReason: joined ? '' : 'no cluster member has responded yet',
      draining: p.draining,
      networkKeys: p.keys.names,
      clusterID: disk?.clusterID ?? '',
      memberID: disk?.memberID ?? '0',
      isLeader,
      leaderID: led ? this.leader! : '0',
      term: disk?.term ?? 0,
      commitIndex: Math.min(this.acked, disk?.match ?? 0),
      lastIndex: disk?.match ?? 0,
      membershipChanging: isLeader && this.pending !== null,
      pendingReason: '',
      removed: removed ? 'removed' : '',
      members: joined && !removed ? this.members.map((m) => this.raftMemberOf(m, isLeader, nowMs)) : [],
      certificates: [],
      announcesPerSecond: 0,
      announces: 0,
      privateAnnounces: 0,
      torrents: 0,
      peers: 0,
      tableUsage: 0,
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
      lag:
        isLeader && this.liveProcessOf(m.id, nowMs) !== null
          ? Math.max(0, this.last - this.matchIndexOf(m.id, nowMs))
          : null,
      lastContactMsAgo: isLeader && this.lastContact.has(m.id) ? nowMs - this.lastContact.get(m.id)! : null,
      replaces: lost !== undefined && this.liveProcessOf(lost.id, nowMs) === null ? lost.id : '0',
      diskFailing: false,
      draining: this.liveProcessOf(m.id, nowMs)?.draining ?? false,
    }
  }

  /**
   * Models GET /readyz: the replica was caught up within the last ten seconds and is neither removed nor
   * draining.
   */
  isReadyAt(p: Process, nowMs: number): boolean {
    const disk = this.diskOf(p)
    if (disk === null || this.removed.has(disk.memberID) || p.draining) return false
    return nowMs - (this.lastFollowedMs.get(disk.memberID) ?? Number.NEGATIVE_INFINITY) < 10_000
  }
}

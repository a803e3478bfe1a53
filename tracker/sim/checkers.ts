// The simulator's invariant checks. All members must apply one history and hold equal tables. Every response
// must be consistent with that history and must not be stale. No change may be applied twice or out of order.
// The first violation is recorded, and the caller decides when to stop.

import { Announcer } from '../swarm/queries/announce.ts'
import { digest, usedBytes } from '../swarm/snapshot/snapshot.ts'
import { LEAVE, PUT, SEEDER } from '../swarm/table/change.ts'
import { BUFFER_NAMES, type Store } from '../swarm/table/store.ts'
import type { ChangeRing } from '../threads/ring.ts'
import type { Trace } from './env/trace.ts'
import { ROLES } from './env/trace.ts'
import {
  type Change,
  decodeHistoryEntry,
  type HistoryEntry,
  peerName,
  ReferenceModel,
  type Section,
} from './history.ts'
import type { MemberObserver } from './host.ts'
import type { ByteTotals } from './passkeys.ts'

/** One logical client request, across all its retransmissions and recipients. */
export type Operation = {
  readonly transaction: number
  readonly kind: 'announce' | 'scrape'
  /** The first 32-bit word of each info hash. An announce has exactly one. */
  readonly swarms: readonly number[]
  readonly peer: string
  readonly v6: boolean
  readonly leave: boolean
  readonly seeder: boolean
  /** True if the request is part of a flood, so that the tracker need not store its peer. */
  readonly isFlood?: boolean
  /** Simulation time at which the client first sent the request. */
  readonly requestedMs: number
  /** Simulation time of the first response to the request, or Infinity if there is none yet. */
  respondedMs: number
  /**
   * Indexes of the log entries that contain this request's change. There can be several if it was sent to
   * several members.
   */
  readonly records: number[]
}

type MemberState = {
  /** Raft member ID, or 0 if it is not known yet. */
  id: number
  model: ReferenceModel
  /** Number of committed, non-empty log entries that the member has applied. */
  applied: number
  startCount: number
  store: Store | null
  /** Client requests that the member's current process has submitted for commit, by their sequence number. */
  pendingCommits: Map<number, Operation>
}
type IncarnationRef = { readonly number: number; readonly startCount: number }

/**
 * The members' tables are compared with each other and with the reference model at each log index that is a
 * multiple of this.
 */
const COMPARE_EVERY_ENTRIES = 32
const RECORD_WORDS = 24
const MAX_PEERS = 1000

export type CheckerOptions = {
  /** Info hashes, as five raw 32-bit words each. */
  readonly swarms: readonly (readonly number[])[]
  /**
   * True if silent peers expire during the run, so that tables may hold fewer peers than the reference model.
   */
  readonly expires: boolean
  /** Minimum lifetime of a stored peer, in cluster time. */
  readonly peerLifetimeMs: number
  /** Maximum staleness of a follower's response, in simulation time. */
  readonly maxStalenessMs: number
  readonly now: () => number
  readonly trace: Trace
}

export class Checkers {
  violation: string | null = null
  responses = 0
  /** Number of flood announces that got a response but were not stored. */
  rateLimited = 0
  /** Number of committed changes. */
  changes = 0
  private readonly options: CheckerOptions
  private readonly memberStates: MemberState[] = []
  private readonly history = new Map<number, HistoryEntry>()
  private readonly appliedIndexes: number[] = []
  private readonly globalModel = new ReferenceModel()
  private readonly digestsByIndex = new Map<number, number>()
  /** Removed members, with the index of the entry that removed them. */
  private readonly removedMembers: { id: number; index: number }[] = []
  private readonly leadersByTerm = new Map<number, number>()
  /**
   * The highest log index whose change was visible in any response to a client, recorded each time it rises.
   */
  private readonly reflectedIndexHistory: { ms: number; index: number }[] = [
    { ms: Number.NEGATIVE_INFINITY, index: 0 },
  ]
  private highestResponseTerm = 0
  private readonly operations = new Map<number, Operation>()
  /** Acknowledged announces by swarm and peer, in the order of their first responses. */
  private readonly acknowledgedOperations = new Map<string, Operation[]>()
  private readonly incarnations = new Map<string, IncarnationRef>()
  private readonly lastSequence = new Map<string, number>()
  private readonly words = new Int32Array(RECORD_WORDS)
  private readonly peers = new Uint16Array(9 * MAX_PEERS)

  constructor(options: CheckerOptions) {
    this.options = options
  }

  private memberState(number: number): MemberState {
    return (this.memberStates[number - 1] ??= {
      id: 0,
      model: new ReferenceModel(),
      applied: 0,
      startCount: 0,
      store: null,
      pendingCommits: new Map(),
    })
  }

  /** Records a member's Raft ID, and checks that it is stable and unique. */
  onIdentified(number: number, id: number): void {
    const memberState = this.memberState(number)
    if (memberState.id !== 0 && memberState.id !== id)
      this.fail(`m${number} changed its member ID from ${memberState.id} to ${id}`)
    this.memberStates.forEach((other, i) => {
      if (other.id === id && i !== number - 1) this.fail(`m${number} and m${i + 1} are both member ${id}`)
    })
    memberState.id = id
  }

  fail(what: string): void {
    this.violation ??= what
  }

  /** Number of non-empty entries that any member has applied. */
  get appliedEntryCount(): number {
    return this.appliedIndexes.length
  }

  /** Returns the number of history entries that a member has applied. */
  appliedIndexOf(number: number): number {
    return this.memberState(number).applied
  }

  createObserver(number: number, startCount: number, store: Store): MemberObserver {
    const memberState = this.memberState(number)
    Object.assign(memberState, {
      startCount,
      store,
      pendingCommits: new Map(),
      model: new ReferenceModel(),
      applied: 0,
    })
    const mine = () => memberState.startCount === startCount
    return {
      restored: (index) => mine() && this.onSnapshotRestored(memberState, index),
      incarnation: (incarnation) => this.onIncarnationStarted(number, startCount, incarnation),
      applied: (index, term, data) => mine() && this.onEntryApplied(number, memberState, index, term, data),
      onMemberRemoved: (id, index) => mine() && this.onMemberRemoved(memberState, id, index),
      role: (role, term, leader) => this.onRoleChanged(number, role, term, leader),
      onRemovalNotice: () => {
        if (!this.wasRemoved(memberState.id))
          this.fail(`m${number} was notified of its removal but is still a member`)
      },
    }
  }

  /**
   * Returns the observer for a process that runs from a copied disk. It checks only that the copy never
   * leads.
   */
  copyObserver(number: number): MemberObserver {
    const nothing = (): void => {}
    return {
      restored: nothing,
      incarnation: nothing,
      applied: nothing,
      onMemberRemoved: nothing,
      onRemovalNotice: nothing,
      role: (role) => {
        if (role === 'leader') this.fail(`m${number} runs from a copied disk and became the leader`)
      },
    }
  }

  wasRemoved(id: number): boolean {
    return this.removedMembers.some((r) => r.id === id)
  }

  private onSnapshotRestored(memberState: MemberState, index: number): void {
    memberState.model = new ReferenceModel()
    memberState.applied = 0
    const gone = this.removedMembers.filter((r) => r.index <= index)
    for (const at of this.appliedIndexes) {
      if (at > index) break
      while (gone[0] !== undefined && gone[0].index < at) memberState.model.forgetMember(gone.shift()!.id)
      memberState.model.apply(this.history.get(at)!)
      memberState.applied++
    }
    for (const { id } of gone) memberState.model.forgetMember(id)
  }

  private onMemberRemoved(memberState: MemberState, id: number, index: number): void {
    memberState.model.forgetMember(id)
    if (this.removedMembers.some((r) => r.index === index && r.id === id)) return
    this.removedMembers.push({ id, index })
    this.globalModel.forgetMember(id)
  }

  private onIncarnationStarted(number: number, startCount: number, incarnation: number): void {
    const key = `${this.memberState(number).id} ${incarnation}`
    const other = this.incarnations.get(key)
    if (other !== undefined && other.startCount !== startCount)
      this.fail(`m${number}: starts ${other.startCount} and ${startCount} share incarnation ${incarnation}`)
    this.incarnations.set(key, { number, startCount })
  }

  private onRoleChanged(number: number, role: string, term: number, leader: number): void {
    this.options.trace.note(number, 'role', ROLES.indexOf(role as 'leader'), term, leader)
    if (role !== 'leader') return
    const other = this.leadersByTerm.get(term)
    if (other !== undefined && other !== number)
      this.fail(`term ${term} has two leaders: m${other} and m${number}`)
    this.leadersByTerm.set(term, number)
  }

  private onEntryApplied(
    number: number,
    memberState: MemberState,
    index: number,
    term: number,
    data: Uint8Array,
  ): void {
    let entry = this.history.get(index)
    const next = this.appliedIndexes[memberState.applied]
    if (entry === undefined && next === undefined) {
      entry = decodeHistoryEntry(index, term, data)
      this.history.set(index, entry)
      this.appliedIndexes.push(index)
      this.globalModel.apply(entry, (section, change) => this.checkCommitted(entry!, section, change))
    } else if (entry === undefined || next !== index) {
      this.fail(
        `m${number} applied entry ${index}, expected ${next === undefined ? 'a new entry' : `entry ${next}`}`,
      )
      return
    } else {
      const mine = decodeHistoryEntry(index, term, data)
      if (mine.term !== entry.term || mine.crc !== entry.crc)
        this.fail(
          `entry ${index} differs between m${number} (term ${mine.term}) and other members (term ${entry.term})`,
        )
    }
    memberState.applied++
    memberState.model.apply(entry)
    this.options.trace.note(number, 'apply', index, term, entry.crc)
    if (index % COMPARE_EVERY_ENTRIES === 0) this.compareTables(number, memberState, index)
  }

  /**
   * Checks that a committed change was requested by a client and comes after all earlier changes of the same
   * process.
   */
  private checkCommitted(entry: HistoryEntry, section: Section, change: Change): void {
    this.changes++
    const { sequence } = change
    const origin = this.incarnations.get(`${section.member} ${section.incarnation}`)
    if (origin === undefined) {
      this.fail(`entry ${entry.index} contains a batch of an unknown incarnation`)
      return
    }
    const name = `${origin.number} ${origin.startCount}`
    const last = this.lastSequence.get(name) ?? -1
    if (sequence <= last)
      this.fail(
        `entry ${entry.index}: change ${sequence} of m${origin.number} comes after its change ${last}: ` +
          'a stale proposal overwrites a newer change',
      )
    this.lastSequence.set(name, sequence)
    const operation =
      this.memberState(origin.number).startCount === origin.startCount
        ? this.operationOf(origin, sequence)
        : null
    if (operation === undefined)
      this.fail(`entry ${entry.index} contains change ${sequence}, which no client requested`)
    operation?.records.push(entry.index)
  }

  private operationOf(origin: IncarnationRef, sequence: number): Operation | undefined {
    return this.memberState(origin.number).pendingCommits.get(sequence)
  }

  /** Checks that the table matches other members' at this index and agrees with the reference model. */
  private compareTables(number: number, memberState: MemberState, index: number): void {
    const mine = digest(memberState.store!)
    const other = this.digestsByIndex.get(index)
    this.digestsByIndex.set(index, mine)
    this.options.trace.note(number, 'digest', index, mine)
    if (other !== undefined && other !== mine)
      this.fail(`tables differ at entry ${index}: m${number} has a different digest than the other members`)
    this.recountSwarms(number, memberState)
  }

  private recountSwarms(number: number, memberState: MemberState): void {
    const announcer = new Announcer(memberState.store!, 1)
    const { words, peers } = this
    for (const swarm of this.options.swarms) {
      words.fill(0)
      words[0] = PUT | SEEDER | (1 << 16)
      words[1] = 0x01010101
      words.set(swarm, 5)
      announcer.buildResponse(words, 0, MAX_PEERS, 3, peers, 0)
      const listed = [
        ...ipv4PeerNames(peers, 0, announcer.count4),
        ...ipv6PeerNames(peers, announcer.count4 * 3, announcer),
      ]
      const counts = { seeders: announcer.seeders, leechers: announcer.leechers }
      const mismatch = this.findMismatch(memberState.model, swarm[0]!, listed, counts, null)
      if (mismatch !== null) this.fail(`m${number} at entry ${memberState.model.index}: ${mismatch}`)
    }
    const mismatch = this.options.expires ? null : memberState.model.account.findMismatch(memberState.store!)
    if (mismatch !== null) this.fail(`m${number} at entry ${memberState.model.index}: ${mismatch}`)
  }

  /**
   * Compares a swarm's peers and counts with the reference model. Returns the difference, or null if they
   * agree.
   */
  private findMismatch(
    model: ReferenceModel,
    swarm: number,
    listed: readonly string[] | null,
    counts: { seeders: number; leechers: number },
    requester: Operation | null,
  ): string | null {
    const wanted = model.model.swarms.get(String(swarm))?.peers ?? new Map<string, { v6: boolean }>()
    if (listed !== null) {
      const set = new Set(listed)
      if (set.size !== listed.length) return 'a peer is listed twice'
      for (const peer of listed)
        if (!wanted.has(peer)) return `${peer} is listed but is not in the reference model`
      for (const [peer, { v6 }] of wanted) {
        if (set.has(peer) || peer === requester?.peer || (requester !== null && requester.v6 !== v6)) continue
        const last = model.last.get(`${swarm} ${peer}`)!
        if (!this.options.expires || model.timeMs - last.timeMs < this.options.peerLifetimeMs)
          return `${peer} is missing`
      }
    }
    if (this.options.expires) return null
    const real = model.model.counts(String(swarm))
    if (counts.seeders === real.seeders && counts.leechers === real.leechers) return null
    return (
      `counted ${counts.seeders} seeders and ${counts.leechers} leechers, ` +
      `expected ${real.seeders} and ${real.leechers}`
    )
  }

  /** Registers a new client operation. */
  registerRequest(operation: Omit<Operation, 'requestedMs' | 'respondedMs' | 'records'>): Operation {
    const whole = {
      ...operation,
      requestedMs: this.options.now(),
      respondedMs: Number.POSITIVE_INFINITY,
      records: [],
    }
    this.operations.set(whole.transaction, whole)
    return whole
  }

  /**
   * Records the requests that a front end has turned into changes. `transactions` maps ring slots to
   * transaction IDs.
   */
  recordSubmitted(
    number: number,
    ring: ChangeRing,
    transactions: (slot: number) => number,
    from: number,
    end: number,
  ): void {
    const memberState = this.memberState(number)
    for (let sequence = from; sequence < end; sequence++) {
      const operation = this.operations.get(transactions(sequence & ring.mask))
      if (operation === undefined) {
        this.fail(`m${number} submitted a change that no client requested`)
        continue
      }
      const at = ring.at(sequence)
      const leave = (ring.words[at]! & LEAVE) === LEAVE
      const seeder = (ring.words[at]! & SEEDER) !== 0
      if (leave !== operation.leave || (!leave && seeder !== operation.seeder))
        this.fail(`m${number} submitted a change that differs from request #${operation.transaction}`)
      memberState.pendingCommits.set(sequence, operation)
    }
  }

  /** Returns the highest log index whose change had been visible in any response to a client by time `ms`. */
  private reflectedIndexAt(ms: number): number {
    let at = this.reflectedIndexHistory.length - 1
    while (this.reflectedIndexHistory[at]!.ms > ms) at--
    return this.reflectedIndexHistory[at]!.index
  }

  private recordReflected(index: number): void {
    const last = this.reflectedIndexHistory.at(-1)!
    if (index <= last.index) return
    const ms = this.options.now()
    if (ms === last.ms) last.index = index
    else this.reflectedIndexHistory.push({ ms, index })
  }

  /** Checks a response as it leaves a member. `term` is the member's term if it leads, otherwise 0. */
  checkResponse(number: number, term: number, bytes: Uint8Array): void {
    const b = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
    const action = b.readUInt32BE(0)
    if (action !== 1 && action !== 2) return
    const operation = this.operations.get(b.readUInt32BE(4))
    if (operation === undefined) {
      this.fail(`m${number} responded to a request that no client sent`)
      return
    }
    const { model } = this.memberState(number)
    const name = `m${number} responded to #${operation.transaction} as of entry ${model.index}`
    this.responses++
    if (term > 0) {
      if (term < this.highestResponseTerm)
        this.fail(`${name} in term ${term}, after a response in term ${this.highestResponseTerm}`)
      this.highestResponseTerm = Math.max(this.highestResponseTerm, term)
    }
    // A leader's response must include every change acknowledged before the request. A follower's may lag by
    // one lease duration.
    const since =
      term > 0
        ? operation.requestedMs
        : Math.min(operation.requestedMs, this.options.now() - this.options.maxStalenessMs)
    if (model.index < this.reflectedIndexAt(since))
      this.fail(
        `${name} ${term > 0 ? 'as leader' : 'as follower'}: stale, an earlier response reflected entry ${this.reflectedIndexAt(since)}`,
      )
    if (action === 1) this.checkAnnounce(name, model, operation, b)
    else this.checkScrape(name, model, operation, b)
    operation.respondedMs = Math.min(operation.respondedMs, this.options.now())
  }

  private checkAnnounce(name: string, model: ReferenceModel, operation: Operation, b: Buffer): void {
    const swarm = operation.swarms[0]!
    const last = model.last.get(`${swarm} ${operation.peer}`)
    // Use the model's state, not the peer's last change: a duplicate of an older request through another
    // member may have reverted it.
    const peer = model.model.swarms.get(String(swarm))?.peers.get(operation.peer)
    const matchesModel = operation.leave
      ? peer === undefined || this.options.expires
      : peer !== undefined && peer.seeder === operation.seeder
    const committed = operation.records.some((index) => index <= model.index)
    if (operation.isFlood === true) {
      if (!matchesModel && !committed) this.rateLimited++
      return
    }
    if (!matchesModel && !committed) this.fail(`${name}: its change is not in the history up to that entry`)
    if (!committed) this.checkNotOverridden(name, model, operation)
    if (operation.respondedMs === Number.POSITIVE_INFINITY) this.recordAcknowledged(operation)
    if (last !== undefined) this.recordReflected(last.index)
    const counts = { leechers: b.readUInt32BE(12), seeders: b.readUInt32BE(16) }
    const halves = new Uint16Array(b.buffer.slice(b.byteOffset + 20, b.byteOffset + b.length))
    const peers = operation.v6
      ? ipv6PeerNames(halves, 0, { count6: (b.length - 20) / 18 })
      : ipv4PeerNames(halves, 0, (b.length - 20) / 6)
    const mismatch = this.findMismatch(model, swarm, operation.leave ? null : peers, counts, operation)
    if (mismatch !== null) this.fail(`${name}: ${mismatch}`)
    if (peers.includes(operation.peer)) this.fail(`${name}: the peer list contains the requesting client`)
  }

  private recordAcknowledged(operation: Operation): void {
    const key = `${operation.swarms[0]} ${operation.peer}`
    const acknowledged = this.acknowledgedOperations.get(key)
    if (acknowledged === undefined) this.acknowledgedOperations.set(key, [operation])
    else acknowledged.push(operation)
  }

  /**
   * Checks an announce that was acknowledged without a change of its own. No previously acknowledged change
   * of this peer may be applied later and override it.
   */
  private checkNotOverridden(name: string, model: ReferenceModel, operation: Operation): void {
    const before = this.acknowledgedOperations
      .get(`${operation.swarms[0]} ${operation.peer}`)
      ?.findLast(({ respondedMs, records }) => respondedMs < operation.requestedMs && records.length > 0)
    if (before === undefined) return
    const same = before.leave === operation.leave && (before.leave || before.seeder === operation.seeder)
    const entry = Math.min(...before.records)
    if (!same && entry > model.index)
      this.fail(
        `${name}: it was treated as a refresh, but the earlier request #${before.transaction} ` +
          `overwrites it in entry ${entry}: lost update`,
      )
  }

  private checkScrape(name: string, model: ReferenceModel, operation: Operation, b: Buffer): void {
    operation.swarms.forEach((swarm, i) => {
      const at = 8 + 12 * i
      const counts = { seeders: b.readUInt32BE(at), leechers: b.readUInt32BE(at + 8) }
      const mismatch = this.findMismatch(model, swarm, null, counts, null)
      if (mismatch !== null) this.fail(`${name}: ${mismatch}`)
      const completed = model.model.counts(String(swarm)).completed
      if (!this.options.expires && b.readUInt32BE(at + 4) !== completed)
        this.fail(`${name}: counted ${b.readUInt32BE(at + 4)} completed downloads, expected ${completed}`)
    })
  }

  /**
   * The final check after all faults are cleared: the nodes in `numbers` have applied every entry and hold
   * identical tables. The passkey's byte totals must be at least those `acknowledged` to clients.
   */
  checkFinalState(numbers: readonly number[], acknowledged: ByteTotals): void {
    const { down, up } = this.globalModel.account.sums
    if (!this.options.expires && (down < acknowledged.down || up < acknowledged.up))
      this.fail(
        `the passkey has ${down} bytes downloaded and ${up} uploaded, but ${acknowledged.down} and ${acknowledged.up} were acknowledged`,
      )
    for (const number of numbers) {
      const memberState = this.memberState(number)
      if (memberState.applied !== this.appliedIndexes.length)
        this.fail(`m${number} has applied ${memberState.applied} of ${this.appliedIndexes.length} entries`)
      this.recountSwarms(number, memberState)
      const first = this.memberState(numbers[0]!).store!
      if (digest(memberState.store!) !== digest(first))
        this.fail(
          `tables differ at the end: m${numbers[0]} and m${number} ${describeStoreDifference(first, memberState.store!)}`,
        )
    }
  }
}

/** Describes the first difference between two tables. */
const describeStoreDifference = (a: Store, b: Store): string => {
  const [usedA, usedB] = [usedBytes(a), usedBytes(b)]
  for (const [i, name] of BUFFER_NAMES.entries()) {
    if (usedA[i] !== usedB[i]) return `use ${usedA[i]} and ${usedB[i]} bytes of ${name}`
    const [x, y] = [a, b].map((s) => new Int32Array(s.buffers[name], 0, usedA[i]! >> 2)) as [
      Int32Array,
      Int32Array,
    ]
    const words = [...x.keys()].filter((w) => x[w] !== y[w])
    if (words.length === 0) continue
    const shown = words.slice(0, 8).map((w) => `${w}: ${x[w]} and ${y[w]}`)
    return `in ${words.length} words of ${name}: ${shown.join(', ')}`
  }
  return 'nowhere'
}

const ipv4PeerNames = (halves: Uint16Array, at: number, count: number): string[] =>
  Array.from({ length: count }, (_, i) => {
    const o = at + 3 * i
    return peerName(false, [halves[o]! | (halves[o + 1]! << 16)], 0, halves[o + 2]!)
  })

const ipv6PeerNames = (halves: Uint16Array, at: number, { count6 }: { count6: number }): string[] =>
  Array.from({ length: count6 }, (_, i) => {
    const o = at + 9 * i
    const address = [0, 2, 4, 6].map((w) => halves[o + w]! | (halves[o + w + 1]! << 16))
    return peerName(true, address, 0, halves[o + 8]!)
  })

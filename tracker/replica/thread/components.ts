// Builds and wires the components of the replica thread: log, swarm table, feed, member, membership
// controller, status reports, snapshot transfers and network. The set is created once. Other modules depend
// on these components instead of on the main loop, which is in main-loop.ts.

import { randomBytes } from 'node:crypto'
import type { ConfState, Core, Entry } from '@skep/raft'
import type { LogStore } from '../log/log.ts'
import type { DiskDelay } from '../log/slow.ts'
import { Member } from '../member.ts'
import type { Identity } from '../membership/bootstrap/decide.ts'
import { MembershipController } from '../membership/controller.ts'
import { admission, type Directory, idsOf, REMOVED_MESSAGE } from '../directory/directory.ts'
import { admitClusterVersion } from '../membership/cluster-version.ts'
import { admitIncarnation, IncarnationRegistry, type KnownIncarnation } from '../directory/incarnations.ts'
import { MembersMachine } from '../directory/members-machine.ts'
import { restoreSnapshot } from '../ready-loop/snapshots.ts'
import { Transfers } from '../snapshot/streams.ts'
import type { Frame } from '../transport/frames/frame.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { type BootstrapRecord, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { Store } from '../../swarm/table/store.ts'
import { Control, monotonicMs } from '../../threads/state.ts'
import { MAX_OBSERVED_ADDRESSES, MemberReports } from './common/status-report.ts'
import { type PendingRingBatch, RingFeed } from './changes/feed.ts'
import type { ReplicaOptions, ReplicaThreadEvent } from './common/messages.ts'
import type { Network } from './common/network.ts'
import { applyAuditEvent } from './changes/audit.ts'
import { Relaying } from './changes/relaying.ts'
import { Roster } from './common/roster.ts'
import { viewOf } from './view.ts'

/** Defaults for options that are not set. */
const DEFAULT_KEEPALIVE_MS = 1000
const DEFAULT_MISSED_KEEPALIVES = 2
export const DEFAULT_COMMIT_TIMEOUT_MS = 3500
const RAISE_LEVEL_AFTER_MS = 600_000

/** The components that exist before the member is created. */
export type Opened = {
  readonly options: ReplicaOptions
  readonly say: (news: ReplicaThreadEvent) => void
  readonly log: LogStore
  /** Injects delays into disk writes. */
  readonly slowness: DiskDelay
  readonly core: Core
  readonly identity: Identity
  /** The members known before the log or a snapshot is applied. */
  readonly directory: Directory
  readonly buffers: Store['buffers']
  /** Null for a standalone replica. */
  readonly network: Network | null
}

/** Callbacks into the main loop. */
export type Loop = {
  /** Runs `what` and wakes the loop. */
  wake<T>(what: () => T): T
  /** Called after frames from other members arrive, to update the state that front ends see. */
  received(): void
  /** Called when this replica has been removed from the cluster. */
  removed(sentence: string): void
  /** Called with the reason when another member rejects this incarnation, and with '' when one accepts it. */
  unwelcome(sentence: string): void
}

export type Parts = Opened & {
  readonly loop: Loop
  readonly incarnation: number
  readonly keepaliveMs: number
  readonly missed: number
  readonly control: Control
  readonly store: Store
  readonly swarm: SwarmMachine
  readonly members: MembersMachine
  readonly roster: Roster
  readonly feed: RingFeed
  readonly member: Member<PendingRingBatch>
  readonly desk: MembershipController
  readonly bulletin: MemberReports
  readonly lives: IncarnationRegistry
  /** Null for a standalone replica. */
  readonly transfers: Transfers | null
  readonly relaying: Relaying
  /** Returns true once the bootstrap entry has been applied. */
  readonly born: () => boolean
}

/** Restores the snapshot and builds the components. */
export async function assemble(opened: Opened, loop: Loop): Promise<Parts> {
  const { options, log, core, identity, directory, network } = opened
  const store = new Store(opened.buffers)
  let wasBootstrapped = false
  const born = (): boolean => {
    wasBootstrapped ||= clusterIdOf(store) !== ''
    return wasBootstrapped
  }
  // `swarm`, `feed` and `member` refer to each other, but only in callbacks that run after all three exist.
  const swarm = new SwarmMachine(
    store,
    {
      part: (...applied) => feed.part(...applied),
      batch: (from, incarnation, number, taken) => {
        if (taken) feed.batch(from, incarnation)
        member.forward.applied(from, incarnation, number)
      },
      note: (note) => applyAuditEvent(member, note),
    },
    () => feed.tell(),
    (index) => log.readEntries(index, index + 1, 0)?.[0]?.data ?? null,
  )
  const members = new MembersMachine(swarm, directory, (id) => {
    swarm.forgetMember(id)
    lives.forget(id)
  })
  await restoreSnapshot(log, members)
  const incarnation = await log.nextIncarnation()
  const lives = newIncarnations(opened, incarnation)
  const feed = newFeed(opened, incarnation, swarm, born)
  const bulletin = newMemberReports(opened, lives, () => member)
  const roster = newRoster(opened, members, store, bulletin)
  const keepaliveMs = options.cluster?.keepaliveMs ?? DEFAULT_KEEPALIVE_MS
  const missed = options.cluster?.missed ?? DEFAULT_MISSED_KEEPALIVES
  const member: Member<PendingRingBatch> = new Member(
    {
      ...{ core, group: 0, id: identity.memberId, incarnation, log, machine: members, feed },
      ...{ keepaliveMs, missed, transport: network?.transport ?? NULL_TRANSPORT },
      snapshots: {
        offer: (to, m) => transfers?.offer(to, m),
        arrived: (from, m) => transfers?.arrived(from, m),
      },
      lingerMs: options.lingerMs,
      requestTimeoutMs: options.requestTimeoutMs ?? DEFAULT_COMMIT_TIMEOUT_MS,
      loose: options.fsync === 'interval',
      snapshotLogBytes: options.snapshotLogBytes,
      ...{ fresh: incarnation === 1, level: () => store.level },
      preference: (id) => roster.preference(id),
      preferHighest: options.cluster?.preferHighest ?? false,
      staysPut: () => bulletin.wasAskedToLead(member.term),
      onYield: () => loop.received(),
      onLeading: (leads) => {
        lives.onLeadershipChange(leads, (id, nonce) => network?.transport.isHere(id, nonce) ?? false)
        if (!leads) transfers?.only(null)
      },
      onConfState: (confState, entry) => configured(parts, confState, entry),
    },
    monotonicMs(),
  )
  const desk = newMembershipController(opened, () => parts)
  const transfers = network === null ? null : newTransfers(opened, network, member, loop)
  const control = new Control(options.control)
  const relaying = new Relaying(options.relays, network, { id: identity.memberId, incarnation })
  const parts: Parts = {
    ...{ ...opened, loop, incarnation, keepaliveMs, missed, control, store, swarm, members, roster },
    ...{ feed, member, desk, bulletin, lives, transfers, relaying, born },
  }
  if (network !== null) connect(parts, network)
  return parts
}

const newFeed = (
  { options, identity }: Opened,
  incarnation: number,
  swarm: SwarmMachine,
  born: () => boolean,
): RingFeed =>
  new RingFeed({
    member: identity.memberId,
    incarnation,
    producers: options.producers,
    relaxed: options.consistency === 'relaxed',
    now: monotonicMs,
    timeMs: () => swarm.timeMs,
    lastBatch: (from) => swarm.lastBatch(from),
    birth: () => (born() ? null : bootstrapEntry(identity.birth as BootstrapRecord)),
  })

/** Creates the incarnation registry from this incarnation and the other members' persisted ones. */
const newIncarnations = ({ identity, log }: Opened, incarnation: number): IncarnationRegistry => {
  const nonce = randomBytes(8).toString('hex')
  const life = { nonce, incarnation, began: log.began, lastIndex: log.lastIndex }
  return new IncarnationRegistry(identity.memberId, life, log.lives)
}

const newMemberReports = (
  { options, identity, log, network }: Opened,
  lives: IncarnationRegistry,
  member: () => Member<PendingRingBatch>,
): MemberReports =>
  new MemberReports({
    self: identity.memberId,
    others: () => member().others,
    tell: (to, body) => network?.transport.keepalive(0, to, body),
    told: (met) => network?.hear(met),
    own: () => ({
      version: options.version ?? '',
      applied: member().replica.applied,
      diskBytes: log.bytes + (log.snapshot?.bytes ?? 0),
      control: options.controlAddress ?? '',
      agrees: agreedClusterVersion(options),
      number: options.id ?? 0,
      met: (network?.moved() ?? []).slice(0, MAX_OBSERVED_ADDRESSES),
      lives: lives.tell(log.synced),
    }),
  })

const newRoster = (
  { options, network }: Opened,
  members: MembersMachine,
  store: Store,
  bulletin: MemberReports,
): Roster =>
  new Roster({
    members,
    draining: (id) => bulletin.of(id)?.draining === true,
    level: () => store.level,
    alone: network === null ? (options.id ?? 0) : 0,
  })

/** Returns the cluster version that this replica agrees to upgrade to, or 0 until it has run long enough. */
const agreedClusterVersion = ({ raiseClusterVersionAfterMs = RAISE_LEVEL_AFTER_MS }: ReplicaOptions): number =>
  performance.now() >= raiseClusterVersionAfterMs ? MAX_CLUSTER_VERSION : 0

const newMembershipController = ({ identity }: Opened, parts: () => Parts): MembershipController =>
  new MembershipController({
    identity,
    view: () => viewOf(parts()),
    level: () => parts().store.level,
    propose: (change) => parts().member.proposeConfChange(change),
    transfer: (to) => {
      const { bulletin, member } = parts()
      bulletin.moves(member.term, to, monotonicMs())
      return member.transfer(to, monotonicMs())
    },
    changed: (sentence) => {
      const { member } = parts()
      member.events.add(monotonicMs(), 'members changed', member.term, 0, sentence)
    },
  })

const newTransfers = (
  { log }: Opened,
  network: Network,
  member: Member<PendingRingBatch>,
  loop: Loop,
): Transfers => {
  const { replica } = member
  return new Transfers({
    group: 0,
    log,
    transport: network.transport,
    now: monotonicMs,
    breathe: () => new Promise((resolve) => setImmediate(resolve)),
    report: (to, ok) => loop.wake(() => member.reportSnapshot(to, ok)),
    pin: (index) => replica.snapshots.pin(index),
    retake: () => void replica.snapshots.take(replica.applied, replica.confState).catch(() => {}),
    term: () => replica.status.term,
    commit: () => replica.status.commit,
    install: (message, record) => loop.wake(() => member.stepSnapshot(message, record, monotonicMs())),
  })
}

/** Routes network events to the member from now on. */
function connect(parts: Parts, network: Network): void {
  const { identity, lives, member, members, bulletin, transfers, desk, loop, store } = parts
  const { replica } = member
  const { lastIndex } = parts.log
  network.serve(identity.clusterId, identity.memberId, lives.life, {
    frame: (frame) => {
      if (parts.relaying.take(frame)) return
      const report = bulletin.take(frame)
      if (report !== null) applyReportedIncarnations(parts, network, frame, report.lives)
      member.receive(frame, monotonicMs())
    },
    received: () => loop.wake(() => loop.received()),
    stamp: (to, stamp) => member.stamp(to, stamp),
    admit: (hello, rival) =>
      admission(members.directory, replica.confState, replica.applied, hello) ??
      admitIncarnation(lives, replica, hello, rival) ??
      admitClusterVersion(member.peers, store.level, hello),
    connected: (id) => {
      loop.unwelcome('')
      loop.wake(() => member.connected(id))
    },
    started: (id) => {
      bulletin.forget(id)
      member.peerStarted(id)
    },
    refused: (_id, refusal) => {
      if (refusal.code === 'removed member') loop.removed(REMOVED_MESSAGE)
      if (refusal.code === 'older life' || refusal.code === 'doubled') loop.unwelcome(refusal.sentence)
      if (refusal.final === true) loop.wake(() => member.refuse(refusal.sentence))
    },
    stream: (begin) => transfers!.stream(begin),
    question: (question) => desk.answer(question),
    settled: () => replica.applied >= lastIndex,
    standing: (reported) => lives.standing(reported),
    leader: () => replica.status.leader,
    moved: (sentence) => parts.say({ kind: 'note', sentence }),
  })
  network.follow(members.directory, identity.memberId)
}

/** Processes the incarnations in another member's status report. The leader's report is authoritative. */
function applyReportedIncarnations(
  parts: Parts,
  network: Network,
  frame: Frame,
  reported: readonly KnownIncarnation[],
): void {
  const { leader, term } = parts.member.replica.status
  const byLeader = frame.from === leader && frame.term === term
  for (const id of parts.lives.told(reported, byLeader ? { id: leader, term } : null))
    network.transport.turnOut(id)
}

function configured(parts: Parts, confState: ConfState, entry: Entry | null): void {
  const { network, identity, members, roster, transfers, loop } = parts
  members.configured(confState, entry)
  roster.rank()
  transfers?.only(new Set(idsOf(confState)))
  network?.follow(members.directory, identity.memberId)
  if (entry !== null && !idsOf(confState).includes(identity.memberId)) loop.removed(REMOVED_MESSAGE)
}

/** No-op transport for a standalone replica. */
const NULL_TRANSPORT = {
  send: () => {},
  sendBatch: () => false,
  sendNotice: () => {},
  keepalive: () => {},
  flush: () => {},
}

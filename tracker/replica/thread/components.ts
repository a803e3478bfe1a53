// Builds and wires the components of the replica thread: log, swarm table, feed, member, membership
// controller, status reports, snapshot transfers and network. The set is created once. Other modules depend
// on these components instead of on the main loop, which is in main-loop.ts.

import { randomBytes } from 'node:crypto'
import type { ConfState, Core, Entry } from '@skep/raft'
import { type BootstrapRecord, bootstrapEntry } from '../../swarm/entries/entry.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { SwarmMachine } from '../../swarm/machine/machine.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { Store } from '../../swarm/table/store.ts'
import { Control, monotonicMs } from '../../threads/state.ts'
import { checkAdmission, type Directory, memberIdsOf, REMOVED_MESSAGE } from '../directory/directory.ts'
import { admitIncarnation, IncarnationRegistry, type KnownIncarnation } from '../directory/incarnations.ts'
import { MembersMachine } from '../directory/members-machine.ts'
import type { DiskDelay } from '../log/disk-delay.ts'
import type { LogStore } from '../log/log.ts'
import { Member } from '../member.ts'
import type { Identity } from '../membership/bootstrap/decide.ts'
import { admitClusterVersion } from '../membership/cluster-version.ts'
import { MembershipController } from '../membership/controller.ts'
import { restoreSnapshot } from '../ready-loop/snapshots.ts'
import { SnapshotTransfers } from '../snapshot/streams.ts'
import type { Frame } from '../transport/frames/frame.ts'
import { applyAuditEvent } from './changes/audit.ts'
import { type PendingRingBatch, RingFeed } from './changes/feed.ts'
import { WebSocketRelay } from './changes/websocket-relay.ts'
import type { ReplicaOptions, ReplicaThreadEvent } from './common/messages.ts'
import type { Network } from './common/network.ts'
import { Roster } from './common/roster.ts'
import { MAX_OBSERVED_ADDRESSES, MemberReports } from './common/status-report.ts'
import { viewOf } from './view.ts'

/** Default keepalive interval, which a standalone replica uses. */
const DEFAULT_KEEPALIVE_MS = 1000
const DEFAULT_MISSED_KEEPALIVES = 2
export const DEFAULT_COMMIT_TIMEOUT_MS = 3500
const RAISE_CLUSTER_VERSION_AFTER_MS = 600_000

/** The components that exist before the member is created. */
export type OpenedReplica = {
  readonly options: ReplicaOptions
  readonly emit: (event: ReplicaThreadEvent) => void
  readonly log: LogStore
  /** Injects delays into disk writes. */
  readonly diskDelay: DiskDelay
  readonly core: Core
  readonly identity: Identity
  /** The members known before the log or a snapshot is applied. */
  readonly directory: Directory
  readonly buffers: Store['buffers']
  /** Null for a standalone replica. */
  readonly network: Network | null
}

/** Callbacks into the main loop. */
export type LoopCallbacks = {
  /** Runs `what` and wakes the loop. */
  wake<T>(what: () => T): T
  /** Called after frames from other members arrive, to update the state that front ends see. */
  received(): void
  /** Called when this replica has been removed from the cluster. */
  removed(message: string): void
  /**
   * Called with the reason when another member rejects this process as a stale or duplicate copy, and with ''
   * when one accepts it.
   */
  incarnationRejected(message: string): void
}

export type ReplicaComponents = OpenedReplica & {
  readonly loop: LoopCallbacks
  readonly incarnation: number
  readonly keepaliveMs: number
  readonly maxMissedKeepalives: number
  readonly control: Control
  readonly store: Store
  readonly swarm: SwarmMachine
  readonly members: MembersMachine
  readonly roster: Roster
  readonly feed: RingFeed
  readonly member: Member<PendingRingBatch>
  readonly controller: MembershipController
  readonly reports: MemberReports
  readonly incarnations: IncarnationRegistry
  /** Null for a standalone replica. */
  readonly transfers: SnapshotTransfers | null
  readonly relay: WebSocketRelay
  /** Returns true once the bootstrap entry has been applied. */
  readonly isBootstrapped: () => boolean
}

/** Restores the snapshot and builds the components. */
export async function createComponents(
  opened: OpenedReplica,
  loop: LoopCallbacks,
): Promise<ReplicaComponents> {
  const { options, log, identity, directory, network } = opened
  const store = new Store(opened.buffers)
  let wasBootstrapped = false
  const isBootstrapped = (): boolean => {
    wasBootstrapped ||= clusterIdOf(store) !== ''
    return wasBootstrapped
  }
  // `swarm`, `feed` and `member` refer to each other, but only in callbacks that run after all three exist.
  const swarm = new SwarmMachine(
    store,
    {
      onPart: (...applied) => feed.onPartApplied(...applied),
      onBatch: (from, incarnation, number, taken) => {
        if (taken) feed.onBatchApplied(from, incarnation)
        member.forwarder.onBatchApplied(from, incarnation, number)
      },
      onAuditEvent: (note) => applyAuditEvent(member, note),
    },
    () => feed.publishOutcomes(),
    (index) => log.readEntries(index, index + 1, 0)?.[0]?.data ?? null,
  )
  const members = new MembersMachine(swarm, directory, (id) => {
    swarm.forgetMember(id)
    incarnations.forget(id)
  })
  await restoreSnapshot(log, members)
  const incarnation = await log.nextIncarnation()
  const incarnations = newIncarnations(opened, incarnation)
  const feed = newFeed(opened, incarnation, swarm, isBootstrapped)
  const reports = newMemberReports(opened, incarnations, () => member)
  const roster = newRoster(opened, members, store, reports)
  const keepaliveMs = options.cluster?.keepaliveMs ?? DEFAULT_KEEPALIVE_MS
  const maxMissedKeepalives = options.cluster?.maxMissedKeepalives ?? DEFAULT_MISSED_KEEPALIVES
  const base = {
    ...opened,
    loop,
    incarnation,
    keepaliveMs,
    maxMissedKeepalives,
    store,
    swarm,
    members,
    roster,
    feed,
    reports,
    incarnations,
  }
  const member: Member<PendingRingBatch> = newMember(base, () => parts)
  const controller = newMembershipController(opened, () => parts)
  const transfers = network === null ? null : newTransfers(opened, network, member, loop)
  const control = new Control(options.control)
  const relay = new WebSocketRelay(options.relays, network, { id: identity.memberId, incarnation })
  const parts: ReplicaComponents = { ...base, control, member, controller, transfers, relay, isBootstrapped }
  if (network !== null) attachNetwork(parts, network)
  return parts
}

/** Creates the member. Its callbacks call `parts` only after all components exist. */
function newMember(
  base: Omit<
    ReplicaComponents,
    'control' | 'member' | 'controller' | 'transfers' | 'relay' | 'isBootstrapped'
  >,
  parts: () => ReplicaComponents,
): Member<PendingRingBatch> {
  const { options, core, identity, log, network, loop, incarnation, keepaliveMs, maxMissedKeepalives } = base
  const { store, members, roster, feed, reports, incarnations } = base
  return new Member(
    {
      core,
      group: 0,
      id: identity.memberId,
      incarnation,
      log,
      machine: members,
      feed,
      keepaliveMs,
      maxMissedKeepalives,
      transport: network?.transport ?? NULL_TRANSPORT,
      snapshots: {
        offer: (to, m) => parts().transfers?.offer(to, m),
        onSnapshotMessage: (from, m) => parts().transfers?.onSnapshotMessage(from, m),
      },
      lingerMs: options.lingerMs,
      requestTimeoutMs: options.requestTimeoutMs ?? DEFAULT_COMMIT_TIMEOUT_MS,
      allowUnsyncedWrites: options.fsync === 'interval',
      snapshotLogBytes: options.snapshotLogBytes,
      isFirstStart: incarnation === 1,
      clusterVersion: () => store.clusterVersion,
      preference: (id) => roster.preference(id),
      preferHighest: options.cluster?.preferHighest ?? false,
      leadsByRequest: () => reports.wasTransferTarget(parts().member.term),
      onLeaseReleased: () => loop.received(),
      onLeading: (isLeader) => {
        incarnations.onLeadershipChange(
          isLeader,
          (id, nonce) => network?.transport.isConnected(id, nonce) ?? false,
        )
        if (!isLeader) parts().transfers?.retainOnly(null)
      },
      onConfState: (confState, entry) => handleConfigurationChange(parts(), confState, entry),
    },
    monotonicMs(),
  )
}

const newFeed = (
  { options, identity }: OpenedReplica,
  incarnation: number,
  swarm: SwarmMachine,
  isBootstrapped: () => boolean,
): RingFeed =>
  new RingFeed({
    member: identity.memberId,
    incarnation,
    producers: options.producers,
    relaxed: options.consistency === 'relaxed',
    now: monotonicMs,
    timeMs: () => swarm.timeMs,
    lastBatch: (from) => swarm.lastBatch(from),
    pendingBootstrapEntry: () =>
      isBootstrapped() ? null : bootstrapEntry(identity.birth as BootstrapRecord),
  })

/**
 * Creates the registry that detects copied data directories, from this start's details and the stored starts
 * of the other members.
 */
const newIncarnations = ({ identity, log }: OpenedReplica, incarnation: number): IncarnationRegistry => {
  const nonce = randomBytes(8).toString('hex')
  const incarnationInfo = { nonce, incarnation, began: log.batchAtOpen, lastIndex: log.lastIndex }
  return new IncarnationRegistry(identity.memberId, incarnationInfo, log.incarnations)
}

const newMemberReports = (
  { options, identity, log, network }: OpenedReplica,
  incarnations: IncarnationRegistry,
  member: () => Member<PendingRingBatch>,
): MemberReports =>
  new MemberReports({
    self: identity.memberId,
    others: () => member().others,
    send: (to, body) => network?.transport.keepalive(0, to, body),
    onObservedAddress: (observed) => network?.recordAddress(observed),
    ownReport: () => ({
      version: options.version ?? '',
      applied: member().replica.applied,
      diskBytes: log.bytes + (log.snapshot?.bytes ?? 0),
      control: options.controlAddress ?? '',
      agrees: agreedClusterVersion(options),
      number: options.id ?? 0,
      met: (network?.changedMemberAddresses() ?? []).slice(0, MAX_OBSERVED_ADDRESSES),
      lives: incarnations.incarnationsToReport(log.syncedBatch),
    }),
  })

const newRoster = (
  { options, network }: OpenedReplica,
  members: MembersMachine,
  store: Store,
  reports: MemberReports,
): Roster =>
  new Roster({
    members,
    draining: (id) => reports.reportOf(id)?.draining === true,
    clusterVersion: () => store.clusterVersion,
    standaloneNumber: network === null ? (options.id ?? 0) : 0,
  })

/** Returns the cluster version that this replica agrees to upgrade to, or 0 until it has run long enough. */
const agreedClusterVersion = ({
  raiseClusterVersionAfterMs = RAISE_CLUSTER_VERSION_AFTER_MS,
}: ReplicaOptions): number => (performance.now() >= raiseClusterVersionAfterMs ? MAX_CLUSTER_VERSION : 0)

const newMembershipController = (
  { identity }: OpenedReplica,
  parts: () => ReplicaComponents,
): MembershipController =>
  new MembershipController({
    identity,
    view: () => viewOf(parts()),
    clusterVersion: () => parts().store.clusterVersion,
    propose: (change) => parts().member.proposeConfChange(change),
    transfer: (to) => {
      const { reports, member } = parts()
      reports.announceTransfer(member.term, to, monotonicMs())
      return member.transfer(to, monotonicMs())
    },
    onChanged: (message) => {
      const { member } = parts()
      member.events.add(monotonicMs(), 'members changed', member.term, 0, message)
    },
  })

const newTransfers = (
  { log }: OpenedReplica,
  network: Network,
  member: Member<PendingRingBatch>,
  loop: LoopCallbacks,
): SnapshotTransfers => {
  const { replica } = member
  return new SnapshotTransfers({
    group: 0,
    log,
    transport: network.transport,
    now: monotonicMs,
    yieldToEventLoop: () => new Promise((resolve) => setImmediate(resolve)),
    report: (to, ok) => loop.wake(() => member.reportSnapshot(to, ok)),
    pin: (index) => replica.snapshots.pin(index),
    retakeSnapshot: () => void replica.snapshots.take(replica.applied, replica.confState).catch(() => {}),
    term: () => replica.status.term,
    commit: () => replica.status.commit,
    install: (message, record) => loop.wake(() => member.stepSnapshot(message, record, monotonicMs())),
  })
}

/** Routes network events to the member from now on. */
function attachNetwork(parts: ReplicaComponents, network: Network): void {
  const { identity, incarnations, member, members, reports, transfers, controller, loop, store } = parts
  const { replica } = member
  const { lastIndex } = parts.log
  network.attach(identity.clusterId, identity.memberId, incarnations.ownIncarnation, {
    frame: (frame) => {
      if (parts.relay.receive(frame)) return
      const report = reports.receive(frame)
      if (report !== null) applyReportedIncarnations(parts, network, frame, report.lives)
      member.receive(frame, monotonicMs())
    },
    received: () => loop.wake(() => loop.received()),
    stamp: (to, stamp) => member.stamp(to, stamp),
    admit: (hello, rival) =>
      checkAdmission(members.directory, replica.confState, replica.applied, hello) ??
      admitIncarnation(incarnations, replica, hello, rival) ??
      admitClusterVersion(member.peers, store.clusterVersion, hello),
    connected: (id) => {
      loop.incarnationRejected('')
      loop.wake(() => member.connected(id))
    },
    started: (id) => {
      reports.forget(id)
      member.peerStarted(id)
    },
    refused: (_id, rejection) => {
      if (rejection.code === 'removed member') loop.removed(REMOVED_MESSAGE)
      if (rejection.code === 'older life' || rejection.code === 'doubled')
        loop.incarnationRejected(rejection.message)
      if (rejection.final === true) loop.wake(() => member.rejectIncarnation(rejection.message))
    },
    stream: (begin) => transfers!.stream(begin),
    onQuery: (query) => controller.handleQuery(query),
    isReplayDone: () => replica.applied >= lastIndex,
    incarnationState: (reported) => incarnations.incarnationState(reported),
    leader: () => replica.status.leader,
    moved: (message) => parts.emit({ kind: 'note', message }),
  })
  network.setDirectory(members.directory, identity.memberId)
}

/**
 * Records the member starts (incarnations) in a status report, and disconnects processes that they supersede.
 * The leader's report is authoritative.
 */
function applyReportedIncarnations(
  parts: ReplicaComponents,
  network: Network,
  frame: Frame,
  reported: readonly KnownIncarnation[],
): void {
  const { leader, term } = parts.member.replica.status
  const byLeader = frame.from === leader && frame.term === term
  for (const id of parts.incarnations.mergeReport(reported, byLeader ? { id: leader, term } : null))
    network.transport.disconnectIncoming(id)
}

function handleConfigurationChange(
  parts: ReplicaComponents,
  confState: ConfState,
  entry: Entry | null,
): void {
  const { network, identity, members, roster, transfers, loop } = parts
  members.onConfigurationChange(confState, entry)
  roster.refresh()
  transfers?.retainOnly(new Set(memberIdsOf(confState)))
  network?.setDirectory(members.directory, identity.memberId)
  if (entry !== null && !memberIdsOf(confState).includes(identity.memberId)) loop.removed(REMOVED_MESSAGE)
}

/** No-op transport for a standalone replica. */
const NULL_TRANSPORT = {
  send: () => {},
  sendBatch: () => false,
  sendNotice: () => {},
  keepalive: () => {},
  flush: () => {},
}

// Collects a replica's status, and its view of the other members, as plain data. Callers format it for
// display.

import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { monotonicMs, SERVING } from '../../threads/state.ts'
import { MEMBER_NUMBERS_MIN_VERSION } from '../directory/numbers.ts'
import type { EventLoopStats } from '../event-loop.ts'
import { nextVersionUpgrade, type VersionUpgrade } from '../membership/cluster-version.ts'
import { numberTakenMessage } from '../membership/renumber.ts'
import type { MemberStatus, ReplicaStatus } from './common/messages.ts'
import type { ReplicaComponents } from './components.ts'

/** State owned by the main loop. */
export type LoopState = {
  readonly diskError: string
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  readonly removalReason: string
  readonly loopStats: EventLoopStats
}

export const statusOf = (parts: ReplicaComponents, loopState: LoopState): ReplicaStatus => {
  const { options, log, identity, core, member, feed, control, controller, reports } = parts
  const { diskError, removalReason, loopStats } = loopState
  const { replica, batcher, forwarder } = member
  const nowMs = monotonicMs()
  return {
    id: identity.memberId,
    name: identity.name,
    clusterId: identity.clusterId,
    role: replica.status.role,
    term: replica.status.term,
    leader: replica.status.leader,
    members: memberStatusesOf(parts, diskError, nowMs),
    clusterVersion: parts.store.clusterVersion,
    versionUpgrade: pendingVersionUpgrade(parts, nowMs),
    joint: replica.confState.votersOutgoing.length > 0,
    isChanging: replica.confState.votersOutgoing.length > 0 || controller.isChanging,
    draining: reports.draining,
    removed: removalReason,
    transfers: parts.transfers?.status(nowMs) ?? [],
    moved: (parts.network?.changedMemberAddresses() ?? []).map(({ id, address }) => ({
      name: parts.roster.nameOf(id),
      address,
    })),
    numberConflict: numberConflictOf(parts),
    networkKey: parts.network?.keyName ?? '',
    rejectedConnections: parts.network?.transport.rejectedConnections ?? [],
    rejectedIncarnations: parts.incarnations.rejectedCount,
    lastIncarnationRejection: parts.incarnations.lastRejectionReason,
    pendingReason: controller.pendingReason,
    commit: replica.status.commit,
    applied: replica.applied,
    firstIndex: log.firstIndex,
    lastIndex: log.lastIndex,
    logBytes: log.bytes,
    snapshotIndex: log.snapshot?.index ?? 0,
    snapshotRunning: replica.snapshots.running !== null,
    snapshotsTaken: replica.snapshots.takenCount,
    diskFull: control.diskFull,
    diskError: diskError || (replica.snapshots.lastError?.message ?? ''),
    failedWrites: loopStats.failedWrites,
    serving: control.state === SERVING && member.canServeReads(nowMs),
    leaseMs: Math.max(0, member.leaseUntilMs - nowMs),
    rejectingChanges: member.rejectingChanges,
    uncleanShutdown: log.uncleanShutdown,
    busyIterations: replica.busyIterations,
    syncs: replica.writes,
    syncMs: loopStats.syncMs,
    committedBatches: feed.committedBatches,
    commitLatencySumMs: feed.commitLatencySumMs,
    changes: feed.changes,
    refreshes: feed.refreshes,
    refused: feed.rejected,
    unknown: feed.unknown,
    appliedEntries: replica.appliedEntries,
    droppedProposals: replica.droppedProposals,
    forwardedBatches: forwarder.forwarded,
    resentBatches: forwarder.resent,
    rejectedBatches: forwarder.rejected,
    proposedSections: batcher.proposedSections,
    rejectedSections: batcher.rejected,
    earlySections: batcher.earlySectionCount,
    malformedSections: batcher.malformedSections,
    campaigns: member.campaignCount,
    ignoredVoteRequests: member.ignoredVoteRequests,
    badMessages: member.badMessages,
    mergedCommitNotifications: member.mergedCommitNotifications,
    incarnation: parts.incarnation,
    timeMs: parts.swarm.timeMs,
    coreBytes: core.size(),
    fsync: options.fsync,
    consistency: options.consistency ?? 'committed',
  }
}

/** Returns the reason why this replica does not have the number requested with `--id`, or ''. */
const numberConflictOf = ({ options, identity, members, roster, store }: ReplicaComponents): string => {
  const number = roster.numberOf(identity.memberId)
  const desired = options.id ?? 0
  if (desired === 0 || desired === number) return ''
  const fallback = `this replica keeps ID ${number}`
  if (store.clusterVersion < MEMBER_NUMBERS_MIN_VERSION)
    return `--id ${desired} takes effect once all replicas are upgraded; until then ${fallback}`
  const holder = members.directory.members.find((m) => roster.numberOf(m.id) === desired)
  return holder === undefined
    ? ''
    : `${numberTakenMessage(desired, holder.name, identity.name)}; until then ${fallback}`
}

const pendingVersionUpgrade = (
  { store, member, members, reports, identity, keepaliveMs, maxMissedKeepalives }: ReplicaComponents,
  nowMs: number,
): VersionUpgrade => {
  const { peers } = member
  const others = member.others.map((id) => {
    const peerState = peers.contactOf(id)
    const msSinceContact = peerState === null ? null : nowMs - peerState.lastContactMs
    return {
      id,
      supportedVersion: peers.maxClusterVersionOf(id),
      agreedVersion: reports.reportOf(id)?.agrees ?? 0,
      msSinceContact,
    }
  })
  const own = {
    supportedVersion: MAX_CLUSTER_VERSION,
    agreedVersion: reports.reportOf(identity.memberId)?.agrees ?? 0,
  }
  return nextVersionUpgrade(
    store.clusterVersion,
    own,
    others,
    members.directory,
    keepaliveMs * maxMissedKeepalives,
  )
}

const memberStatusesOf = (parts: ReplicaComponents, diskError: string, nowMs: number): MemberStatus[] => {
  const { identity, network, reports, roster, members } = parts
  const { replica, peers } = parts.member
  const { voters, votersOutgoing, learners, learnersNext } = replica.confState
  const { status } = replica
  const progress = new Map(replica.progress().map((p) => [p.id, p]))
  const connections = new Map(network?.transport.status().map((w) => [w.id, w]) ?? [])
  return [...new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext])].map((id) => {
    const self = id === identity.memberId
    const peerState = peers.contactOf(id)
    const report = reports.reportOf(id)
    const connection = connections.get(id)
    const known = progress.get(id)
    const match = self ? status.lastIndex : (known?.match ?? null)
    return {
      id,
      name: roster.nameOf(id),
      number: roster.numberOf(id),
      address: members.directory.members.find((m) => m.id === id)?.address ?? '',
      voter: voters.includes(id) || votersOutgoing.includes(id),
      self,
      match,
      lag: match === null ? null : Math.max(0, status.lastIndex - match),
      progress: self ? '' : (known?.state ?? ''),
      msSinceContact: self ? 0 : peerState === null ? null : nowMs - peerState.lastContactMs,
      diskFailing: self ? diskError !== '' : (peerState?.diskFailing ?? false),
      clusterVersion: self ? MAX_CLUSTER_VERSION : (connection?.maxClusterVersion ?? 0),
      incarnation: self ? parts.incarnation : (parts.incarnations.knownIncarnationOf(id)?.incarnation ?? 0),
      applied: report?.applied ?? null,
      version: report?.version ?? '',
      diskBytes: report?.diskBytes ?? null,
      controlAddress: report?.control ?? '',
      draining: report?.draining ?? false,
      replaces: voterReplacedBy(parts, id),
      queuedBytes: connection?.queuedBytes ?? 0,
      connectionState: self ? '' : (connection?.state ?? ''),
      connectionDetail: connection?.detail ?? '',
      rttMs: connection?.rttMs ?? null,
      sentBytes: connection?.sentBytes ?? 0,
      receivedBytes: connection?.receivedBytes ?? 0,
      writes: connection?.writes ?? 0,
    }
  })
}

/**
 * Returns the voter with the same name as learner `id`, or 0 if there is none. A joint configuration change
 * swaps the two once the learner has caught up.
 */
const voterReplacedBy = ({ member, members: { directory } }: ReplicaComponents, id: number): number => {
  const { confState } = member.replica
  const { members } = directory
  if (confState.voters.includes(id)) return 0
  const name = members.find((m) => m.id === id)?.name ?? ''
  return (
    members.find((m) => m.id !== id && m.name === name && name !== '' && confState.voters.includes(m.id))
      ?.id ?? 0
  )
}

// Collects a replica's status, and its view of the other members, as plain data. Callers format it for
// display.

import type { EventLoopStats } from '../consensus/event-loop.ts'
import { nextVersionUpgrade, type VersionUpgrade } from '../consensus/membership/cluster-version.ts'
import { numberTakenMessage } from '../consensus/membership/renumber.ts'
import type { ShardController } from '../shard/control/controller.ts'
import { SERVING } from '../threads/state.ts'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import { nextGrowth } from './capacity.ts'
import type { ReplicaComponents } from './components.ts'
import { MAX_SILENCE_MS } from './status-report.ts'

/** The part of a replica's status that its main loop keeps. */
export type MainLoopState = {
  readonly diskError: string
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  readonly removalReason: string
  readonly loopStats: EventLoopStats
  readonly shardController: ShardController | null
}

export type ReplicaStatus = ReturnType<typeof collectReplicaStatus>
export type MemberStatus = ReplicaStatus['members'][number]

export function collectReplicaStatus(parts: ReplicaComponents, loopState: MainLoopState) {
  const { options, log, identity, member, servingState, membershipController, changeFeed } = parts
  const { diskError, removalReason, loopStats } = loopState
  const { readyLoop } = member
  const shardNode = loopState.shardController?.node
  const nowMs = parts.clock.now()
  const isJointConfiguration = readyLoop.confState.votersOutgoing.length > 0
  // A full disk rejects changes instead of keeping them waiting.
  const msSince = (atMs: number): number => (servingState.diskFull ? 0 : Math.max(0, nowMs - atMs))
  const diskWaitMs = msSince(member.diskStallHandler.writeTimer.startedAtMs)
  const members = memberStatusesOf(parts, diskError, nowMs)
  return {
    id: identity.memberId,
    name: identity.name,
    clusterId: identity.clusterId,
    role: readyLoop.status.role,
    term: readyLoop.status.term,
    /** The leader's member ID, or 0 if it is unknown. */
    leaderId: readyLoop.status.leader,
    isTransferringLeadership: member.isTransferringLeadership,
    members,
    /** The wall clocks of the other shards' leaders. Only a leader knows them. */
    shardClocks: (shardNode?.routes.shards() ?? []).map(({ id }) => ({
      name: `shard ${id}`,
      clockOffsetMs: clockOffsetOf(shardNode!.recentGossipOf(id)),
    })),
    clusterVersion: parts.swarmTable.clusterVersion,
    nextClusterVersionUpgrade: nextClusterVersionUpgrade(parts, nowMs),
    nextGrowth: nextGrowth(parts.swarmTable.capacity.memoryMiB, parts.swarmTable.clusterVersion, members),
    isJointConfiguration,
    /** True while a membership change is in progress, either joint or requested on this replica. */
    isMembershipChanging: isJointConfiguration || membershipController.isMembershipChanging,
    draining: parts.statusReports.draining,
    removalReason,
    snapshotTransfers: parts.snapshotTransfers?.status(nowMs) ?? [],
    otherTransfers: parts.bulkPacer.status(),
    membersWithNewAddress: (parts.network?.changedMemberAddresses() ?? []).map(({ id, address }) => ({
      name: parts.roster.nameOf(id),
      address,
    })),
    shortIdConflictMessage: describeShortIdConflict(parts),
    /** A hash that identifies the active network key, or '' for a standalone replica. */
    networkKeyFingerprint: parts.network?.networkKeyFingerprint ?? '',
    rejectedConnections: parts.network?.transport.rejectedConnections ?? [],
    copiedDataDirRejectionCount: parts.incarnations.rejectedConnectionCount,
    lastCopyRejectionReason: parts.incarnations.lastRejectionReason,
    /** What the next membership change is waiting for, or '' if nothing. */
    membershipPendingReason: membershipController.pendingReason,
    commitIndex: readyLoop.status.commit,
    appliedIndex: readyLoop.appliedIndex,
    lastIndex: log.lastIndex,
    logBytes: log.bytes,
    snapshotIndex: log.snapshot?.index ?? 0,
    isTakingSnapshot: readyLoop.snapshots.snapshotInProgress !== null,
    snapshotsTaken: readyLoop.snapshots.snapshotsTakenCount,
    diskFull: servingState.diskFull,
    /** True while the log's files are not at their path. */
    areFilesLost: log.writeFailure?.areFilesLost ?? false,
    /** The current write error or the error of the last snapshot, or '' if there is none. */
    diskError: diskError || (readyLoop.snapshots.lastError?.message ?? ''),
    /** True while the replica holds a lease and serves announces. */
    serving: isServing(parts, nowMs),
    diskWaitMs,
    /** How long the oldest change has waited for its commit, even if its client has given up. */
    changeWaitMs: Math.max(diskWaitMs, msSince(changeFeed.oldestChangeAtMs)),
    requestTimeoutMs: parts.requestTimeoutMs,
    busyLoopIterationCount: readyLoop.processedReadyCount,
    logSyncCount: readyLoop.logWriteCount,
    totalLogSyncSeconds: loopStats.totalSyncMs / 1000,
    committedBatchCount: changeFeed.committedBatchCount,
    commitLatencySumMs: changeFeed.commitLatencySumMs,
    batchedChangeCount: changeFeed.batchedChangeCount,
    incarnation: parts.incarnation,
    /** The cluster's replicated clock in milliseconds, which log entries advance. */
    clusterTimeMs: parts.swarmMachine.timeMs,
    consistency: options.consistency ?? 'committed',
  }
}

export function isServing({ servingState, member }: ReplicaComponents, nowMs: number): boolean {
  return servingState.state === SERVING && member.canServeReads(nowMs)
}

/**
 * True if the replica serves announces, or has lost its lease so recently that its requests still wait, as in
 * an election.
 */
export function isServingOrWaiting(parts: ReplicaComponents, nowMs: number): boolean {
  if (parts.servingState.isOpeningPorts) return false
  return isServing(parts, nowMs) || nowMs < parts.statusReports.servedAtMs + parts.requestTimeoutMs
}

/** Returns how far the clock in a message of the last few seconds is ahead of this one, or 0 without one. */
function clockOffsetOf(message: { readonly wallClockMs: number } | null): number {
  return message ? message.wallClockMs - Date.now() : 0
}

/** Returns the reason why this replica does not have the number requested with `--id`, or ''. */
function describeShortIdConflict({ options, identity, membersMachine, roster }: ReplicaComponents): string {
  const number = roster.shortIdOf(identity.memberId)
  const desired = options.id ?? 0
  if (desired === 0 || desired === number) return ''
  const holder = membersMachine.directory.members.find((m) => roster.shortIdOf(m.id) === desired)
  return holder === undefined
    ? ''
    : `${numberTakenMessage(desired, holder.name, identity.name)}; until then this replica keeps ID ${number}`
}

function nextClusterVersionUpgrade(
  {
    swarmTable,
    member,
    membersMachine,
    statusReports,
    identity,
    keepaliveMs,
    maxClusterVersion,
  }: ReplicaComponents,
  nowMs: number,
): VersionUpgrade {
  const { peers } = member
  const others = member.otherMemberIds.map((id) => {
    const peerState = peers.contactOf(id)
    const msSinceContact = peerState === null ? null : nowMs - peerState.lastContactAtMs
    return {
      id,
      maxSupportedVersion: peers.maxClusterVersionOf(id),
      agreedUpgradeVersion: statusReports.reportOf(id)?.agreedUpgradeVersion ?? 0,
      msSinceContact,
    }
  })
  const own = {
    maxSupportedVersion: maxClusterVersion,
    agreedUpgradeVersion: statusReports.reportOf(identity.memberId)?.agreedUpgradeVersion ?? 0,
  }
  return nextVersionUpgrade(
    swarmTable.clusterVersion,
    own,
    others,
    membersMachine.directory,
    keepaliveMs * MAX_MISSED_KEEPALIVES,
  )
}

export function memberStatusesOf(parts: ReplicaComponents, diskError: string, nowMs: number) {
  const { identity, network, statusReports, roster, membersMachine } = parts
  const { readyLoop, peers, links } = parts.member
  const { voters, votersOutgoing, learners, learnersNext } = readyLoop.confState
  const { status } = readyLoop
  const progress = new Map(readyLoop.progress().map((p) => [p.id, p]))
  const connections = new Map(network?.transport.status().map((w) => [w.id, w]) ?? [])
  return [...new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext])].map((id) => {
    const isLocalReplica = id === identity.memberId
    const peerState = peers.contactOf(id)
    const report = statusReports.reportOf(id)
    const connection = connections.get(id)
    const known = progress.get(id)
    const matchIndex = isLocalReplica ? status.lastIndex : (known?.match ?? null)
    const msSinceContact = isLocalReplica ? 0 : peerState && nowMs - peerState.lastContactAtMs
    const reachable =
      isLocalReplica || (connection?.state === 'connected' && (msSinceContact ?? Infinity) < MAX_SILENCE_MS)
    // A member whose main loop is blocked sends no reports, but may still respond to heartbeats.
    const isReportRecent = statusReports.isRecent(id, nowMs, links.recordOf(id)?.pathRoundTripMs)
    return {
      id,
      name: roster.nameOf(id),
      /** The member number shown to users (`--id`), or 0 if it is not known yet. */
      shortMemberId: roster.shortIdOf(id),
      address: membersMachine.directory.members.find((m) => m.id === id)?.address ?? '',
      isVoter: voters.includes(id) || votersOutgoing.includes(id),
      isLocalReplica,
      /**
       * The member's Raft match index, or null if it is unknown, as it is on a follower for other members.
       */
      matchIndex,
      lagInLogEntries: matchIndex === null || !reachable ? null : Math.max(0, status.lastIndex - matchIndex),
      /** Time since the last frame from the member, or null if none has arrived. */
      msSinceContact,
      reachable,
      serving: isLocalReplica
        ? isServingOrWaiting(parts, nowMs)
        : reachable && report?.serving === true && (isReportRecent || peerState!.diskFailing),
      fault: report?.fault ?? '',
      ...(report && { ports: report.ports }),
      /** How far the member's wall clock is ahead of this replica's, or 0 if that is unknown. */
      clockOffsetMs: isReportRecent ? clockOffsetOf(report) : 0,
      /** True if the member reports that its disk writes fail. */
      diskFailing: isLocalReplica ? diskError !== '' : (peerState?.diskFailing ?? false),
      /** The highest cluster version that the member supports, or 0 if it is unknown. */
      clusterVersion: isLocalReplica ? parts.maxClusterVersion : (connection?.maxClusterVersion ?? 0),
      /**
       * The member's start count (incarnation) that this replica accepts as current, or 0 for none.
       */
      incarnation: isLocalReplica
        ? parts.incarnation
        : (parts.incarnations.knownIncarnationOf(id)?.incarnation ?? 0),
      /**
       * The applied index in the member's last status report (about a second old), or null before its first.
       */
      appliedIndex: report?.applied ?? null,
      /** The member's `--keepalive`, or 0 if it is unknown. */
      keepaliveMs: isLocalReplica ? parts.keepaliveMs : (peers.keepalivesMs.get(id) ?? 0),
      softwareVersion: report?.version ?? '',
      offeredMiB: report?.offeredMiB ?? 0,
      diskUsageBytes: report?.diskBytes ?? null,
      controlAddress: report?.control ?? '',
      draining: report?.draining ?? false,
      /** ID of the voter with the same name that this learner replaces, or 0 for none. */
      replacedVoterId: replacedVoterOf(parts, id),
      /** Connection state: connected, connecting, dialing, refused or cut. '' for this replica itself. */
      connectionState: isLocalReplica ? '' : (connection?.state ?? ''),
      connectionDetail: connection?.detail ?? '',
      rttMs: links.recordOf(id)?.measure(nowMs).rttMs ?? null,
      /** The member's links as it measures them. Another member reports only those to voters. */
      links: links.measuredBy(id, nowMs).map(({ id, state, cause, rttMs, faultAgesMs }) => ({
        id,
        name: roster.nameOf(id),
        state,
        cause,
        rttMs,
        faultCount: faultAgesMs.length,
      })),
      sentBytes: connection?.sentBytes ?? 0,
      receivedBytes: connection?.receivedBytes ?? 0,
    }
  })
}

/**
 * Returns the voter with the same name as learner `id`, or 0 if there is none. A joint configuration change
 * swaps the two once the learner has caught up.
 */
function replacedVoterOf({ member, membersMachine: { directory } }: ReplicaComponents, id: number): number {
  const { confState } = member.readyLoop
  const { members } = directory
  if (confState.voters.includes(id)) return 0
  const name = members.find((m) => m.id === id)?.name ?? ''
  return (
    members.find((m) => m.id !== id && m.name === name && name !== '' && confState.voters.includes(m.id))
      ?.id ?? 0
  )
}

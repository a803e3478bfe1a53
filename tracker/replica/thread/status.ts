// Collects a replica's status, and its view of the other members, as plain data. Callers format it for
// display.

import type { DriveStats } from '../event-loop.ts'
import { nextVersionUpgrade, type VersionUpgrade } from '../membership/cluster-version.ts'
import { NUMBERS_FROM } from '../directory/numbers.ts'
import { takenText } from '../membership/renumber.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { monotonicMs, SERVING } from '../../threads/state.ts'
import type { MemberStatus, ReplicaStatus } from './common/messages.ts'
import type { Parts } from './components.ts'

/** State owned by the main loop. */
export type LoopState = {
  readonly diskError: string
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  readonly removedBecause: string
  readonly driven: DriveStats
}

export const statusOf = (parts: Parts, standing: LoopState): ReplicaStatus => {
  const { options, log, identity, core, member, feed, control, desk, bulletin } = parts
  const { diskError, removedBecause, driven } = standing
  const { replica, leading, forward } = member
  const nowMs = monotonicMs()
  return {
    id: identity.memberId,
    name: identity.name,
    clusterId: identity.clusterId,
    role: replica.status.role,
    term: replica.status.term,
    leader: replica.status.leader,
    members: membersOf(parts, diskError, nowMs),
    ...{ level: parts.store.level, raise: raiseNow(parts, nowMs) },
    joint: replica.confState.votersOutgoing.length > 0,
    changing: replica.confState.votersOutgoing.length > 0 || desk.changing,
    draining: bulletin.draining,
    removed: removedBecause,
    transfers: parts.transfers?.status(nowMs) ?? [],
    moved: (parts.network?.moved() ?? []).map(({ id, address }) => ({
      name: parts.roster.nameOf(id),
      address,
    })),
    ...{ otherNumber: numberConflictOf(parts), networkKey: parts.network?.keyName ?? '' },
    refusedDials: parts.network?.transport.refusedDials ?? [],
    ...{ refusedLives: parts.lives.refused, refusedLife: parts.lives.refusedBecause },
    awaits: desk.waits,
    commit: replica.status.commit,
    applied: replica.applied,
    firstIndex: log.firstIndex,
    lastIndex: log.lastIndex,
    logBytes: log.bytes,
    snapshotIndex: log.snapshot?.index ?? 0,
    snapshotRunning: replica.snapshots.running !== null,
    snapshotsTaken: replica.snapshots.taken,
    diskFull: control.diskFull,
    diskError: diskError || (replica.snapshots.lastError?.message ?? ''),
    failedWrites: driven.failedWrites,
    serving: control.state === SERVING && member.mayAnswer(nowMs),
    leaseMs: Math.max(0, member.leaseUntilMs - nowMs),
    refusing: member.refusing,
    unclean: log.unclean,
    cycles: replica.cycles,
    syncs: replica.writes,
    syncMs: driven.syncMs,
    ...{ answeredBatches: feed.answeredBatches, answeredMs: feed.answeredMs },
    ...{ changes: feed.changes, touches: feed.touches },
    refused: feed.refused,
    unknown: feed.unknown,
    appliedEntries: replica.appliedEntries,
    droppedProposals: replica.dropped,
    forwardedBatches: forward.forwarded,
    resentBatches: forward.resent,
    refusedBatches: forward.refused,
    joinedSections: leading.joined,
    refusedSections: leading.refused,
    earlySections: leading.early,
    malformedSections: leading.malformed,
    campaigns: member.campaigns,
    unheardVotes: member.unheard,
    badMessages: member.badMessages,
    joinedNotices: member.commitNotices,
    incarnation: parts.incarnation,
    timeMs: parts.swarm.timeMs,
    coreBytes: core.size(),
    fsync: options.fsync,
    consistency: options.consistency ?? 'committed',
  }
}

/** Returns the reason why this replica does not have the number requested with `--id`, or ''. */
const numberConflictOf = ({ options, identity, members, roster, store }: Parts): string => {
  const number = roster.numberOf(identity.memberId)
  const desired = options.id ?? 0
  if (desired === 0 || desired === number) return ''
  const fallback = `this replica keeps ID ${number}`
  if (store.level < NUMBERS_FROM)
    return `--id ${desired} takes effect once all replicas are upgraded; until then ${fallback}`
  const holder = members.directory.members.find((m) => roster.numberOf(m.id) === desired)
  return holder === undefined
    ? ''
    : `${takenText(desired, holder.name, identity.name)}; until then ${fallback}`
}

const raiseNow = (
  { store, member, members, bulletin, identity, keepaliveMs, missed }: Parts,
  nowMs: number,
): VersionUpgrade => {
  const { peers } = member
  const others = member.others.map((id) => {
    const peerState = peers.of(id)
    const heardMsAgo = peerState === null ? null : nowMs - peerState.heardMs
    return { id, supports: peers.levelOf(id), agrees: bulletin.of(id)?.agrees ?? 0, heardMsAgo }
  })
  const own = { supports: MAX_CLUSTER_VERSION, agrees: bulletin.of(identity.memberId)?.agrees ?? 0 }
  return nextVersionUpgrade(store.level, own, others, members.directory, keepaliveMs * missed)
}

const membersOf = (parts: Parts, diskError: string, nowMs: number): MemberStatus[] => {
  const { identity, network, bulletin, roster, members } = parts
  const { replica, peers } = parts.member
  const { voters, votersOutgoing, learners, learnersNext } = replica.confState
  const { status } = replica
  const progress = new Map(replica.progress().map((p) => [p.id, p]))
  const connections = new Map(network?.transport.status().map((w) => [w.id, w]) ?? [])
  return [...new Set([...voters, ...votersOutgoing, ...learners, ...learnersNext])].map((id) => {
    const self = id === identity.memberId
    const peerState = peers.of(id)
    const report = bulletin.of(id)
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
      heardMsAgo: self ? 0 : peerState === null ? null : nowMs - peerState.heardMs,
      diskFails: self ? diskError !== '' : (peerState?.notReady ?? false),
      level: self ? MAX_CLUSTER_VERSION : (connection?.level ?? 0),
      start: self ? parts.incarnation : (parts.lives.of(id)?.incarnation ?? 0),
      applied: report?.applied ?? null,
      version: report?.version ?? '',
      diskBytes: report?.diskBytes ?? null,
      controlAddress: report?.control ?? '',
      draining: report?.draining ?? false,
      replaces: replacedBy(parts, id),
      queuedBytes: connection?.queuedBytes ?? 0,
      way: self ? '' : (connection?.state ?? ''),
      wayDetail: connection?.detail ?? '',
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
const replacedBy = ({ member, members: { directory } }: Parts, id: number): number => {
  const { confState } = member.replica
  const { members } = directory
  if (confState.voters.includes(id)) return 0
  const name = members.find((m) => m.id === id)?.name ?? ''
  return (
    members.find((m) => m.id !== id && m.name === name && name !== '' && confState.voters.includes(m.id))
      ?.id ?? 0
  )
}

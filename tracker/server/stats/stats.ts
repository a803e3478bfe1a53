// Builds /stats, the control API's Status and the metric sources from the replica thread's status, the swarm
// table and the counters. No client or torrent is identified, except for flooding networks in the
// authenticated status.

import { statfs } from 'node:fs/promises'
import type { MessageInitShape } from '@bufbuild/protobuf'
import { STANDARD_OUTPUT } from '@skep/cli/output.ts'
import {
  type MemberSchema,
  Role,
  State,
  type TransferSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { StatusMessage } from '../../admin/control/cluster.ts'
import { settingsMessage } from '../../admin/control/settings.ts'
import type { TransferStatus } from '../../replica/snapshot/transfer.ts'
import type { MemberStatus, ReplicaStatus } from '../../replica/thread/common/messages.ts'
import { UNITS_PER_PAGE } from '../../swarm/table/layout.ts'
import { BUFFER_NAMES, type Store } from '../../swarm/table/store.ts'
import { type Control, monotonicMs, SERVING, STARTING, STOPPING } from '../../threads/state.ts'
import type { PeriodicBackups } from '../backups/periodic.ts'
import type { CertificateState, MetricSources, ReplicaStats, TableStats } from './metrics.ts'
import { rejectedConnectionWarnings } from './rejected-connections.ts'
import type { PeerTotals } from './table-scan.ts'

export type StatsSources = {
  readonly name: string
  readonly version: string
  readonly dataDir: string
  readonly store: Store
  readonly control: Control
  readonly peerTotals: PeerTotals
  readonly status: () => Promise<ReplicaStatus>
  readonly udp: () => Readonly<Record<string, number>>
  readonly http: () => Readonly<Record<string, number>>
  /** Returns the WebSocket front end's counters. */
  readonly web: () => Readonly<Record<string, number>>
  readonly controlApi: () => Readonly<Record<string, number>>
  /** Returns the active TLS certificates, keyed by purpose: `public` or `replica`. */
  readonly certificates: () => Readonly<Record<string, CertificateState>>
  /** Returns the result of the readiness probe. */
  readonly ready: () => { readonly ok: boolean; readonly reason: string }
  /** Returns smoothed responses per second. */
  readonly rate: () => number
  /** Warnings about the configuration and the host, collected once at startup. */
  readonly startupWarnings: readonly string[]
  /** Returns the load error of each access list file (allow, deny, networks), or '' for one that loaded. */
  readonly listErrors: () => Readonly<Record<string, string>>
  /** State of the periodic backups (`--backup-dir`). */
  readonly backups: Pick<PeriodicBackups, 'stats' | 'error'>
  /** Returns warnings about flooding networks. They appear only in Status, which requires a token. */
  readonly floodWarnings: () => string[]
}

/** Returns the number of responses since startup, across all front ends. */
export const responseCountOf = (sources: CounterSources): number =>
  (sources.udp().responses ?? 0) + (sources.http().responses ?? 0) + (sources.web().responses ?? 0)

type CounterSources = Pick<StatsSources, 'udp' | 'http' | 'web'>

const announceCountOf = (sources: CounterSources): number =>
  (sources.udp().announces ?? 0) + (sources.http().announces ?? 0) + (sources.web().announces ?? 0)

/** Returns the number of announces from non-public addresses: private, loopback, link-local or unroutable. */
const privateAnnounceCountOf = (sources: CounterSources): number =>
  (sources.udp().privateAnnounces ?? 0) + (sources.http().privateAnnounces ?? 0)

/** Returns the number of announces rejected for their source address. */
export const rejectionCountOf = (sources: CounterSources): number =>
  (sources.udp().refusedAddress ?? 0) + (sources.http().refusedAddress ?? 0)

/** Returns the JSON body of /stats. */
export async function statsOf(sources: StatsSources): Promise<object> {
  const { store, control, peerTotals } = sources
  const status = await sources.status()
  const table = tableStatsOf(sources)
  return {
    name: sources.name,
    id: memberNumberOf(status, status.id),
    version: sources.version,
    uptimeSeconds: Math.round(process.uptime()),
    clusterId: status.clusterId,
    role: status.role,
    term: status.term,
    members: status.members.length,
    leader: memberLabel(status, status.leader),
    serving: status.serving,
    torrents: table.torrents,
    peers: table.peers4 + table.peers6 + table.peersWeb,
    browsers: table.peersWeb,
    seeders: peerTotals.seeders,
    leechers: peerTotals.leechers,
    responses: responseCountOf(sources),
    responsesPerSecond: Math.round(sources.rate() * 10) / 10,
    intervalSeconds: control.intervalSeconds,
    passkeys: store.settings.passkeys,
    capacity: {
      torrents: table.torrentsCapacity,
      peers4: table.peers4Capacity,
      peers6: table.peers6Capacity,
    },
    bytesInUse: table.bytes,
    log: {
      bytes: status.logBytes,
      applied: status.applied,
      commit: status.commit,
      snapshot: status.snapshotIndex,
    },
    diskFull: status.diskFull,
    warnings: warningsOf(sources, status),
    events: store.counters(),
    udp: sources.udp(),
    http: sources.http(),
    webSocket: sources.web(),
  }
}

const memberNumberOf = ({ members }: ReplicaStatus, id: number): number =>
  members.find((m) => m.id === id)?.number ?? 0

/** Formats a member as `r1 (ID 2)`, or returns '' if there is no such member. */
const memberLabel = ({ members }: ReplicaStatus, id: number): string =>
  members
    .filter((m) => m.id === id)
    .map((m) => `${m.name} (ID ${m.number})`)
    .join()

const ROLES = {
  follower: Role.FOLLOWER,
  'pre-candidate': Role.PRE_CANDIDATE,
  candidate: Role.CANDIDATE,
  leader: Role.LEADER,
}

/** Returns the control API's Status response. */
export async function statusMessageOf(sources: StatsSources): Promise<StatusMessage> {
  const { store, control } = sources
  const status = await sources.status()
  const table = tableStatsOf(sources)
  const disk = await statfs(sources.dataDir).catch(() => null)
  const ready = sources.ready()
  const leader = status.members.find((m) => m.id === status.leader)
  return {
    name: sources.name,
    version: sources.version,
    uptimeSeconds: process.uptime(),
    state: stateOf(control.state),
    lsd: store.settings.lsd,
    passkeys: settingsMessage(store.settings).passkeys,
    raft: {
      clusterId: status.clusterId,
      memberId: BigInt(status.id),
      role: ROLES[status.role],
      term: BigInt(status.term),
      leaderId: BigInt(status.leader),
      commitIndex: BigInt(status.commit),
      appliedIndex: BigInt(status.applied),
      lastIndex: BigInt(status.lastIndex),
      members: status.members.map(memberMessageOf),
      joint: status.joint,
      pendingReason: status.pendingReason,
      removed: status.removed,
      transfers: status.transfers.map(transferMessageOf),
      rejectedConnections: status.rejectedConnections.map(({ count, message, sinceMs, atMs, ...dial }) => ({
        ...dial,
        reason: message,
        count: BigInt(count),
        firstMsAgo: monotonicMs() - sinceMs,
        lastMsAgo: monotonicMs() - atMs,
      })),
      relaxed: status.consistency === 'relaxed',
      changing: status.isChanging,
      leaderName: leader?.name ?? '',
      clusterVersion: status.clusterVersion,
      clusterVersionPendingReason: status.role === 'leader' ? status.versionUpgrade.pendingReason : '',
      leaderControlAddress: leader?.controlAddress ?? '',
    },
    table: {
      torrents: BigInt(table.torrents),
      torrentsCapacity: BigInt(table.torrentsCapacity),
      peers: BigInt(table.peers4 + table.peers6 + table.peersWeb),
      peersIpv4Capacity: BigInt(table.peers4Capacity),
      peersIpv6Capacity: BigInt(table.peers6Capacity),
      bytesInUse: BigInt(table.bytes),
      peerDetails: store.buffers.limits.details,
      capacityBytes: BigInt(BUFFER_NAMES.reduce((sum, name) => sum + store.buffers[name].byteLength, 0)),
    },
    disk: {
      logBytes: BigInt(status.logBytes),
      snapshotIndex: BigInt(status.snapshotIndex),
      full: status.diskFull,
      freeBytes: disk === null ? 0n : BigInt(disk.bavail) * BigInt(disk.bsize),
    },
    load: {
      responses: BigInt(responseCountOf(sources)),
      responsesPerSecond: sources.rate(),
      intervalSeconds: control.intervalSeconds,
      announces: BigInt(announceCountOf(sources)),
      announcesPrivate: BigInt(privateAnnounceCountOf(sources)),
      ...commitStatsOf(status),
    },
    ready: ready.ok,
    notReady: ready.ok ? '' : ready.reason,
    warnings: [...warningsOf(sources, status), ...sources.floodWarnings()],
  }
}

const commitStatsOf = ({ committedBatches, commitLatencySumMs }: ReplicaStatus) => ({
  committedBatches: BigInt(committedBatches),
  commitWaitSeconds: commitLatencySumMs / 1000,
})

const memberMessageOf = (member: MemberStatus): MessageInitShape<typeof MemberSchema> => ({
  id: BigInt(member.id),
  name: member.name,
  number: member.number,
  voter: member.voter,
  address: member.address,
  self: member.self,
  connection: member.connectionState,
  connectionDetail: member.connectionDetail,
  diskFailing: member.diskFailing,
  version: member.version,
  controlAddress: member.controlAddress,
  replaces: BigInt(member.replaces),
  draining: member.draining,
  ...(member.applied !== null && { appliedIndex: BigInt(member.applied) }),
  ...(member.diskBytes !== null && { diskBytes: BigInt(member.diskBytes) }),
  ...(member.match !== null && { matchIndex: BigInt(member.match) }),
  ...(member.lag !== null && { lag: BigInt(member.lag) }),
  ...(member.msSinceContact !== null && { lastContactMsAgo: member.msSinceContact }),
  ...(member.rttMs !== null && { roundTripMs: member.rttMs }),
})

const transferMessageOf = (t: TransferStatus): MessageInitShape<typeof TransferSchema> => ({
  memberId: BigInt(t.member),
  outgoing: t.direction === 'to',
  snapshotIndex: BigInt(t.index),
  state: t.state,
  bytes: BigInt(t.bytes),
  totalBytes: BigInt(t.totalBytes),
  bytesPerSecond: t.bytesPerSecond,
  ...(t.secondsLeft !== null && { secondsLeft: t.secondsLeft }),
})

function tableStatsOf({ store, peerTotals }: StatsSources): TableStats {
  const { limits } = store.buffers
  return {
    torrents: store.torrentCount,
    unseededTorrents: peerTotals.unseededTorrents,
    torrentsCapacity: limits.torrents,
    peers4: store.peers4.inUse,
    peers4Capacity: limits.pages4 * UNITS_PER_PAGE,
    peers6: store.peers6.inUse - store.webPeerCount,
    peers6Capacity: limits.pages6 * UNITS_PER_PAGE,
    peersWeb: store.webPeerCount,
    bytes: store.bytesInUse,
    events: store.counters(),
  }
}

export const metricSourcesOf = (sources: StatsSources): MetricSources => ({
  version: sources.version,
  intervalSeconds: () => sources.control.intervalSeconds,
  table: () => tableStatsOf(sources),
  udp: sources.udp,
  http: sources.http,
  web: sources.web,
  controlApi: sources.controlApi,
  certificates: sources.certificates,
  lostLines: () => STANDARD_OUTPUT.droppedLines,
  listErrors: sources.listErrors,
  backups: sources.backups.stats,
  replica: async () => replicaStatsOf(await sources.status()),
})

const replicaStatsOf = (status: ReplicaStatus): ReplicaStats => ({
  ...status,
  members: status.members.length,
  number: memberNumberOf(status, status.id),
  linkBytes: {
    sent: status.members.reduce((sum, { sentBytes }) => sum + sentBytes, 0),
    received: status.members.reduce((sum, { receivedBytes }) => sum + receivedBytes, 0),
  },
  syncSeconds: status.syncMs.sumMs / 1000,
})

function warningsOf(sources: StatsSources, status: ReplicaStatus): string[] {
  const warnings = [
    ...sources.startupWarnings,
    ...[...Object.values(sources.listErrors()), sources.backups.error()].filter((error) => error !== ''),
  ]
  const table = tableStatsOf(sources)
  if (status.diskFull) warnings.push('the disk is full: changes are rejected until space is freed')
  if (status.diskError !== '') warnings.push(`disk writes are failing: ${status.diskError}`)
  if (status.removed !== '') warnings.push(status.removed)
  warnings.push(...rejectedConnectionWarnings(status))
  if (status.numberConflict !== '') warnings.push(status.numberConflict)
  for (const { name, address } of status.moved)
    warnings.push(`${name} has moved to ${address}; the leader will update its address automatically`)
  for (const member of status.members) {
    const { name, connectionState, connectionDetail } = member
    if (connectionState === 'refused')
      warnings.push(`${name} rejects connections from this replica: ${connectionDetail}`)
    if (member.diskFailing && !member.self) warnings.push(`disk writes are failing on ${name}`)
  }
  if (status.rejectingChanges)
    warnings.push('disk writes are failing on a majority of the voters: changes are rejected')
  if (status.consistency === 'relaxed')
    warnings.push('--consistency relaxed: acknowledged changes may be lost if a replica fails')
  if (status.uncleanShutdown)
    warnings.push('unclean shutdown with --fsync interval: the latest changes may be missing')
  for (const [label, used, capacity] of [
    ['torrents', table.torrents, table.torrentsCapacity],
    ['IPv4 peers', table.peers4, table.peers4Capacity],
    ['IPv6 and WebTorrent peers', table.peers6 + table.peersWeb, table.peers6Capacity],
  ] as const)
    if (used > capacity * 0.95)
      warnings.push(
        `the swarm table is nearly full: ${used} of ${capacity} ${label}; migrate to a cluster with more --memory`,
      )
  return warnings
}

function stateOf(state: number): State {
  if (state === SERVING) return State.SERVING
  if (state === STARTING) return State.STARTING
  return state === STOPPING ? State.STOPPING : State.WAITING
}

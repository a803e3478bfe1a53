// Client for the replicas' control API (Connect over HTTP/1.1, addressed by pod IP). Every call has a timeout
// and uses the token of whichever network key the replica accepts. Failed calls are not retried: an ambiguous
// outcome is reported as `unknown`, and the next reconcile observes the result.

import { hkdfSync } from 'node:crypto'
import { Agent } from 'node:http'
import { isIPv6 } from 'node:net'
import { type Client, Code, ConnectError, createClient, type Interceptor } from '@connectrpc/connect'
import { createConnectTransport } from '@connectrpc/connect-node'
import { createPinnedAgent } from '@skep/cli/tls/pinned-agent.ts'
import { controlToken } from '@skep/wire/crypto/network-key.ts'
import { Cluster, Role, type StatusResponse } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { MemberAddress, MemberResponse, ReplicaControlApi } from '../api/clients.ts'
import { CONTROL_PORT, SIDECAR_PORT } from '../api/names.ts'
import type { MemberReport, RaftMember } from '../api/observed.ts'

/** Timeout for status requests. It is short because a reconcile waits for the slowest replica. */
const STATUS_TIMEOUT_MS = 1500
/** Timeout for membership changes, which return once they are committed and applied. */
const CHANGE_TIMEOUT_MS = 10_000
/** Maximum number of cached per-pod clients. The oldest is evicted first. */
const MAX_CLIENTS = 1000

const HTTP_AGENT_OPTIONS = { keepAlive: true, maxSockets: 8, timeout: 60_000 } as const

export type ControlClient = Client<typeof Cluster>

export type ControlClients = (at: MemberAddress) => ControlClient

/** The credentials for calling a cluster's control API. */
export type ControlCredentials = {
  /** Network keys, with the active one first. */
  readonly networkKeys: readonly string[]
  /** Pinned PEM certificates for TLS connections to the replicas, newest first. */
  readonly pinnedCertificates: readonly string[]
}

export const controlClients = (credentialsOf: (at: MemberAddress) => ControlCredentials): ControlClients => {
  const clients = new Map<string, ControlClient>()
  const plain = new Agent(HTTP_AGENT_OPTIONS)
  return (at) => {
    const id = `${at.podUid}@${at.ip}`
    const cached = clients.get(id)
    if (cached !== undefined) return cached
    const host = isIPv6(at.ip) ? `[${at.ip}]` : at.ip
    const agent = at.usesTls
      ? createPinnedAgent(() => credentialsOf(at).pinnedCertificates, HTTP_AGENT_OPTIONS)
      : plain
    const transport = createConnectTransport({
      baseUrl: `${at.usesTls ? 'https' : 'http'}://${host}:${CONTROL_PORT}`,
      httpVersion: '1.1',
      nodeOptions: { agent },
      interceptors: [
        withToken(() => credentialsOf(at).networkKeys.map((key) => controlToken(key, hkdfSync))),
      ],
    })
    const client = createClient(Cluster, transport)
    clients.set(id, client)
    if (clients.size > MAX_CLIENTS) clients.delete(clients.keys().next().value!)
    return client
  }
}

/**
 * Returns an interceptor that adds a bearer token to each request, trying the token of each network key in
 * turn. During a key rotation a replica may accept only the old key or only the new one.
 */
const withToken = (tokens: () => readonly string[]): Interceptor => {
  let inUse = 0
  return (next) => async (request) => {
    const all = tokens()
    if (all.length === 0) throw new ConnectError('the network key is not available', Code.Unauthenticated)
    for (let tried = 1; ; tried++) {
      request.header.set('authorization', `Bearer ${all[inUse % all.length]}`)
      try {
        return await next(request)
      } catch (error) {
        const wrong = error instanceof ConnectError && error.code === Code.Unauthenticated
        if (!wrong || request.stream || tried >= all.length) throw error
        inUse++
      }
    }
  }
}

export const liveMembers = (clients: ControlClients): ReplicaControlApi => {
  const change = async (
    at: MemberAddress,
    call: (client: ControlClient) => Promise<{ readonly message: string }>,
  ): Promise<MemberResponse> => {
    try {
      const { message } = await call(clients(at))
      return { kind: 'done', message }
    } catch (error) {
      return classifyError(error)
    }
  }
  const timeoutMs = CHANGE_TIMEOUT_MS
  const rates = new Map<string, RateSample>()
  return {
    async status(at) {
      const report = reportOf(await clients(at).status({}, { timeoutMs: STATUS_TIMEOUT_MS }))
      const rate = updateRate(rates.get(at.podUid), report.announceCount, performance.now())
      rates.delete(at.podUid)
      rates.set(at.podUid, rate)
      if (rates.size > MAX_CLIENTS) rates.delete(rates.keys().next().value!)
      return { ...report, announcesPerSecond: rate.announcesPerSecond }
    },
    fetchSidecarError: sidecarError,
    promote: (at, members) => change(at, (c) => c.promoteMembers({ members: [...members] }, { timeoutMs })),
    demote: (at, members) => change(at, (c) => c.demoteMembers({ members: [...members] }, { timeoutMs })),
    remove: (at, member) => change(at, (c) => c.removeMember({ member }, { timeoutMs })),
    transferLeadership: (at, member) => change(at, (c) => c.transferLeadership({ member }, { timeoutMs })),
    drain: (at, undo) => change(at, (c) => c.drain({ forMs: 0, undo }, { timeoutMs })),
  }
}

/** Maximum length of a message from a sidecar or replica that is copied into status. */
const MAX_MESSAGE_LENGTH = 300

const sidecarError = async ({ ip }: MemberAddress): Promise<string> => {
  const url = `http://${isIPv6(ip) ? `[${ip}]` : ip}:${SIDECAR_PORT}/readyz`
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(STATUS_TIMEOUT_MS) })
    const body = (await response.text()).trim().slice(0, MAX_MESSAGE_LENGTH)
    return response.ok ? '' : body || `its health check returned HTTP ${response.status}`
  } catch {
    return `no response on port ${SIDECAR_PORT}`
  }
}

/** Announces per second, derived from periodic samples of a counter. */
export type RateSample = {
  readonly announceCount: number
  readonly sampledAtMs: number
  readonly announcesPerSecond: number
}

/** Minimum time between the two counter samples from which the announce rate is computed. */
const RATE_WINDOW_MS = 5000

/** Updates the announce rate from a new counter sample. A lower count means that the replica restarted. */
export const updateRate = (
  before: RateSample | undefined,
  announceCount: number,
  nowMs: number,
): RateSample => {
  if (before === undefined || announceCount < before.announceCount)
    return { announceCount, sampledAtMs: nowMs, announcesPerSecond: 0 }
  const ms = nowMs - before.sampledAtMs
  if (ms < RATE_WINDOW_MS) return before
  return {
    announceCount,
    sampledAtMs: nowMs,
    announcesPerSecond: ((announceCount - before.announceCount) * 1000) / ms,
  }
}

const classifyError = (error: unknown): MemberResponse => {
  const { code, rawMessage: message } = ConnectError.from(error)
  switch (code) {
    case Code.FailedPrecondition:
    case Code.InvalidArgument:
    case Code.Unauthenticated:
    case Code.PermissionDenied:
    case Code.Unimplemented:
      return { kind: 'rejected', message }
    case Code.Unavailable:
    case Code.Aborted:
    case Code.ResourceExhausted:
      // Retrying is safe: a replica returns these error codes only if it changed nothing, and a failed
      // connection means that the request was not sent.
      return { kind: 'retry', message }
    default:
      return { kind: 'unknown', message }
  }
}

/** Converts a counter to a number. The counters never reach 2^53 in practice. */
const bigintToNumber = (n: bigint | undefined): number => Number(n ?? 0n)

const reportOf = (s: StatusResponse): MemberReport => {
  const { raft, table, load, disk } = s
  const receivingSnapshot = new Set((raft?.transfers ?? []).filter((t) => t.outgoing).map((t) => t.memberId))
  return {
    name: s.name,
    version: s.version,
    ready: s.ready,
    notReadyReason: s.notReady,
    bootstrapPendingReason: s.bootstrapPendingReason,
    draining: s.draining,
    networkKeyIds: s.networkKeys,
    clusterID: raft?.clusterId ?? '',
    memberID: String(raft?.memberId ?? 0n),
    isLeader: raft?.role === Role.LEADER,
    leaderID: String(raft?.leaderId ?? 0n),
    term: bigintToNumber(raft?.term),
    commitIndex: bigintToNumber(raft?.commitIndex),
    lastIndex: bigintToNumber(raft?.lastIndex),
    membershipChanging: (raft?.changing ?? false) || (raft?.joint ?? false),
    membershipPendingReason: raft?.pendingReason ?? '',
    removalReason: raft?.removed ?? '',
    members: (raft?.members ?? []).map(
      (m): RaftMember => ({
        id: String(m.id),
        name: m.name,
        voter: m.voter,
        // A member that is still receiving a snapshot is further behind than its lag shows, and must not be
        // promoted yet.
        lagEntries: m.lag === undefined || receivingSnapshot.has(m.id) ? null : Number(m.lag),
        lastContactMsAgo: m.self ? 0 : (m.lastContactMsAgo ?? null),
        replacedMemberID: String(m.replaces),
        diskFailing: m.diskFailing,
        draining: m.draining,
      }),
    ),
    // The rate needs two samples of the announce counter, so `liveMembers` computes it later.
    announcesPerSecond: 0,
    announceCount: bigintToNumber(load?.announces),
    privateAnnounceCount: bigintToNumber(load?.announcesPrivate),
    torrentCount: bigintToNumber(table?.torrents),
    peerCount: bigintToNumber(table?.peers),
    swarmTableUsage: utilizationOf(table),
    diskFull: disk?.full ?? false,
    xdpError: xdpErrorOf(s.warnings),
    certificates: s.certificates.map(({ use, expiresAt, error }) => ({
      purpose: use === 'replica' ? 'replica-tls' : 'tls',
      expiresAtMs: Number(expiresAt) * 1000,
      error,
    })),
  }
}

/**
 * Extracts the AF_XDP state from a replica's warnings: the reason it is inactive, '' if it is active, or null
 * if it was not requested. With AF_XDP a replica always warns, either about the firewall or that it is
 * inactive. Replicas of version 0.4.0 write "not in force" instead of "not active".
 */
export const xdpErrorOf = (warnings: readonly string[]): string | null => {
  const warning = warnings.find((one) => one.includes('--udp-engine xdp'))
  if (warning === undefined) return null
  return /is not (?:active|in force)[^:]*: (.+)/.exec(warning)?.[1]?.slice(0, MAX_MESSAGE_LENGTH) ?? ''
}

/** Returns the higher of the torrent and peer table utilizations, from 0 to 1. */
const utilizationOf = (table: StatusResponse['table']): number => {
  if (table === undefined) return 0
  const share = (used: bigint, capacity: bigint): number =>
    capacity === 0n ? 0 : Number(used) / Number(capacity)
  return Math.max(
    share(table.torrents, table.torrentsCapacity),
    share(table.peers, table.peersIpv4Capacity + table.peersIpv6Capacity),
  )
}

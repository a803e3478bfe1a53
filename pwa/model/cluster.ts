// Combines the replicas' status responses into one cluster view. Each replica is the best source for its own
// state, and only the leader knows replication lag.

import type { MemberJson, StatusResponseJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

/** A `Status` response in protobuf JSON: 64-bit integers are strings, and zero values are omitted. */
export type Status = StatusResponseJson

export type Role = 'starting' | 'stopped' | 'leader' | 'follower' | 'candidate' | 'learner' | 'lost'

export type Instance = {
  readonly name: string
  readonly id: string
  /** The replica's short numeric ID, or 0 if unknown. */
  readonly number: number
  readonly role: Role
  /** Null if the replica did not respond. */
  readonly status: Status | null
  readonly term: number | null
  /** Seconds since another member last heard from it, or null if none has. */
  readonly lastContactSeconds: number | null
  /** Number of log entries that it is behind, or null if no leader reports it. */
  readonly lag: number | null
  /** Mean time in which the latest changes were committed, or null if none was observed. */
  readonly commitMs: number | null
  readonly version: string
  readonly diskBytes: number | null
}

/**
 * Returns the replicas, sorted by number. `statuses` maps names to responses, with null for no response. A
 * stopped replica does not report its number, which is then taken from the `earlier` result.
 */
export function instancesFromStatuses(
  statuses: ReadonlyMap<string, Status | null>,
  earlier: readonly Instance[] = [],
): Instance[] {
  const all = [...statuses.values()].filter((status) => status !== null)
  const running = all.filter(({ state }) => !INACTIVE_STATES.test(state ?? ''))
  // A stopped replica's view of the others is stale.
  const views = running.length > 0 ? running : all
  const leader = leaderOf(views)
  const members = new Map<string, MemberJson>()
  for (const view of views) for (const member of view.raft?.members ?? []) members.set(member.name!, member)
  for (const member of leader?.raft?.members ?? []) members.set(member.name!, member)
  for (const [name, status] of statuses)
    if (status !== null && !members.has(name)) members.set(name, { id: name, name })
  return [...members]
    .map(([name, member]) => {
      const status = statuses.get(name) ?? null
      const before = earlier.find((known) => known.name === name)
      const increaseOf = (field: 'committedBatches' | 'commitWaitSeconds'): number =>
        Number(status?.load?.[field] ?? 0) - Number(before?.status?.load?.[field] ?? 0)
      const batches = increaseOf('committedBatches')
      const lastContacts = views
        .flatMap(({ raft }) => raft?.members ?? [])
        .filter((other) => other.name === name && !other.self && other.lastContactMsAgo !== undefined)
        .map(({ lastContactMsAgo }) => Number(lastContactMsAgo) / 1000)
      return {
        name,
        id: member.id!,
        number: member.number ?? before?.number ?? 0,
        status,
        role:
          // A replica whose Raft thread is frozen still responds, but without a role.
          status === null || (status.state === 'STATE_WAITING' && status.raft && !status.raft.role)
            ? 'lost'
            : INACTIVE_STATES.test(status.state ?? '')
              ? inactiveRole(status)
              : !member.voter
                ? 'learner'
                : status === leader
                  ? 'leader'
                  : roleOf(status),
        term: status?.raft?.term === undefined ? null : Number(status.raft.term),
        lastContactSeconds: lastContacts.length === 0 ? null : Math.min(...lastContacts),
        lag: member.lag === undefined ? null : Number(member.lag),
        commitMs:
          batches > 0 ? (1000 * increaseOf('commitWaitSeconds')) / batches : (before?.commitMs ?? null),
        version: status?.version ?? member.version ?? '',
        diskBytes: parseOptionalNumber(status?.disk?.logBytes ?? member.diskBytes),
      } satisfies Instance
    })
    .sort((a, b) => a.number - b.number || a.name.localeCompare(b.name))
}

/** Returns what is still known about a replica when no replica responds. */
export function asUnreachable(instance: Instance): Instance {
  return {
    ...instance,
    role: 'lost',
    status: null,
    lag: null,
    lastContactSeconds: null,
  }
}

/** Returns the HTTP announce URL for a passkey. `hostname` is used if the replica has no `--public-url`. */
export function announceUrlWithPasskey(
  { publicUrls = [], httpsOnly, httpPort }: Status,
  hostname: string,
  passkey: string,
): string {
  const base = publicUrls.find((url) => /^https?:/.test(url))
  const host = publicUrls.find((url) => !url.includes('://')) ?? hostname
  return `${base?.replace(/\/$/, '') ?? `${httpsOnly ? 'https' : 'http'}://${host}:${httpPort}`}/t/${passkey}/announce`
}

const WILDCARD_HOSTS = ['0.0.0.0', '::']

/** Returns the member that serves announces at `ADDRESS:PORT`, or null if there is none or more than one. */
export function memberNameAtEndpoint(endpoint: string, views: Iterable<Status | null>): string | null {
  const [, address, port] = /^\[?(.*?)\]?:(\d+)$/.exec(endpoint) ?? []
  const found = [...views].filter(
    (view) => view !== null && [view.udpPort, view.httpPort].includes(Number(port)),
  )
  const exact = found.filter((view) => view?.hosts?.includes(address!))
  const [one, another] =
    exact.length > 0
      ? exact
      : found.filter((view) => view?.hosts?.some((host) => WILDCARD_HOSTS.includes(host)))
  return another === undefined ? (one?.name ?? null) : null
}

/** States in which a replica does not take part in Raft. */
const INACTIVE_STATES = /^STATE_(STOPPED|STARTING)$/

function inactiveRole({ state }: Status): Role {
  return state === 'STATE_STOPPED' ? 'stopped' : 'starting'
}

/** A partitioned leader may still claim leadership briefly, so use the highest term. */
function leaderOf(views: readonly Status[]): Status | undefined {
  return views
    .filter(({ raft }) => raft?.role === 'ROLE_LEADER')
    .sort((a, b) => Number(b.raft?.term) - Number(a.raft?.term))[0]
}

function parseOptionalNumber(text: string | undefined): number | null {
  return text === undefined ? null : Number(text)
}

function roleOf({ raft }: Status): Role {
  return raft?.role === 'ROLE_FOLLOWER' ? 'follower' : 'candidate'
}

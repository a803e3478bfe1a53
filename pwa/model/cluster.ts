// A cluster as its replicas tell it, put together: each knows most of itself, and only the leader how far the
// others are behind. Refuses: to call a replica lost that somebody heard a moment ago.

/** The calls' JSON, as far as it is shown: 64-bit numbers are texts, and what is 0 or empty is absent. */
export type Status = {
  readonly name?: string
  readonly version?: string
  readonly uptimeSeconds?: number
  readonly state?: string
  readonly notReady?: string
  readonly warnings?: readonly string[]
  readonly udpPort?: number
  readonly httpPort?: number
  readonly hosts?: readonly string[]
  readonly raft?: {
    readonly clusterId?: string
    readonly memberId?: string
    readonly role?: string
    readonly term?: string
    readonly leaderId?: string
    readonly commitIndex?: string
    readonly appliedIndex?: string
    readonly members?: readonly Member[]
  }
  readonly disk?: { readonly logBytes?: string; readonly freeBytes?: string; readonly full?: boolean }
  readonly load?: {
    readonly responsesPerSecond?: number
    readonly announces?: string
    readonly committedBatches?: string
    readonly commitWaitSeconds?: number
  }
  readonly table?: { readonly torrents?: string; readonly peers?: string }
}

/** Returns a status with the current field names. Replicas of 0.4.0 and earlier use other ones in `load`. */
export function upgraded(status: Status): Status {
  const { answersPerSecond, answeredBatches, answeredSeconds } = (status.load ?? {}) as Record<string, never>
  const old = {
    responsesPerSecond: answersPerSecond,
    committedBatches: answeredBatches,
    commitWaitSeconds: answeredSeconds,
  }
  return status.load === undefined ? status : ({ ...status, load: { ...old, ...status.load } } as Status)
}

type Member = {
  readonly id: string
  readonly name: string
  readonly number?: number
  readonly voter?: boolean
  readonly self?: boolean
  readonly lag?: string
  readonly heardMsAgo?: number
  readonly connection?: string
  readonly version?: string
  readonly diskBytes?: string
}

export type Role = 'starting' | 'stopped' | 'leader' | 'follower' | 'candidate' | 'learner' | 'lost'

export type Instance = {
  readonly name: string
  readonly id: string
  /** By which people call it; 0: not known yet. */
  readonly number: number
  readonly role: Role
  /** Null: it does not answer. */
  readonly status: Status | null
  readonly term: number | null
  /** Since any other member heard of it; null: none did. */
  readonly heardSeconds: number | null
  /** Log entries that it lacks; null: only a leader knows, and none answers. */
  readonly lag: number | null
  readonly version: string
  readonly diskBytes: number | null
}

/** `told`: by name, whoever answered; null: it did not. By number, as they are called. */
export function instancesOf(told: ReadonlyMap<string, Status | null>): Instance[] {
  const all = [...told.values()].filter((status) => status !== null)
  const running = all.filter(({ state }) => !RESTS.test(state ?? ''))
  // Whoever is stopped tells of the others as they were then.
  const views = running.length > 0 ? running : all
  const leader = leaderOf(views)
  const members = new Map<string, Member>()
  for (const view of views) for (const member of view.raft?.members ?? []) members.set(member.name, member)
  for (const member of leader?.raft?.members ?? []) members.set(member.name, member)
  for (const [name, status] of told)
    if (status !== null && !members.has(name)) members.set(name, { id: name, name })
  return [...members.values()]
    .map((member) => {
      const status = told.get(member.name) ?? null
      const heard = views
        .flatMap(({ raft }) => raft?.members ?? [])
        .filter(({ name, self, heardMsAgo }) => name === member.name && !self && heardMsAgo !== undefined)
        .map(({ heardMsAgo }) => heardMsAgo! / 1000)
      return {
        ...{ name: member.name, id: member.id, number: member.number ?? 0, status },
        role:
          status === null
            ? 'lost'
            : RESTS.test(status.state ?? '')
              ? restOf(status)
              : !member.voter
                ? 'learner'
                : status === leader
                  ? 'leader'
                  : roleOf(status),
        term: status?.raft?.term === undefined ? null : Number(status.raft.term),
        heardSeconds: heard.length === 0 ? null : Math.min(...heard),
        lag: member.lag === undefined ? null : Number(member.lag),
        version: status?.version ?? member.version ?? '',
        diskBytes: amount(status?.disk?.logBytes ?? member.diskBytes),
      } satisfies Instance
    })
    .sort((a, b) => a.number - b.number || a.name.localeCompare(b.name))
}

const ALL = ['0.0.0.0', '::']

/** Which member announces at `ADDRESS:PORT` reach; null: none that is known, or several. */
export function memberAt(place: string, views: Iterable<Status | null>): string | null {
  const [, address, port] = /^\[?(.*?)\]?:(\d+)$/.exec(place) ?? []
  const found = [...views].filter(
    (view) => view !== null && [view.udpPort, view.httpPort].includes(Number(port)),
  )
  const exact = found.filter((view) => view?.hosts?.includes(address!))
  const [one, another] =
    exact.length > 0 ? exact : found.filter((view) => view?.hosts?.some((host) => ALL.includes(host)))
  return another === undefined ? (one?.name ?? null) : null
}

/** No member, or not yet. */
const RESTS = /^STATE_(STOPPED|STARTING)$/
const restOf = ({ state }: Status): Role => (state === 'STATE_STOPPED' ? 'stopped' : 'starting')

/** Whoever was cut off may believe for a moment that it still leads: the latest term counts. */
const leaderOf = (views: readonly Status[]): Status | undefined =>
  views
    .filter(({ raft }) => raft?.role === 'ROLE_LEADER')
    .sort((a, b) => Number(b.raft?.term) - Number(a.raft?.term))[0]

const amount = (text: string | undefined): number | null => (text === undefined ? null : Number(text))

const roleOf = ({ raft }: Status): Role => (raft?.role === 'ROLE_FOLLOWER' ? 'follower' : 'candidate')

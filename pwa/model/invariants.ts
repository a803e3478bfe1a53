// Checks Raft safety invariants from the outside: one leader per term, a commit index that never decreases,
// and equal table sizes at the same applied index. An invariant stays `unknown` until there is data to
// compare.

import type { Instance } from './cluster.ts'
import type { LeaderTerm } from './elections.ts'

export const INVARIANTS = ['oneLeader', 'monotonicCommit', 'sameTable'] as const
export type InvariantName = (typeof INVARIANTS)[number]
/** A `failed` verdict is permanent. */
export type Verdict = 'passed' | 'failed' | 'unknown'

/** The verdicts so far and the last poll. */
export type InvariantState = {
  readonly verdicts: Readonly<Record<InvariantName, Verdict>>
  readonly instances: readonly Instance[]
}

export const INITIAL_INVARIANT_STATE: InvariantState = {
  verdicts: { oneLeader: 'unknown', monotonicCommit: 'unknown', sameTable: 'unknown' },
  instances: [],
}

/** Updates the verdicts with a new poll. `terms` holds each replica's view of the leadership terms. */
export function checkInvariants(
  { verdicts, instances: before }: InvariantState,
  instances: readonly Instance[],
  terms: readonly (readonly LeaderTerm[])[],
): InvariantState {
  const now = {
    oneLeader: checkOneLeader(instances, terms),
    monotonicCommit: checkMonotonicCommit(before, instances),
    sameTable: checkSameTable(before, instances),
  }
  const next = INVARIANTS.map((name) => {
    const [previous, current] = [verdicts[name], now[name]]
    return [name, previous === 'failed' ? previous : current === 'unknown' ? previous : current] as const
  })
  return { verdicts: Object.fromEntries(next) as InvariantState['verdicts'], instances }
}

function checkOneLeader(instances: readonly Instance[], terms: readonly (readonly LeaderTerm[])[]): Verdict {
  const leaders = new Map<number, string>()
  const claims = [
    ...terms.flat().map(({ term, leader }) => [term, leader] as const),
    ...instances
      .filter(({ status }) => status?.raft?.role === 'ROLE_LEADER')
      .map(({ term, name }) => [term!, name] as const),
  ].filter(([, name]) => name !== '')
  for (const [term, name] of claims) {
    if ((leaders.get(term) ?? name) !== name) return 'failed'
    leaders.set(term, name)
  }
  return leaders.size === 0 ? 'unknown' : 'passed'
}

function raftIndexOf({ status }: Instance, name: 'commitIndex' | 'appliedIndex'): number {
  return Number(status?.raft?.[name] ?? 0)
}

/** Returns the same replica from the previous poll, unless it has restarted since. */
function previousInstance(all: readonly Instance[], one: Instance): Instance | undefined {
  return all.find(
    ({ name, status }) =>
      name === one.name &&
      status?.raft?.commitIndex !== undefined &&
      (status.uptimeSeconds ?? 0) <= (one.status?.uptimeSeconds ?? -1),
  )
}

function checkMonotonicCommit(last: readonly Instance[], instances: readonly Instance[]): Verdict {
  const pairs = instances
    .filter(({ status }) => status?.raft?.commitIndex !== undefined)
    .map((instance) => [previousInstance(last, instance), instance] as const)
    .filter(([previous]) => previous !== undefined)
  if (pairs.length === 0) return 'unknown'
  return pairs.every(
    ([previous, one]) => raftIndexOf(one, 'commitIndex') >= raftIndexOf(previous!, 'commitIndex'),
  )
    ? 'passed'
    : 'failed'
}

/**
 * Compares only replicas whose applied index has not changed since the last poll, because a table under
 * writes is counted mid-update.
 */
function checkSameTable(last: readonly Instance[], instances: readonly Instance[]): Verdict {
  const tables = new Map<number, string>()
  let compared = false
  for (const one of instances) {
    const previous = previousInstance(last, one)
    const applied = raftIndexOf(one, 'appliedIndex')
    if (previous === undefined || applied === 0 || applied !== raftIndexOf(previous, 'appliedIndex')) continue
    const { torrents = '0', peers = '0' } = one.status?.table ?? {}
    const table = `${torrents} ${peers}`
    if ((tables.get(applied) ?? table) !== table) return 'failed'
    compared ||= tables.has(applied)
    tables.set(applied, table)
  }
  return compared ? 'passed' : 'unknown'
}

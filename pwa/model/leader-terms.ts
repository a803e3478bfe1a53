// Derives leadership terms and leaderless gaps from a replica's event log. All times are on the reporting
// replica's clock.

import type { EventsResponseJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

/** An event of the `Events` call. */
export type ClusterEvent = EventsResponseJson

/** One leader's term. Times are in Unix milliseconds. */
export type LeaderTerm = {
  readonly leader: string
  readonly term: number
  readonly from: number
  /** Time when the leader was last heard from, or null if it still leads. */
  readonly to: number | null
  /**
   * Milliseconds from the previous leader's last message to this election, or null if there was no gap.
   */
  readonly gapMs: number | null
  /** Why the previous leader handed over, in English, or '' if the term did not begin with a transfer. */
  readonly transferReason: string
}

/** A gap shorter than this many milliseconds is not shown. */
const MIN_LEADERLESS_GAP_MS = 100

export function leaderTermsOf(events: readonly ClusterEvent[]): LeaderTerm[] {
  const terms: LeaderTerm[] = []
  /** Time of the lost leader's last message, or null if no leader is missing. */
  let silentSince: number | null = null
  let handOverReason = ''
  for (const { at = '', kind, term = '0', memberName: leader = '', detail = '' } of events) {
    const now = Date.parse(at)
    const last = terms.at(-1)
    if (kind === 'leader lost' || kind === 'handed over') {
      if (kind === 'handed over') handOverReason = detail
      const silentMs = Number(/^silent for (\d+) ms$/.exec(detail)?.[1] ?? 0)
      silentSince = Math.max(now - silentMs, last?.from ?? 0)
      if (last?.to === null) terms[terms.length - 1] = { ...last, to: silentSince }
    } else if (kind === 'elected' || kind === 'leader') {
      if (last?.to === null) terms[terms.length - 1] = { ...last, to: now }
      const gapMs = silentSince === null || last === undefined ? 0 : now - silentSince
      const wasLost = gapMs >= MIN_LEADERLESS_GAP_MS
      // After a failed transfer, the same leader or the winner of a later election follows.
      const isTransfer = last !== undefined && Number(term) === last.term + 1 && leader !== last.leader
      terms.push({
        leader,
        term: Number(term),
        from: now,
        to: null,
        gapMs: wasLost ? gapMs : null,
        transferReason: isTransfer ? handOverReason : '',
      })
      silentSince = null
      handOverReason = ''
    }
  }
  return terms
}

/**
 * Merges the terms that several replicas observed. The earliest observation of a term wins, because a
 * partitioned replica learns of it late.
 */
export function mergeLeaderTerms(seen: readonly (readonly LeaderTerm[])[]): LeaderTerm[] {
  const byTerm = new Map<number, LeaderTerm>()
  for (const leaderTerm of seen.flat()) {
    const known = byTerm.get(leaderTerm.term)
    const first = known === undefined || leaderTerm.from < known.from ? leaderTerm : known
    const isOpen = leaderTerm.to === null || known?.to === null
    byTerm.set(leaderTerm.term, {
      ...first,
      transferReason: known?.transferReason || leaderTerm.transferReason,
      to: isOpen ? null : Math.max(leaderTerm.to, known?.to ?? 0),
    })
  }
  const terms = [...byTerm.values()].sort((a, b) => a.term - b.term)
  // A term ends when the next one begins at the latest, whatever partitioned replicas report.
  return terms.map((leaderTerm, i) => {
    const next = terms[i + 1]
    if (next === undefined) return leaderTerm
    const ended = next.from - (next.gapMs ?? 0)
    return { ...leaderTerm, to: Math.max(leaderTerm.from, Math.min(leaderTerm.to ?? ended, ended)) }
  })
}

/** Returns the term that covers the given time, or null if no leader is known for it. */
export function leaderTermAt(terms: readonly LeaderTerm[], ms: number): LeaderTerm | null {
  return terms.findLast(({ from, to }) => from <= ms && (to === null || ms < to)) ?? null
}

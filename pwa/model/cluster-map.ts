// The map of a shard: where its members are drawn, and what is shown about them and their links.

import { linkFrom, linksBetween } from '@skep/wire/tracker/links.ts'
import type { Instance } from './cluster.ts'

/** A position from 0 to 1 on each axis. A card at 0 or 1 touches the edge of the map. */
export type Position = { readonly x: number; readonly y: number }

export type Layout = {
  readonly positions: readonly Position[]
  readonly rowCount: number
  /** The largest width at which no cards overlap, as a fraction of the map's width. */
  readonly maxCardWidth: number
}

/** A link is `silent` while no probe returns, and `unknown` if neither end reports it. */
export type MapLinkState = 'good' | 'unsteady' | 'bad' | 'silent' | 'unknown'

export type MapLink = {
  /** The indexes of the two members. */
  readonly ends: readonly [number, number]
  readonly state: MapLinkState
  /** The longer of the round trips that the two ends measure, or null if one of them is missing. */
  readonly roundTripMs: number | null
}

/** The gap between two cards in a row, as a fraction of a card's width. */
const MIN_CARD_GAP = 0.15
/** Under load, a healthy follower lags by the entries that are on their way. */
const MAX_ENTRIES_IN_FLIGHT = 32

/**
 * Places members clockwise on a ring. Two members share each row, apart from the first of an odd number. The
 * positions depend only on the number of members, so nothing moves during a failover.
 */
export function layoutOf(memberCount: number): Layout {
  const rowCount = Math.ceil(memberCount / 2)
  const steps = Array.from({ length: memberCount }, (_, i) => (memberCount % 2 === 1 ? i : i - 0.5))
  const sines = steps.map((step) => Math.sin((2 * Math.PI * step) / memberCount))
  const widest = Math.max(...sines)
  const positions = steps.map((step, i) => ({
    x: memberCount === 1 ? 0.5 : 0.5 + sines[i]! / widest / 2,
    y: rowCount === 1 ? 0.5 : Math.floor(Math.min(Math.abs(step), memberCount - step)) / (rowCount - 1),
  }))
  const paired = positions.slice(memberCount % 2)
  const narrowest = Math.min(1, ...paired.map(({ x }) => Math.abs(2 * x - 1)))
  return { positions, rowCount, maxCardWidth: narrowest / (1 + MIN_CARD_GAP + narrowest) }
}

/** Returns the link between each two members of a shard. Links between learners are not reported. */
export function mapLinksOf(members: readonly Instance[]): MapLink[] {
  const ends = members.map((member) => ({ id: member.id, links: measuredLinksOf(member) }))
  return ends.flatMap((one, i) =>
    ends.flatMap((other, k): MapLink[] => {
      if (k <= i) return []
      const [link] = linksBetween([one, other])
      if (link === undefined)
        return members[i]!.role === 'learner' && members[k]!.role === 'learner'
          ? []
          : [{ ends: [i, k], state: 'unknown', roundTripMs: null }]
      const times = [linkFrom(one, other), linkFrom(other, one)].flatMap((measured) =>
        measured ? [Number(measured.roundTripMs)] : [],
      )
      const lacksRoundTrip = times.some(Number.isNaN)
      // The probes fall silent two seconds before the members call the link bad. A new link has no cause.
      const isSilent = lacksRoundTrip && link.cause !== undefined
      return [
        {
          ends: [i, k],
          state: isSilent ? 'silent' : link.state,
          roundTripMs: lacksRoundTrip ? null : Math.max(...times),
        },
      ]
    }),
  )
}

/** Returns the last entry that is known to be committed, or 0. A member applies only committed entries. */
export function commitIndexOf(members: readonly Instance[]): number {
  return Math.max(...members.map((one) => Number(one.status?.raft?.commitIndex ?? one.appliedIndex ?? 0)))
}

/** Returns how many entries a member has yet to apply, or 0 if it keeps up or if that is not known. */
export function entriesBehindOf(member: Instance, members: readonly Instance[]): number {
  if (member.appliedIndex === null) return 0
  const behind = commitIndexOf(members) - member.appliedIndex
  // The indexes are read at different times, so their difference alone does not prove a lag.
  return !member.observed.serving || (member.lag ?? 0) > MAX_ENTRIES_IN_FLIGHT ? behind : 0
}

/** Returns the links as a member measures them. The last report of a failed member is outdated. */
function measuredLinksOf({ role, status, observed }: Instance) {
  if (role === 'lost' || role === 'stopped' || role === 'frozen') return []
  return status?.raft?.members?.find(({ self }) => self)?.links ?? observed.links ?? []
}

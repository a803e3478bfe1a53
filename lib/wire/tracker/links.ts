// The links between the members of a cluster. Each end measures a link on its own, and this file combines the
// two measurements for the health and for `skep ctl members`.

/** The values of `Link.state`, from best to worst. */
export const LINK_STATES = ['good', 'unsteady', 'bad'] as const

/**
 * The values of `Link.cause`, in words that follow "the link". If the two ends disagree, the earlier cause
 * counts, because it also produces the symptoms of the later ones.
 */
export const LINK_CAUSES = {
  disk: 'is delayed by a stalled or failed disk',
  silent: 'is silent',
  slow: 'is slow',
  connection: 'has a stuck connection',
  'large packets': 'loses large packets; check the MTU',
  intermittent: 'loses or delays packets',
}
export type LinkCause = keyof typeof LINK_CAUSES

/** A member ID: a number in a replica, a bigint in a protobuf message, and a string in its JSON. */
type MemberId = number | bigint | string

/** The fields of `Link` that matter here. As in protobuf JSON, an absent field is '' or 0. */
export type MeasuredLink = {
  /** The member at the other end. */
  readonly id?: MemberId
  readonly state?: string
  readonly cause?: string
  readonly faultCount?: number
}

/** A member with the links that it measures. Names do not identify it: a replacement has the same name. */
export type LinkEnd = { readonly id?: MemberId; readonly links?: readonly MeasuredLink[] }

/** Returns each link that is measured by at least one of its ends once, with the worse of their results. */
export function linksBetween<End extends LinkEnd>(members: readonly End[]) {
  return members.flatMap((one, i) =>
    members.slice(i + 1).flatMap((other) => {
      const measured = [linkFrom(one, other), linkFrom(other, one)].filter((link) => link !== undefined)
      const state = LINK_STATES.findLast((each) => measured.some((link) => link.state === each))
      if (state === undefined) return []
      const cause = (Object.keys(LINK_CAUSES) as LinkCause[]).find((each) =>
        measured.some((link) => link.cause === each),
      )
      const faultCount = Math.max(...measured.map((link) => link.faultCount ?? 0))
      return [{ ends: [one, other] as const, state, cause, faultCount }]
    }),
  )
}

/** Returns the link to `to` as `from` measures it, or undefined if that is not known. */
export function linkFrom<Link extends MeasuredLink>(
  from: { readonly links?: readonly Link[] },
  to: LinkEnd,
): Link | undefined {
  return from.links?.find(({ id }) => id === to.id)
}

// Computes the adaptive announce interval, which grows when the response rate exceeds this replica's target.
// The inputs are heavily smoothed, because a new interval takes effect only when peers next announce, one
// interval later.

export type IntervalLimits = {
  readonly intervalSeconds: number
  readonly intervalMaxSeconds: number
  /** Responses per second above which the interval grows. */
  readonly targetResponseRate: number
}

export type IntervalState = {
  /**
   * Responses per second, smoothed over one announce interval. With a shorter window, the bursts of announces
   * after each change would make the announce interval oscillate.
   */
  readonly rate: number
  /** Moving average of the announce intervals that were sent to the peers that are announcing now. */
  readonly assignedSeconds: number
  /** The announce interval to send to clients now. */
  readonly seconds: number
}

/** Maximum relative change of the interval per second. */
const MAX_CHANGE_PER_SECOND = 0.002

export const startInterval = (limits: IntervalLimits): IntervalState => ({
  rate: 0,
  assignedSeconds: limits.intervalSeconds,
  seconds: limits.intervalSeconds,
})

/**
 * Advances the state by `elapsedSeconds`, given the number of responses in that time. The number of peers is
 * estimated as `rate` times `assignedSeconds`, and the desired interval is that number divided by the target
 * rate.
 */
export function nextInterval(
  state: IntervalState,
  responses: number,
  elapsedSeconds: number,
  limits: IntervalLimits,
): IntervalState {
  if (elapsedSeconds <= 0) return state
  const smooth = (from: number, to: number, windowSeconds: number): number =>
    to + (from - to) * Math.exp(-elapsedSeconds / windowSeconds)
  const rate = smooth(state.rate, responses / elapsedSeconds, state.assignedSeconds)
  const assignedSeconds = smooth(state.assignedSeconds, state.seconds, state.assignedSeconds)
  const desired = clamp(
    (rate * assignedSeconds) / limits.targetResponseRate,
    limits.intervalSeconds,
    limits.intervalMaxSeconds,
  )
  const step = state.seconds * MAX_CHANGE_PER_SECOND * elapsedSeconds
  const seconds = clamp(
    clamp(desired, state.seconds - step, state.seconds + step),
    limits.intervalSeconds,
    limits.intervalMaxSeconds,
  )
  return { rate, assignedSeconds, seconds }
}

const clamp = (value: number, min: number, max: number): number => Math.min(max, Math.max(min, value))

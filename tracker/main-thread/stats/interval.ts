// Computes the adaptive announce interval, which grows when the response rate exceeds this replica's target.
// The inputs are heavily smoothed, because a new interval takes effect only when peers next announce, one
// interval later.

import { type AnnounceIntervalLimits, announceIntervalOf } from '../../threads/state.ts'

export type AdaptiveIntervalState = {
  /**
   * Responses per second, smoothed over one announce interval. With a shorter window, the bursts of announces
   * after each change would make the announce interval oscillate.
   */
  readonly responsesPerSecond: number
  /** Moving average of the announce intervals that were sent to the peers that are announcing now. */
  readonly averageSentIntervalSeconds: number
  /** The announce interval that the load needs. Clients get it only if it exceeds the configured one. */
  readonly loadIntervalSeconds: number
}

/** Responses per second above which the interval grows. */
export const TARGET_RESPONSE_RATE = 100_000
/** Maximum relative change of the interval per second. */
const MAX_RELATIVE_CHANGE_PER_SECOND = 0.002

export function initialIntervalState(limits: AnnounceIntervalLimits): AdaptiveIntervalState {
  return {
    responsesPerSecond: 0,
    averageSentIntervalSeconds: limits.intervalSeconds,
    loadIntervalSeconds: 0,
  }
}

/**
 * Advances the adaptive announce interval by `elapsedSeconds`, given the number of responses in that time.
 * The number of peers is estimated as the response rate times the average interval sent, and the desired
 * interval is that number divided by the target rate.
 */
export function nextIntervalState(
  state: AdaptiveIntervalState,
  responses: number,
  elapsedSeconds: number,
  limits: AnnounceIntervalLimits,
): AdaptiveIntervalState {
  if (elapsedSeconds <= 0) return state
  const current = announceIntervalOf(state.loadIntervalSeconds, limits)
  const smooth = (from: number, to: number, windowSeconds: number): number =>
    to + (from - to) * Math.exp(-elapsedSeconds / windowSeconds)
  const responsesPerSecond = smooth(
    state.responsesPerSecond,
    responses / elapsedSeconds,
    state.averageSentIntervalSeconds,
  )
  const averageSentIntervalSeconds = smooth(
    state.averageSentIntervalSeconds,
    current,
    state.averageSentIntervalSeconds,
  )
  const desired = (responsesPerSecond * averageSentIntervalSeconds) / TARGET_RESPONSE_RATE
  const step = current * MAX_RELATIVE_CHANGE_PER_SECOND * elapsedSeconds
  const gradual = Math.min(current + step, Math.max(current - step, desired))
  // No client sees a value below the setting. A lower setting then applies at once, as far as the load
  // allows.
  const loadIntervalSeconds = gradual > limits.intervalSeconds ? gradual : desired
  return { responsesPerSecond, averageSentIntervalSeconds, loadIntervalSeconds }
}

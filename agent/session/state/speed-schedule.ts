// Selects the active rate limits: the normal ones, or the alternative ones if they are switched on or
// scheduled.

import type { Settings } from '@skep/wire/agent/settings.ts'

type Schedule = NonNullable<Settings['alternative']['schedule']>

const MINUTES_PER_DAY = 24 * 60
const DAYS_PER_WEEK = 7

/**
 * True if the schedule covers the given local time. `day` is 0 for Sunday, and `minute` counts from midnight.
 */
export function isWithinSchedule(
  { fromMinute, toMinute, days }: Schedule,
  day: number,
  minute: number,
): boolean {
  // If the end is not after the start, the period ends on the next day.
  const durationMinutes =
    toMinute > fromMinute ? toMinute - fromMinute : toMinute - fromMinute + MINUTES_PER_DAY
  const yesterday = (day + DAYS_PER_WEEK - 1) % DAYS_PER_WEEK
  return (
    (days.includes(day) && minute >= fromMinute && minute < fromMinute + durationMinutes) ||
    (days.includes(yesterday) && minute + MINUTES_PER_DAY < fromMinute + durationMinutes)
  )
}

export type ActiveRateLimits = {
  readonly down: number | null
  readonly up: number | null
  readonly alternative: boolean
}

/** Returns the lower of two rate limits; null means unlimited. */
export function lowerLimit(a: number | null, b: number | null): number | null {
  return a === null || b === null ? (a ?? b) : Math.min(a, b)
}

/** Returns the active rate limits. The alternative limits can only lower the normal ones. */
export function activeLimitsAt(
  { down, up, alternative }: Pick<Settings, 'down' | 'up' | 'alternative'>,
  now: Date,
): ActiveRateLimits {
  const { schedule, on } = alternative
  const minute = now.getHours() * 60 + now.getMinutes()
  if (on || (schedule !== null && isWithinSchedule(schedule, now.getDay(), minute)))
    return { down: lowerLimit(down, alternative.down), up: lowerLimit(up, alternative.up), alternative: true }
  return { down, up, alternative: false }
}

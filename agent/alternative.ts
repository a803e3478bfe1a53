// Which limits of rate hold now: the usual ones, or the alternative ones by hand or by their schedule.
// Refuses: clocks.

import type { Settings } from '@skep/wire/control.ts'

type Schedule = NonNullable<Settings['alternative']['schedule']>

const DAY_MINUTES = 24 * 60
const WEEK_DAYS = 7

/** `day`: 0 is Sunday; `minute`: of the day. Both of local time. */
export function isScheduled({ fromMinute, toMinute, days }: Schedule, day: number, minute: number): boolean {
  // Up to an earlier minute, or to the same: it ends on the next day.
  const lasts = toMinute > fromMinute ? toMinute - fromMinute : toMinute - fromMinute + DAY_MINUTES
  const yesterday = (day + WEEK_DAYS - 1) % WEEK_DAYS
  return (
    (days.includes(day) && minute >= fromMinute && minute < fromMinute + lasts) ||
    (days.includes(yesterday) && minute + DAY_MINUTES < fromMinute + lasts)
  )
}

export type InForce = {
  readonly down: number | null
  readonly up: number | null
  readonly alternative: boolean
}

/** Returns the lower of two rate limits; null means unlimited. */
const lowerLimit = (a: number | null, b: number | null): number | null =>
  a === null || b === null ? (a ?? b) : Math.min(a, b)

/** Returns the active rate limits. The alternative limits can only lower the normal ones. */
export function limitsNow({ down, up, alternative }: Settings, now: Date): InForce {
  const { schedule, on } = alternative
  const minute = now.getHours() * 60 + now.getMinutes()
  if (on || (schedule !== null && isScheduled(schedule, now.getDay(), minute)))
    return { down: lowerLimit(down, alternative.down), up: lowerLimit(up, alternative.up), alternative: true }
  return { down, up, alternative: false }
}

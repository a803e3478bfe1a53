// Tests when the alternative rate limits apply.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { activeLimitsAt, isWithinSchedule } from './speed-schedule.ts'

const [SUNDAY, FRIDAY, SATURDAY] = [0, 5, 6]

function minuteOfDay(hour: number, minute = 0): number {
  return hour * 60 + minute
}

test('a schedule can span midnight and the end of the week', () => {
  const night = { fromMinute: minuteOfDay(22), toMinute: minuteOfDay(6, 30), days: [FRIDAY, SATURDAY] }
  const cases: [day: number, minute: number, holds: boolean][] = [
    [FRIDAY, minuteOfDay(21, 59), false],
    [FRIDAY, minuteOfDay(22), true],
    [SATURDAY, minuteOfDay(6, 29), true],
    [SATURDAY, minuteOfDay(6, 30), false],
    [SUNDAY, minuteOfDay(3), true],
    [SUNDAY, minuteOfDay(23), false],
    // 03:00 on Friday belongs to the night that starts on Thursday, which is not in the schedule.
    [FRIDAY, minuteOfDay(3), false],
  ]
  for (const [day, minute, holds] of cases)
    assert.equal(isWithinSchedule(night, day, minute), holds, `${day} ${minute}`)
})

test('a schedule with equal start and end times lasts 24 hours', () => {
  const sunday = { fromMinute: minuteOfDay(8), toMinute: minuteOfDay(8), days: [SUNDAY] }
  assert.ok(
    isWithinSchedule(sunday, SUNDAY, minuteOfDay(8)) && isWithinSchedule(sunday, 1, minuteOfDay(7, 59)),
  )
  assert.ok(
    !isWithinSchedule(sunday, SUNDAY, minuteOfDay(7, 59)) && !isWithinSchedule(sunday, 1, minuteOfDay(8)),
  )
})

test('while alternative limits are switched on or scheduled, the lower of the two rate limits applies', () => {
  const always = { fromMinute: 0, toMinute: 0, days: [0, 1, 2, 3, 4, 5, 6] }
  for (const [normal, other, expected] of [
    [100, null, 100],
    [100, 500, 100],
    [100, 50, 50],
    [null, 50, 50],
    [null, null, null],
  ] as const)
    for (const schedule of [null, always]) {
      const alternative = { down: other, up: other, on: schedule === null, schedule }
      const active = activeLimitsAt({ down: normal, up: normal, alternative }, new Date())
      assert.deepEqual(active, { down: expected, up: expected, alternative: true })
    }
})

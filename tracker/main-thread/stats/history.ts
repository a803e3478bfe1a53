// A replica's activity in the last minutes, hour and day, for the web UI. It keeps one reading of the
// counters for each step of a period, in memory only, and subtracts them when it is asked.

import { mapValues } from '@skep/wire/objects.ts'
import { HISTORY_PERIODS, type HistoryPeriod, stepStartOf } from '@skep/wire/tracker/history.ts'

type Counts = Readonly<Record<string, number>>

/**
 * The fields are those of `HistorySample`, but `announces`, `requests`, `commits` and `clients` count from
 * the start.
 */
export type Reading = Record<
  'announces' | 'requests' | 'commits' | 'clients' | 'peers' | 'torrents',
  Counts
> &
  Record<'replicaCount' | 'shardCount', number> & { readonly fill?: number }

/** All times are in Unix seconds. */
export class History {
  private readonly period: HistoryPeriod
  private readonly read: () => Reading
  /** The first reading of each step, oldest first. */
  private readings: (Reading & { time: number; start: number })[] = []

  constructor(period: HistoryPeriod, read: () => Reading) {
    this.period = period
    this.read = read
  }

  /** Call it every second. It reads the counters only once per step. */
  advance(time: number): void {
    const start = stepStartOf(this.period, time)
    if (start === this.readings.at(-1)?.start) return
    const { stepSeconds, steps } = HISTORY_PERIODS[this.period]
    // Readings from the future remain from before the clock was set back.
    this.readings = this.readings.filter(
      (old) => old.start < start && old.start >= start - steps * stepSeconds,
    )
    this.readings.push({ ...this.read(), time, start })
  }

  /** Returns the fields of `HistoryResponse`. A step in which the process did not run has no sample. */
  report(time: number) {
    this.advance(time)
    const now = { ...this.read(), time }
    const samples = this.readings.map((first, i) => {
      const { time: end, clients, ...last } = this.readings[i + 1] ?? now
      return {
        ...last,
        start: first.start,
        seconds: Math.min(end, first.start + HISTORY_PERIODS[this.period].stepSeconds) - first.time,
        announces: subtract(last.announces, first.announces),
        commits: subtract(last.commits, first.commits),
        requests: subtract(last.requests, first.requests),
      }
    })
    return { time, samples, clients: subtract(now.clients, this.readings[0]!.clients) }
  }
}

function subtract(later: Counts, earlier: Counts): Counts {
  return mapValues(later, (count, name) => count - earlier[name]!)
}

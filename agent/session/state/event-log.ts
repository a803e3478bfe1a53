// A torrent's in-memory event log, which helps users diagnose a stalled torrent. It keeps the newest entries,
// at most one per tracker, and drops consecutive duplicates.

import { intern } from '@skep/runtime/intern.ts'
import type { LogRow } from '@skep/wire/agent/control.ts'
import type { TrackerStatus } from '../../discovery/trackers/trackers.ts'

const MAX_ENTRIES = 100

export class EventLog {
  /** Log entries, oldest first. */
  entries: readonly LogRow[] = []
  private readonly now: () => number

  /** `now` returns Unix time in milliseconds. */
  constructor(now: () => number) {
    this.now = now
  }

  add(kind: LogRow['kind'], detail = ''): void {
    const last = this.entries.at(-1)
    if (last?.kind === kind && last.detail === detail) return
    this.entries = this.entries
      .slice(1 - MAX_ENTRIES)
      .concat({ at: this.now(), kind, detail: intern(detail) })
  }

  /** Logs each tracker whose status or error has changed, and removes that tracker's previous entry. */
  recordTrackerStatus(trackers: readonly TrackerStatus[]): void {
    for (const { tracker, state, message } of trackers) {
      const [kind, detail] =
        state === 'working'
          ? (['tracker-working', tracker] as const)
          : state === 'failing' || state === 'unusable'
            ? (['tracker-error', `${tracker}: ${message}`] as const)
            : []
      if (kind === undefined) continue
      const last = this.entries.find(
        (entry) =>
          (entry.kind === 'tracker-working' && entry.detail === tracker) ||
          (entry.kind === 'tracker-error' && entry.detail.startsWith(`${tracker}: `)),
      )
      if (last?.kind === kind && last.detail === detail) continue
      this.entries = this.entries.filter((entry) => entry !== last)
      this.add(kind, detail)
    }
  }
}

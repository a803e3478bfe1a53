// A torrent's in-memory event log, which helps users diagnose a stalled torrent. It keeps the newest entries,
// at most one per tracker, and drops consecutive duplicates.

import type { LogRow } from '@skep/wire/agent/control.ts'
import type { TrackerView } from '../../discovery/trackers/trackers.ts'

const MAX_ENTRIES = 100

export class EventLog {
  /** Log entries, oldest first. */
  lines: readonly LogRow[] = []
  private readonly now: () => number

  /** `now` returns Unix time in milliseconds. */
  constructor(now: () => number) {
    this.now = now
  }

  readonly note = (what: LogRow['what'], about = ''): void => {
    const last = this.lines.at(-1)
    if (last?.what === what && last.about === about) return
    this.lines = [...this.lines.slice(1 - MAX_ENTRIES), { at: this.now(), what, about }]
  }

  /** Logs each tracker whose status or error has changed, and removes that tracker's previous entry. */
  hear(trackers: readonly TrackerView[]): void {
    for (const { tracker, state, message } of trackers) {
      const [what, about] =
        state === 'working'
          ? (['answers', tracker] as const)
          : state === 'failing' || state === 'unusable'
            ? (['silent', `${tracker}: ${message}`] as const)
            : []
      if (what === undefined) continue
      const last = this.lines.find(
        (line) =>
          (line.what === 'answers' && line.about === tracker) ||
          (line.what === 'silent' && line.about.startsWith(`${tracker}: `)),
      )
      if (last?.what === what && last.about === about) continue
      this.lines = this.lines.filter((line) => line !== last)
      this.note(what, about)
    }
  }
}

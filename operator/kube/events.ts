// Records Kubernetes Events (events.k8s.io/v1). A repeated event increments the series count of the existing
// Event, which is written at most once a minute. Failures are counted and never fail a reconcile.

import type { EventRecord } from '../api/clients.ts'
import type { Kube } from './client.ts'
import type { Clock } from './clock.ts'
import { pathOf } from './kinds.ts'

/**
 * For this long, a repeated event increments the count of the existing Kubernetes Event instead of creating a
 * new one. The API server expires Events after an hour.
 */
const EVENT_SERIES_WINDOW_MS = 30 * 60_000
/** Minimum interval between updates of the repeat count (`series.count`) of a Kubernetes Event. */
const COUNT_UPDATE_INTERVAL_MS = 60_000
/** Maximum number of events remembered for deduplication. */
const MAX_REMEMBERED_EVENTS = 1000
/** Maximum length in bytes of an Event's message (its `note` field), within the API server's limit. */
const MAX_NOTE_BYTES = 1000
const NAME_SUFFIX_LENGTH = 8

type RecordedEvent = {
  readonly name: string
  readonly firstRecordedAtMs: number
  count: number
  lastWrittenAtMs: number
}

export type EventRecorder = {
  record(note: EventRecord): Promise<void>
  /** Number of Event writes that failed. */
  readonly writeCounts: { failed: number }
}

export const createEventRecorder = (
  kube: Pick<Kube, 'request'>,
  instance: string,
  clock: Pick<Clock, 'nowMs' | 'random'>,
): EventRecorder => {
  const recorded = new Map<string, RecordedEvent>()
  const writeCounts = { failed: 0 }
  const time = (): string => `${new Date().toISOString().slice(0, 23)}000Z`

  const make = async ({ regarding, type, reason, message }: EventRecord): Promise<RecordedEvent> => {
    const { metadata } = regarding
    const nowMs = clock.nowMs()
    const suffix = Math.floor(clock.random() * 36 ** NAME_SUFFIX_LENGTH)
      .toString(36)
      .padStart(NAME_SUFFIX_LENGTH, '0')
    const name = `${metadata.name}.${suffix}`
    const namespace = metadata.namespace ?? 'default'
    await kube.request({
      method: 'POST',
      path: pathOf('Event', namespace),
      body: {
        apiVersion: 'events.k8s.io/v1',
        kind: 'Event',
        metadata: { name, namespace },
        eventTime: time(),
        type,
        reason,
        action: reason,
        note: truncateNote(message),
        reportingController: 'skep.dev/operator',
        reportingInstance: instance,
        regarding: {
          apiVersion: regarding.apiVersion,
          kind: regarding.kind,
          name: metadata.name,
          namespace,
          uid: metadata.uid,
          resourceVersion: metadata.resourceVersion,
        },
      },
    })
    return { name, firstRecordedAtMs: nowMs, count: 1, lastWrittenAtMs: nowMs }
  }

  const count = async (note: EventRecord, before: RecordedEvent): Promise<void> => {
    before.count++
    if (clock.nowMs() - before.lastWrittenAtMs < COUNT_UPDATE_INTERVAL_MS) return
    before.lastWrittenAtMs = clock.nowMs()
    await kube.request({
      method: 'PATCH',
      path: pathOf('Event', note.regarding.metadata.namespace ?? 'default', before.name),
      contentType: 'application/merge-patch+json',
      body: { series: { count: before.count, lastObservedTime: time() } },
    })
  }

  return {
    writeCounts,
    async record(note) {
      const key = [note.regarding.metadata.uid, note.type, note.reason, note.message].join('\n')
      const before = recorded.get(key)
      try {
        if (before !== undefined && clock.nowMs() - before.firstRecordedAtMs < EVENT_SERIES_WINDOW_MS)
          await count(note, before)
        else {
          recorded.delete(key)
          recorded.set(key, await make(note))
          if (recorded.size > MAX_REMEMBERED_EVENTS) recorded.delete(recorded.keys().next().value!)
        }
      } catch {
        writeCounts.failed++
        recorded.delete(key)
      }
    },
  }
}

const truncateNote = (text: string): string =>
  Buffer.byteLength(text) <= MAX_NOTE_BYTES ? text : `${text.slice(0, MAX_NOTE_BYTES / 4 - 3)}...`

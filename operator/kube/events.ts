// Records Kubernetes Events (events.k8s.io/v1). A repeated event increments the series count of the existing
// Event, which is written at most once a minute. Failures are counted and never fail a reconcile.

import { dropOldestBeyond } from '@skep/wire/objects.ts'
import type { KubeEvent, KubeEventToRecord, KubeObject, KubernetesApi } from '../api/clients.ts'
import type { KubeRequester } from './client.ts'
import type { Clock } from './clock.ts'
import { apiPathOf } from './kinds.ts'

/**
 * For this long, a repeated event increments the count of the existing Kubernetes Event instead of creating a
 * new one. The API server expires Events after an hour.
 */
const EVENT_DEDUP_WINDOW_MS = 30 * 60_000
/** Minimum interval between updates of the repeat count (`series.count`) of a Kubernetes Event. */
const REPEAT_COUNT_WRITE_INTERVAL_MS = 60_000
/** Maximum number of events remembered for deduplication. */
const MAX_REMEMBERED_EVENTS = 1000
/** Maximum length in bytes of an Event's message (its `note` field), within the API server's limit. */
const MAX_EVENT_MESSAGE_BYTES = 1000
const EVENT_NAME_SUFFIX_LENGTH = 8

type RecordedEvent = {
  readonly name: string
  readonly firstRecordedAtMs: number
  occurrenceCount: number
  lastWrittenAtMs: number
}

export function createEventRecorder(
  kube: KubeRequester,
  instance: string,
  clock: Pick<Clock, 'nowMs' | 'random'>,
): KubernetesApi['recordEvent'] {
  const recorded = new Map<string, RecordedEvent>()

  const time = (): string => `${new Date().toISOString().slice(0, 23)}000Z`

  const make = async ({ regarding, type, reason, message }: KubeEventToRecord): Promise<RecordedEvent> => {
    const { metadata } = regarding
    const nowMs = clock.nowMs()
    const suffix = Math.floor(clock.random() * 36 ** EVENT_NAME_SUFFIX_LENGTH)
      .toString(36)
      .padStart(EVENT_NAME_SUFFIX_LENGTH, '0')
    const name = `${metadata.name}.${suffix}`
    const namespace = metadata.namespace ?? 'default'
    await kube.request({
      method: 'POST',
      path: apiPathOf('Event', namespace),
      body: {
        apiVersion: 'events.k8s.io/v1',
        kind: 'Event',
        metadata: { name, namespace },
        eventTime: time(),
        type,
        reason,
        action: reason,
        note: truncateEventMessage(message),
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
    return { name, firstRecordedAtMs: nowMs, occurrenceCount: 1, lastWrittenAtMs: nowMs }
  }

  const count = async (note: KubeEventToRecord, before: RecordedEvent): Promise<void> => {
    before.occurrenceCount++
    if (clock.nowMs() - before.lastWrittenAtMs < REPEAT_COUNT_WRITE_INTERVAL_MS) return
    before.lastWrittenAtMs = clock.nowMs()
    await kube.request({
      method: 'PATCH',
      path: apiPathOf('Event', note.regarding.metadata.namespace ?? 'default', before.name),
      contentType: 'application/merge-patch+json',
      body: { series: { count: before.occurrenceCount, lastObservedTime: time() } },
    })
  }

  return async (note) => {
    const key = [note.regarding.metadata.uid, note.type, note.reason, note.message].join('\n')
    const before = recorded.get(key)
    try {
      if (before !== undefined && clock.nowMs() - before.firstRecordedAtMs < EVENT_DEDUP_WINDOW_MS)
        await count(note, before)
      else {
        recorded.delete(key)
        recorded.set(key, await make(note))
        dropOldestBeyond(recorded, MAX_REMEMBERED_EVENTS)
      }
    } catch {
      recorded.delete(key)
    }
  }
}

function truncateEventMessage(text: string): string {
  return Buffer.byteLength(text) <= MAX_EVENT_MESSAGE_BYTES
    ? text
    : `${text.slice(0, MAX_EVENT_MESSAGE_BYTES / 4 - 3)}...`
}

/** A controller retries after a write conflict, which the operator's own patch of a new claim can cause. */
const CONFLICT_MESSAGE = 'the object has been modified'

/** Implements `KubernetesApi.readCreationError`. The controllers report such errors only as Events. */
export async function readCreationError(kube: KubeRequester, { metadata }: KubeObject): Promise<string> {
  const query = new URLSearchParams({ fieldSelector: `regarding.uid=${metadata.uid}` })
  const path = `${apiPathOf('Event', metadata.namespace!)}?${query}`
  const list = await kube.request({ method: 'GET', path }).catch(() => ({ items: [] }))
  const timeMsOf = (event: KubeEvent): number =>
    Date.parse(event.series?.lastObservedTime ?? event.deprecatedLastTimestamp ?? event.eventTime ?? '')
  const latest = (reason: RegExp): KubeEvent | undefined =>
    (list as { items: KubeEvent[] }).items
      .filter((event) => reason.test(event.reason ?? '') && !event.note?.includes(CONFLICT_MESSAGE))
      .sort((a, b) => timeMsOf(b) - timeMsOf(a))[0]
  const [failed, succeeded] = [
    latest(/^(FailedCreate|FailedBinding|ProvisioningFailed)$/),
    latest(/^SuccessfulCreate$/),
  ]
  if (failed === undefined || (succeeded !== undefined && timeMsOf(succeeded) > timeMsOf(failed))) return ''
  return failed.note ?? ''
}

// Tests which entries a torrent's event log keeps.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TrackerStatus } from '../../discovery/trackers/trackers.ts'
import { EventLog } from './event-log.ts'

function makeTrackerView(state: TrackerStatus['state'], message = ''): TrackerStatus {
  return {
    tracker: 'http://tracker.example',
    tier: 0,
    state,
    message,
    lastEndpoint: '',
    seeders: 0,
    leechers: 0,
    msUntilNextAnnounce: null,
  }
}

test('the event log has one entry per tracker, replaced only when its status or error changes', () => {
  const eventLog = new EventLog(() => 7)
  eventLog.recordTrackerStatus([makeTrackerView('announcing')])
  eventLog.recordTrackerStatus([makeTrackerView('working')])
  eventLog.add('complete')
  eventLog.recordTrackerStatus([makeTrackerView('working')])
  eventLog.recordTrackerStatus([makeTrackerView('failing', 'timeout')])
  eventLog.recordTrackerStatus([makeTrackerView('failing', 'timeout')])
  eventLog.recordTrackerStatus([makeTrackerView('failing', 'unregistered torrent')])
  eventLog.recordTrackerStatus([{ ...makeTrackerView('working'), tracker: 'http://tracker.example/2' }])
  eventLog.recordTrackerStatus([makeTrackerView('failing', 'unregistered torrent')])
  assert.deepEqual(
    eventLog.entries.map(({ kind, detail }) => `${kind} ${detail}`.trim()),
    [
      'complete',
      'tracker-error http://tracker.example: unregistered torrent',
      'tracker-working http://tracker.example/2',
    ],
  )
})

test('collapses consecutive hash failures and keeps only the newest 100 entries', () => {
  const eventLog = new EventLog(() => 7)
  for (let i = 0; i < 50; i++) eventLog.add('hash-failed')
  assert.equal(eventLog.entries.length, 1)
  for (let i = 0; i < 1000; i++) eventLog.add('banned', String(i))
  assert.equal(eventLog.entries.length, 100)
  assert.equal(eventLog.entries.at(-1)!.detail, '999')
})

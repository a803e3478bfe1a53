// Tests which entries a torrent's event log keeps.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EventLog } from './event-log.ts'
import type { TrackerView } from '../../discovery/trackers/trackers.ts'

const view = (state: TrackerView['state'], message = ''): TrackerView => ({
  ...{ tracker: 'http://tracker.example', tier: 0, state, message, answeredBy: '' },
  ...{ seeders: 0, leechers: 0, nextMs: null },
})

test('keeps one entry per tracker and replaces it only when the status or error changes', () => {
  const eventLog = new EventLog(() => 7)
  eventLog.hear([view('asking')])
  eventLog.hear([view('working')])
  eventLog.note('complete')
  eventLog.hear([view('working')])
  eventLog.hear([view('failing', 'timeout')])
  eventLog.hear([view('failing', 'timeout')])
  eventLog.hear([view('failing', 'unregistered torrent')])
  eventLog.hear([{ ...view('working'), tracker: 'http://tracker.example/2' }])
  eventLog.hear([view('failing', 'unregistered torrent')])
  assert.deepEqual(
    eventLog.lines.map(({ what, about }) => `${what} ${about}`.trim()),
    ['complete', 'silent http://tracker.example: unregistered torrent', 'answers http://tracker.example/2'],
  )
})

test('collapses consecutive hash failures and keeps only the newest 100 entries', () => {
  const eventLog = new EventLog(() => 7)
  for (let i = 0; i < 50; i++) eventLog.note('wrong')
  assert.equal(eventLog.lines.length, 1)
  for (let i = 0; i < 1000; i++) eventLog.note('banned', String(i))
  assert.equal(eventLog.lines.length, 100)
  assert.equal(eventLog.lines.at(-1)!.about, '999')
})

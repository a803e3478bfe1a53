// Tests the pure rules for queue slots, activity times and tracker edits.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RECORD_DEFAULTS } from '../state/record.ts'
import { TorrentActivity } from './activity.ts'
import { assignSlots, moveByOnePlace, type QueueEntry } from './queue.ts'
import { applyTrackerEdit, withReplacedPasskey } from './tracker-edits.ts'

const download: QueueEntry = { isSeed: false, needsSlot: true, inactiveMs: 0 }

test('gives the slots to the first torrents that transfer data, separately for downloads and seeds', () => {
  const entries = [
    { ...download, needsSlot: false },
    { ...download, inactiveMs: 60_000 },
    { ...download, isSeed: true },
    download,
    download,
    { ...download, isSeed: true },
  ]
  const plan = (maxDownloads: number | null, maxSeeds: number | null): string =>
    assignSlots(entries, { maxDownloads, maxSeeds, stalledAfterSeconds: 60 })
      .map(({ isQueued, position }) => `${isQueued ? 'q' : 'r'}${position ?? ''}`)
      .join(' ')
  assert.equal(plan(null, null), 'r r r r r r')
  // The stalled second download runs, and leaves the only slot to the third.
  assert.equal(plan(1, null), 'r1 r2 r r3 q4 r')
  assert.equal(plan(0, 1), 'r1 q2 r1 q3 q4 q2')
})

test('moves selected torrents by one place without changing their relative order', () => {
  assert.equal(moveByOnePlace([...'abcde'], new Set('abd'), 'up').join(''), 'abdce')
  assert.equal(moveByOnePlace([...'abcde'], new Set('abe'), 'down').join(''), 'cabde')
})

test('counts neither a pause nor a suspended machine as seeding time or idle time', () => {
  const activity = new TorrentActivity({ ...RECORD_DEFAULTS, seedingSeconds: 100, idleSeconds: 40 })
  const seeding = {
    isRunning: true,
    isSeeding: true,
    isDiscoverable: true,
    downloadedBytes: 0,
    uploadedBytes: 0,
  }
  for (const nowMs of [0, 10_000, 86_400_000]) activity.update(nowMs, seeding)
  assert.deepEqual(activity.fieldsToSave(86_400_000), {
    seedingSeconds: 110,
    idleSeconds: 50,
    lastActiveAt: null,
  })
  activity.update(86_405_000, { ...seeding, uploadedBytes: 1 })
  activity.update(86_407_000, { ...seeding, uploadedBytes: 1, isRunning: false, isSeeding: false })
  assert.deepEqual(activity.fieldsToSave(9e7), {
    seedingSeconds: 117,
    idleSeconds: 2,
    lastActiveAt: 86_405_000,
  })
})

test('the idle time stands still while peers cannot find the torrent', () => {
  const activity = new TorrentActivity(RECORD_DEFAULTS)
  const seeding = { isRunning: true, isSeeding: true, downloadedBytes: 0, uploadedBytes: 0 }
  for (const [i, isDiscoverable] of [true, true, false, false, true].entries())
    activity.update(i * 10_000, { ...seeding, isDiscoverable })
  assert.equal(activity.idleSeconds(40_000), 20)
  activity.update(50_999, { ...seeding, isDiscoverable: false })
  for (const beforeNextSampleMs of [51_000, 70_000])
    assert.equal(activity.idleSeconds(beforeNextSampleMs), 20)
})

test('a download that takes turns for disk space still becomes inactive', () => {
  const activity = new TorrentActivity(RECORD_DEFAULTS)
  const running = {
    isRunning: true,
    isSeeding: false,
    isDiscoverable: true,
    downloadedBytes: 0,
    uploadedBytes: 0,
  }
  for (const [i, waitsForSpace] of [false, false, true, true, false].entries())
    activity.update(i * 10_000, { ...running, waitsForSpace })
  assert.equal(activity.inactiveMs, 20_000)
})

test('edits trackers by the URL that is announced to, and keeps the tier of a replacement', () => {
  const personal = 'http://a.example/t/0123456789/announce'
  const lists = { tiers: [['http://a.example/announce'], ['udp://b.example:1']], trackers: [personal] }
  assert.deepEqual(applyTrackerEdit(lists, [], { remove: [personal] }), {
    tiers: [['udp://b.example:1']],
    trackers: [],
  })
  const replace = { from: 'udp://b.example:1', to: 'udp://c.example:1' }
  assert.deepEqual(applyTrackerEdit(lists, [], { replace }).tiers[1], [replace.to])
  assert.throws(
    () => applyTrackerEdit(lists, [], { remove: ['http://x.example/secret'] }),
    /at http:..x.example$/,
  )
  assert.throws(() => applyTrackerEdit(lists, ['udp://d:1'], { remove: ['udp://d:1'] }), /--tracker/)
})

test('replaces a passkey only as a whole word outside the host', () => {
  assert.equal(
    withReplacedPasskey(
      'https://u:oldoldold@oldoldold.example/oldoldold/a?k=oldoldold&x=oldoldold2',
      'oldoldold',
      'N',
    ),
    'https://u:N@oldoldold.example/N/a?k=N&x=oldoldold2',
  )
})

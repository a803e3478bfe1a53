// The store of torrent records.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { makeTempDir } from '../../test/running-agent.case.ts'
import { RECORD_DEFAULTS, type TorrentRecord, TorrentRecordStore } from './state-store.ts'

test('concurrent saves of one torrent all reject if the record cannot be written', async (t) => {
  // The directory for the records does not exist.
  const store = new TorrentRecordStore(await makeTempDir(t))
  const record: TorrentRecord = {
    ...RECORD_DEFAULTS,
    infoHash: 'a'.repeat(40),
    name: 'a',
    folder: '/',
    addedAt: 0,
  }
  const results = await Promise.allSettled([store.save(record), store.save(record), store.save(record)])
  assert.deepEqual(
    results.map(({ status }) => status),
    ['rejected', 'rejected', 'rejected'],
  )
})

test('loads a record as it was saved', async (t) => {
  const store = new TorrentRecordStore(await makeTempDir(t))
  const text = 'a "\\\n\u2028\u{1f600}'
  const record: TorrentRecord = {
    ...RECORD_DEFAULTS,
    infoHash: 'a'.repeat(40),
    name: text,
    folder: `/${text}`,
    addedAt: Date.now(),
    labels: [text],
    uploadedBytes: Number.MAX_SAFE_INTEGER,
    seedingSeconds: 0.1 + 0.2,
    goal: { ratio: null },
    files: { 99999: 'skip' },
    customPaths: { 0: text },
    origin: { path: text, fingerprint: text },
  }
  await store.loadAll(assert.fail)
  await store.save(record)
  assert.deepEqual(await store.loadAll(assert.fail), [record])
})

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

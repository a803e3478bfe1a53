// Tests that a watched file can be checked on demand, as SIGHUP does.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fileChecks, WatchedFile } from './watched-file.ts'

test('the checks of the process reload a watched file until it is stopped', async () => {
  const file = new WatchedFile({
    label: 'test file',
    paths: [import.meta.filename],
    maxBytes: 10_000,
    parse: async (text) => text.slice(0, 8),
    value: '',
    stamps: [''],
    intervalMs: 2 ** 30,
  })
  await Promise.all([...fileChecks].map((check) => check()))
  assert.equal(file.value, '// Tests')
  file.stop()
  assert.equal(fileChecks.size, 0)
})

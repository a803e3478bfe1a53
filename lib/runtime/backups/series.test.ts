// Tests the naming and retention of backups.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { backupsNewestFirst, nextBackupName, obsoleteBackups, seriesFor } from './series.ts'

test('a backup is named after its series and the time at which it began', () => {
  assert.equal(
    nextBackupName([], seriesFor('0f', 'nightly', 'ns.demo.'), Date.parse('2026-11-21T14:05:01.999Z')),
    'ns.demo.0f/nightly-20261121T140501Z.skep',
  )
})

test('retention spares other series, partial files, invalid times and files outside a folder', () => {
  const own = ['0f/r0-20260101T000000Z.skep', '0f/r0-20251231T235959Z.skep']
  const others = [
    '0f/r0-2-20250101T000000Z.skep',
    '0f/r01-20250101T000000Z.skep',
    '1f/r0-20250101T000000Z.skep',
    'ns.demo.0f/r0-20250101T000000Z.skep',
    '0f/r0-20250101T000000Z.skep.part',
    '0f/r0-20259999T000000Z.skep',
    'r0-20250101T000000Z.skep',
    '20250101T000000Z-r0.skep',
  ]
  const names = [...others, ...own.toReversed()]
  assert.deepEqual(
    [1, 2, 3].map((keep) => obsoleteBackups(names, '0f/r0', keep)),
    [own, own.slice(1), []],
  )
})

test('each series keeps its latest backups in order, whatever the clock does', async () => {
  const run = fc.record({
    series: fc.constantFrom('0f/a', '0f/a-b', '1f/a'),
    nowMs: fc.oneof(fc.nat(5000), fc.integer({ min: 0, max: Date.UTC(2999, 0) })),
  })
  await fc.assert(
    fc.property(fc.array(run), fc.integer({ min: 1, max: 3 }), (runs, keep) => {
      let files: string[] = []
      const taken = new Map<string, string[]>()
      for (const { series, nowMs } of runs) {
        const file = nextBackupName(files, series, nowMs)
        const obsolete = obsoleteBackups(files, series, keep)
        files = [...files, file].filter((name) => !obsolete.includes(name))
        taken.getOrInsert(series, []).unshift(file)
      }
      for (const [series, names] of taken)
        assert.deepEqual(backupsNewestFirst(files, series), names.slice(0, keep))
    }),
  )
})

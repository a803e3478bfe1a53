// Tests the file tree and the parsing of form fields.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { FilePriority } from '@skep/wire/agent/control.ts'
import { FIELD_TYPES } from './field-values.ts'
import { buildFileTree, priorityChanges, summarizeFiles, visibleNodes } from './file-tree.ts'

function filesOf(priorities: Record<string, FilePriority>) {
  return Object.entries(priorities).map(([path, priority], file) => ({
    file,
    path,
    priority,
    sizeBytes: 10,
    progress: file % 2,
  }))
}

test('lists folders before files in natural order, and hides the entries of collapsed folders', () => {
  const root = buildFileTree(filesOf({ a: 'low', 'S10/x': 'low', 'S2/E10': 'low', 'S2/E9': 'low' }))
  assert.deepEqual(
    visibleNodes(root, ({ name }) => name === 'S2').map(({ path }) => path),
    ['S2/', 'S2/E9', 'S2/E10', 'S10/', 'a'],
  )
})

test("a folder's priority leaves skipped files skipped, and selecting it keeps priorities", () => {
  const files = filesOf({ a: 'high', b: 'low', c: 'skip' })
  assert.deepEqual(summarizeFiles(files), {
    selectedCount: 2,
    sizeBytes: 20,
    progress: 0.5,
    priority: 'mixed',
  })
  assert.deepEqual(priorityChanges(files, 'high'), [{ file: 1, priority: 'high' }])
  assert.deepEqual(priorityChanges(files, 'select'), [{ file: 2, priority: 'normal' }])
  assert.deepEqual(priorityChanges(files.slice(2), 'low'), [{ file: 2, priority: 'low' }])
})

test('parses rates and durations, and rejects ambiguous ones', () => {
  const { rate, duration } = FIELD_TYPES
  assert.deepEqual(['750', '1,5 MiB/s', '100kB', '2m'].map(rate.parse), [
    768_000,
    1_572_864,
    100_000,
    2 ** 21,
  ])
  for (const text of ['0', '5 B', '1,000', '-5', '5 Mbit', 'fast', '1 constructor'])
    assert.equal(rate.parse(text), undefined, text)
  assert.deepEqual(['90 min', '1 d 12 h', '0.5h'].map(duration.parse), [5400, 129_600, 1800])
  for (const text of ['14', '2 weeks', '-1 d', 'd']) assert.equal(duration.parse(text), undefined, text)
})

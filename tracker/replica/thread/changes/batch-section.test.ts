// Tests the leader's validation of sections (batches of changes that members forward): it must accept exactly
// what a BatchWriter writes.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { BatchWriter } from '../../../swarm/entries/entry.ts'
import { DETAILS, IPV6, LEAVE, PUT } from '../../../swarm/table/change.ts'
import { validateSection } from './batch-section.ts'

const MEMBER_ID = 2 ** 45 + 77
const buildSection = (changes: number, refreshes: number): Uint8Array => {
  const writer = new BatchWriter(1 << 16)
  const words = new Int32Array(24 * 64)
  for (let i = 0; i < 64; i++) words[i * 24] = [PUT, LEAVE, PUT | IPV6, PUT | DETAILS][i % 4]!
  writer.begin(MEMBER_ID, 3, 9)
  writer.addRefreshes(1, new Int32Array(100), refreshes)
  writer.addChanges(0, { words, at: (s) => s * 24 }, 0, changes)
  return Uint8Array.from(writer.bytes())
}

test('a forwarded batch of changes must have the expected member ID, incarnation and batch number', () => {
  for (const [changes, refreshes] of [
    [1, 0],
    [0, 5],
    [33, 100],
  ] as const) {
    const s = buildSection(changes, refreshes)
    assert.equal(validateSection(s, MEMBER_ID, 3, 9), null)
    assert.equal(validateSection(s, MEMBER_ID + 1, 3, 9), 'wrong member ID')
    assert.equal(validateSection(s, MEMBER_ID, 4, 9), 'wrong incarnation or batch number')
    assert.equal(validateSection(s, MEMBER_ID, 3, 8), 'wrong incarnation or batch number')
    assert.equal(validateSection(s.subarray(0, s.length - 4), MEMBER_ID, 3, 9), 'wrong section length')
  }
})

test('any corrupted length or count field is detected', () => {
  const whole = buildSection(20, 30)
  // Offset of the changes part. The 30 refreshes of one peer take a byte each, or 8 words.
  const changes = 6 + 4 + 8
  const lengths = [4, 5, 6 + 3, 6 + 2, changes + 3, changes + 2]
  fc.assert(
    fc.property(fc.constantFrom(...lengths), fc.integer(), (word, value) => {
      const s = Uint8Array.from(whole)
      const view = new DataView(s.buffer)
      fc.pre(view.getInt32(word * 4, true) !== value)
      view.setInt32(word * 4, value, true)
      assert.notEqual(validateSection(s, MEMBER_ID, 3, 9), null)
    }),
    { numRuns: 500 },
  )
})

test('random bytes are rejected without throwing', () => {
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 400 }), (bytes) => {
      assert.notEqual(validateSection(bytes, MEMBER_ID, 3, 9), null)
    }),
  )
})

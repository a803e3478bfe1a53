// Tests a download's progress and the estimate of its remaining time.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { layOutFiles } from '../create/info.ts'
import { estimateSecondsLeft, progressOf } from './status.ts'

test('the padding of small files does not count as bytes that are left', () => {
  const files = [...'abcd'].map((name) => ({ path: [name], lengthBytes: 100, executable: false }))
  const contents = layOutFiles({ files, isDirectory: true }, 'small', 16_384, 'hybrid')
  const record = { files: {} }
  const picker = { missingWantedCount: 3, isWantedAndMissing: (piece: number) => piece > 0 }
  for (const run of [null, { torrent: { picker } }]) {
    const torrent = { record, contents, run, outline: contents, bitfieldWhenStopped: Uint8Array.of(0x80) }
    const { leftBytes, progress } = progressOf(torrent as never)
    assert.deepEqual([leftBytes, progress], [300, 0.25])
  }
})

test('a stalled download has no time left, although its average rate is not quite 0', () => {
  assert.equal(estimateSecondsLeft(1000, 300), 4)
  for (const [bytesLeft, rate] of [
    [1e9, 0],
    [1e9, 1e-14],
    [1e9, 2],
    [100, 0.4],
  ])
    assert.equal(estimateSecondsLeft(bytesLeft!, rate!), null)
})

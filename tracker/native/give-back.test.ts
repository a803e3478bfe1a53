// Freed memory leaves the process, though something above it is in use.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

const libc = await import('./libc.ts').catch(() => null)
const skip = libc?.mallocTrim == null && 'needs the GNU C library'
/** Small enough to lie among others, not in a mapping of its own. */
const PIECE_BYTES = 32 * 1024
const PIECES = 4096
const LOOKS_MOST = 3000

test('what was freed between pieces in use goes back to the system', { skip }, async (t) => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const pieces = Array.from({ length: PIECES }, () => Buffer.allocUnsafeSlow(PIECE_BYTES).fill(1))
  const wanted = process.memoryUsage.rss() - (PIECES * PIECE_BYTES) / 2
  const kept = pieces.filter((_, i) => i % 64 === 0)
  pieces.length = 0
  // The second collection waits until the first one has freed them.
  collect()
  collect()
  assert.ok(process.memoryUsage.rss() > wanted, 'the C library keeps it by itself')
  t.after((await import('./give-back.ts')).giveBackMemory(1))
  for (let i = 0; i < LOOKS_MOST && process.memoryUsage.rss() > wanted; i++) await setTimeout(10)
  assert.ok(process.memoryUsage.rss() <= wanted)
  assert.equal(kept.length, PIECES / 64)
})

test('pages of zeros go back to the system, and their neighbours stay', { skip }, async () => {
  const { giveBackZeros } = await import('./give-back.ts')
  const bytes = new Uint8Array(new SharedArrayBuffer(64 << 20)).fill(1)
  const zeros = bytes.subarray(100, -100).fill(0)
  const before = process.memoryUsage.rss()
  giveBackZeros(zeros)
  assert.ok(process.memoryUsage.rss() < before - bytes.length / 2)
  assert.deepEqual([bytes.indexOf(0), bytes.lastIndexOf(0)], [100, bytes.length - 101])
})

// Tests that freed memory is returned to the OS even if memory above it is in use.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { releaseZeroPages } from '@skep/native/memory.ts'
import { startMemoryTrimming } from './release-memory.ts'

const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } }
const skip = !(hasNativeCalls() && header.glibcVersionRuntime) && 'glibc: needs malloc_trim'
/** Small enough for malloc to use the heap instead of a separate mapping. */
const ALLOCATION_BYTES = 32 * 1024
const ALLOCATION_COUNT = 4096
const MAX_RSS_POLLS = 3000

test('returns memory freed between live allocations to the OS', { skip }, async (t) => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const pieces = Array.from({ length: ALLOCATION_COUNT }, () =>
    Buffer.allocUnsafeSlow(ALLOCATION_BYTES).fill(1),
  )
  const targetRss = process.memoryUsage.rss() - (ALLOCATION_COUNT * ALLOCATION_BYTES) / 2
  const retained = pieces.filter((_, i) => i % 64 === 0)
  pieces.length = 0
  // Run the garbage collector twice, because the second run waits until the first has freed the buffers.
  collect()
  collect()
  assert.ok(process.memoryUsage.rss() > targetRss, 'glibc does not release the memory without a trim')
  t.after(startMemoryTrimming(1))
  for (let i = 0; i < MAX_RSS_POLLS && process.memoryUsage.rss() > targetRss; i++) await setTimeout(10)
  assert.ok(process.memoryUsage.rss() <= targetRss)
  assert.equal(retained.length, ALLOCATION_COUNT / 64)
})

test('releases zero-filled pages and preserves the adjacent bytes', { skip }, () => {
  const bytes = new Uint8Array(new SharedArrayBuffer(64 << 20)).fill(1)
  const zeros = bytes.subarray(100, -100).fill(0)
  const before = process.memoryUsage.rss()
  releaseZeroPages(zeros)
  assert.ok(process.memoryUsage.rss() < before - bytes.length / 2)
  assert.deepEqual([bytes.indexOf(0), bytes.lastIndexOf(0)], [100, bytes.length - 101])
})

// Tests that filled memory is collapsed into huge pages as it grows, without changing its content or using
// more memory.

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { release, tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { addressOf, collapseIntoHugePages } from '@skep/native/memory.ts'
import { hugePageBytes, keepInHugePages } from './huge-pages.ts'

const MIB = 1024 * 1024
const [major = 0, minor = 0] = release().split('.').map(Number)

function readHugePageSetting() {
  return readFileSync('/sys/kernel/mm/transparent_hugepage/enabled', 'utf8')
}

const supportsCollapse = hasNativeCalls() && hugePageBytes() === 2 * MIB && major * 100 + minor >= 601
const skip =
  !(supportsCollapse && readHugePageSetting().includes('[madvise]')) &&
  'huge-pages: needs Linux 6.1 in madvise mode'

function hugePageUsageMib(): number {
  return Number(/AnonHugePages: +(\d+)/.exec(readFileSync('/proc/self/smaps_rollup', 'utf8'))![1]) / 1024
}

test('moves only the written part of a buffer into transparent huge pages', { skip }, async (t) => {
  const bytes = new Uint8Array(new SharedArrayBuffer(64 * MIB))
  const before = hugePageUsageMib()
  const seen: number[] = []
  const done = Promise.withResolvers<void>()
  // The polling timer is unref'd, so keep the process alive.
  const alive = setInterval(() => {}, 1000)
  t.after(() => clearInterval(alive))
  // This callback runs only after the previous round of huge page collapsing has finished.
  const getFilledRanges = (): Uint8Array[] => {
    if (seen.push(hugePageUsageMib() - before) === 3) done.resolve()
    return [bytes.subarray(0, Math.min(seen.length, 2) * 16 * MIB).fill(7)]
  }
  t.after(keepInHugePages(getFilledRanges, 1))
  await done.promise
  if (seen[1] === 0 && (await kernelRefusesCollapse())) return t.skip('huge-pages: the kernel has none free')
  assert.ok(seen[2]! > seen[1]! && seen[1]! > 0, `huge pages grow with the filled range: ${seen}`)
  assert.ok(seen[1]! <= 16 && seen[2]! <= 32, `huge pages do not exceed the filled range: ${seen}`)
  assert.deepEqual([bytes.lastIndexOf(7), bytes.indexOf(0)], [32 * MIB - 1, 32 * MIB])
})

/** Calls MADV_COLLAPSE directly and returns true if the kernel refuses it. */
async function kernelRefusesCollapse(): Promise<boolean> {
  const bytes = new Uint8Array(4 * MIB).fill(1)
  return (
    !(await collapseIntoHugePages(Math.ceil(addressOf(bytes) / (2 * MIB)) * 2 * MIB, 2 * MIB)) &&
    bytes[0] === 1
  )
}

test('reports no huge pages if the sysfs setting is never or missing', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-huge-'))
  t.after(() => rmSync(folder, { recursive: true }))
  assert.equal(hugePageBytes(folder), 0)
  writeFileSync(join(folder, 'hpage_pmd_size'), '2097152\n')
  writeFileSync(join(folder, 'enabled'), 'always madvise [never]\n')
  assert.equal(hugePageBytes(folder), 0)
  writeFileSync(join(folder, 'enabled'), 'always [madvise] never\n')
  assert.equal(hugePageBytes(folder), 2 * MIB)
})

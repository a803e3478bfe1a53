// Reads the short link's ZIP with Info-ZIP.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { makeTempDir } from '../../test/fixtures/running-agent.ts'
import { createZip } from './zip.ts'

async function* readByte() {
  yield Buffer.from('x')
}

async function listZipOf(t: TestContext, paths: readonly string[]): Promise<string[]> {
  const entries = paths.map((path) => ({ path, size: 1, read: readByte }))
  const { zip, sizeBytes } = await createZip(entries, new AbortController().signal)
  const [bytes, path] = [await buffer(zip), join(await makeTempDir(t), 'all.zip')]
  assert.equal(bytes.length, sizeBytes)
  writeFileSync(path, bytes)
  execFileSync('unzip', ['-tq', path])
  return execFileSync('unzip', ['-Z1', path], { encoding: 'utf8' }).trim().split('\n')
}

test('has more files than the format without ZIP64 can count', async (t) => {
  const paths = Array.from({ length: 65_537 }, (_, i) => String(i))
  assert.deepEqual(await listZipOf(t, paths), paths)
})

test('has no name that is special on Windows', async (t) => {
  assert.deepEqual(await listZipOf(t, ['a\\b', 'c:d']), ['a_b', 'c_d'])
})

test('fails if a file ends early', async () => {
  const { zip } = await createZip([{ path: 'a', size: 2, read: readByte }], new AbortController().signal)
  await assert.rejects(buffer(zip))
})

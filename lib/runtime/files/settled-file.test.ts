// Tests which directory is watched for a symlinked file.

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { SettledFile } from './settled-file.ts'

test("watches the directory of a symlink's target, or the link's own directory if it is dangling", async (t) => {
  const folder = realpathSync(mkdtempSync(join(tmpdir(), 'skep-settled-')))
  t.after(() => rmSync(folder, { recursive: true }))
  const signal = new AbortController().signal
  mkdirSync(join(folder, 'there'))
  writeFileSync(join(folder, 'there/list'), '')
  symlinkSync('there/list', join(folder, 'link'))
  symlinkSync('nowhere/list', join(folder, 'broken'))
  assert.equal(await new SettledFile(join(folder, 'link')).targetDirectory(signal), join(folder, 'there'))
  assert.equal(await new SettledFile(join(folder, 'broken')).targetDirectory(signal), folder)
})

// Tests which data directories are recognized as Skep's own and restricted to their owner.

import assert from 'node:assert/strict'
import { chmodSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { prepareDataDir } from './data-dir.ts'

for (const [name, mode] of [
  ['networks-list.seen', 0o700],
  ['changed.json', 0o700],
  ['replicas.json', 0o700],
  ['notes.txt', 0o755],
] as const)
  test(`a data directory that contains ${name} gets the mode ${mode.toString(8)}`, (t) => {
    const path = mkdtempSync(join(tmpdir(), 'skep-data-dir-'))
    t.after(() => rmSync(path, { recursive: true }))
    chmodSync(path, 0o755)
    writeFileSync(join(path, name), '')
    prepareDataDir(path)
    assert.equal(statSync(path).mode & 0o777, mode)
  })

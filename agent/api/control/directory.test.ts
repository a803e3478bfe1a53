// Tests which names in a file's directory select the file.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { selectsFile } from './directory.ts'

test('the names that a player tries beside a film do not select it, whatever its format', () => {
  for (const name of ['a b.mkv', 'a b.iso', 'a b.divx']) {
    assert.ok(selectsFile(encodeURIComponent(name), name))
    for (const other of ['a%20b.edl', 'a%20b.en.srt', `${name}.chapters.xml`])
      assert.ok(!selectsFile(other, name), `${other} for ${name}`)
  }
  assert.ok(selectsFile('renamed.pdf', 'a.pdf'))
})

// Tests that `skep discover` and `skep multicast --listen` are portable: they must not statically import the
// Linux-only native bindings.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { transitiveImportsOf } from '@skep/testing/project-files.ts'

for (const command of ['tracker/commands/discover.ts', 'tracker/multicast/main.ts'])
  test(`${command} does not statically import the native libc bindings`, () => {
    const files = transitiveImportsOf(command, ['static'])
    assert.ok(files.has('tracker/multicast/discovery-client.ts'))
    assert.ok(!files.has('tracker/threads/libc.ts'))
  })

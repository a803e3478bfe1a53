// Tests when a second signal forces an immediate exit.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { forcesExit } from './signals.ts'

test('a second signal forces an exit only if it is too late to be a duplicate of the first', () => {
  for (const [signal, sinceMs, terminal, expected] of [
    // A supervisor signals both the process group and the process.
    ['SIGTERM', 3, false, false],
    ['SIGTERM', 999, true, false],
    ['SIGTERM', 1000, false, true],
    ['SIGINT', 500, false, false],
    // Ctrl-C reaches the process group and npm forwards it. Then the user presses it again.
    ['SIGINT', 5, true, false],
    ['SIGINT', 300, true, true],
    ['SIGHUP', 5000, false, true],
  ] as const)
    assert.equal(forcesExit(signal, sinceMs, terminal), expected, `${signal} after ${sinceMs} ms`)
})

// Tests that every acknowledged peer survives kill -9 and a restart.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { withDir } from './front-end.case.ts'

/**
 * Runs the child process and kills it after `lines` rounds. Returns the number of peers that it found at
 * startup and the number that it acknowledged.
 */
const runUntilKilled = async (
  dir: string,
  lines: number,
): Promise<{ found: number; acknowledged: number }> => {
  const child = spawn(process.execPath, [join(import.meta.dirname, 'kill.case.ts'), dir], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let found = -1
  let acknowledged = 0
  let seen = 0
  for await (const line of createInterface(child.stdout)) {
    const [what, count] = line.split(' ')
    if (what === 'found') found = Number(count)
    else {
      acknowledged = Number(count)
      if (++seen === lines) child.kill('SIGKILL')
    }
  }
  return { found, acknowledged }
}

test('no acknowledged peer is lost after repeated kill -9 under load', () =>
  withDir(async (dir) => {
    let acknowledged = 0
    for (const lines of [1, 30, 7, 90, 2]) {
      const { found, acknowledged: answered } = await runUntilKilled(dir, lines)
      assert.ok(found >= acknowledged, `found ${found} peers after ${acknowledged} were acknowledged`)
      acknowledged = Math.max(found, answered)
    }
    assert.ok(acknowledged > 500)
  }))

// Tests the exit of a process in which a file read hangs.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { disableNativeCalls } from '@skep/testing/native.ts'

const skip = !hasNativeCalls() && 'ffi: native calls are unavailable'

/** Opening a named pipe blocks the only thread of the pool, so the read that follows hangs. */
const SCRIPT = `
  import { open } from 'node:fs'
  const { SettledFile } = await import('@skep/runtime/files/settled-file.ts')
  const { forceExitIfFileReadHangs } = await import('./exit.ts')
  open(process.argv[1], () => {})
  await new SettledFile('exit.ts').readWhenSettled(AbortSignal.timeout(1))
  process.exitCode = await forceExitIfFileReadHangs(7)`

function startHungProcess(t: TestContext) {
  const folder = mkdtempSync(join(tmpdir(), 'skep-exit-'))
  execFileSync('mkfifo', [join(folder, 'pipe')])
  const child = spawn(process.execPath, ['--input-type=module', '--eval', SCRIPT, join(folder, 'pipe')], {
    cwd: import.meta.dirname,
    env: { ...process.env, UV_THREADPOOL_SIZE: '1' },
  })
  t.after(() => {
    child.kill('SIGKILL')
    rmSync(folder, { recursive: true })
  })
  return child
}

test('exits although a file read hangs', { skip }, async (t) => {
  assert.deepEqual(await once(startHungProcess(t), 'exit'), [7, null])
})

test('without native calls, says that the exit waits for the read', { skip }, async (t) => {
  disableNativeCalls(t)
  const [message] = await once(startHungProcess(t).stderr, 'data')
  assert.match(String(message), /waiting for a file read that hangs/)
})

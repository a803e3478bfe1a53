// Tests the library in child processes, which must end by themselves and leave no output or files.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { createTempDir } from './process.case.ts'

for (const [scenario, name, left = ''] of [
  ['two', 'two trackers run in one process and serve the typed clients'],
  ['restart', 'a tracker keeps a given data directory, and stops on its signal or a stop request', 'kept'],
  ['failedStarts', 'a start is rejected for an invalid option, an aborted signal and a port in use'],
  ['fatalError', 'a fatal error closes the tracker and is reported through a promise'],
])
  test(name!, async (t) => {
    const folder = createTempDir(t)
    const { code, out, err } = await runProgram(
      [process.execPath, join(import.meta.dirname, 'library.case.ts'), scenario!],
      { env: bareEnvironment({ TMPDIR: folder, XDG_STATE_HOME: folder }), timeoutMs: 90_000 },
    )
    assert.deepEqual({ code, out, err }, { code: 0, out: `left: ${left}\n`, err: '' })
  })

// Fast smoke test with a real process: announced peers survive a restart. The other process tests are in
// *.slow.test.ts.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'

const SKEP_SCRIPT_PATH = fileURLToPath(new URL('../../skep.ts', import.meta.url))
const ANNOUNCE_PATH = '/announce?info_hash=aaaaaaaaaaaaaaaaaaaa&left=0&event=started&compact=1'

test('announced peers survive a stop and restart', async (t) => {
  const dataDir = mkdtempSync(join(tmpdir(), 'skep-restart-'))
  t.after(() => rmSync(dataDir, { recursive: true, force: true }))
  const ports = ['udp', 'proxied-udp', 'http', 'control', 'health'].flatMap((port) => [`--${port}-port`, '0'])
  const args = ['tracker', '--data-dir', dataDir, '--host', '127.0.0.1', ...ports, '--memory', '16MiB']
  for (const [port, seeders] of [
    [7001, 1],
    [7002, 2],
  ] as const) {
    const command = [SKEP_SCRIPT_PATH, ...args, '--log-format', 'json']
    const child = spawn(process.execPath, command, {
      env: bareEnvironment(),
      stdio: ['ignore', 'pipe', 2],
    })
    t.after(() => child.kill('SIGKILL'))
    let http = 0
    for await (const line of createInterface({ input: child.stdout! })) {
      const entry = JSON.parse(line) as { msg: string; http: number }
      if (entry.msg === 'serving') {
        http = entry.http
        break
      }
    }
    const peer = `&peer_id=-XX0000-00000000${port}&port=${port}`
    const response = await fetch(`http://127.0.0.1:${http}${ANNOUNCE_PATH}${peer}`)
    assert.match(await response.text(), new RegExp(`8:completei${seeders}e`))
    const end = once(child, 'exit')
    child.kill('SIGTERM')
    assert.equal((await end)[0], 0)
  }
})

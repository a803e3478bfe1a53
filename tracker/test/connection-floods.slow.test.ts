// Tests that a tracker process stays usable while its HTTP port is flooded with connections.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { test } from 'node:test'
import { httpGet } from '@skep/testing/harness/tracker.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { announcePath, createTempDir, ctl, LOCAL_FLAGS_WITH_JSON_LOGS, spawnSkep } from './process.case.ts'

const WAIT_MS = 60_000
const OPEN_FILE_LIMIT = 200

async function assertControlApiResponds(dataDir: string, port: unknown): Promise<void> {
  const { code, text } = await ctl('status', `--data-dir=${dataDir}`, `--control-port=${port}`)
  assert.equal(code, 0, text)
}

const announces = async (port: number, peerPort: number): Promise<boolean> =>
  (await httpGet(`http://127.0.0.1:${port}${announcePath(peerPort)}`))?.includes('8:complete') === true

test('more connections than file descriptors stop neither the replica nor later clients', async (t) => {
  const dataDir = createTempDir(t)
  const replica = spawnSkep(
    t,
    ['tracker', ...LOCAL_FLAGS_WITH_JSON_LOGS, `--data-dir=${dataDir}`],
    {},
    (program, args, options) =>
      spawn('sh', ['-c', `ulimit -n ${OPEN_FILE_LIMIT} && exec "$@"`, 'sh', program, ...args], options),
  )
  const { http, control } = await replica.waitForLog(/^serving$/)
  const port = Number(http)
  const descriptorCount = (): number => readdirSync(`/proc/${replica.child.pid}/fd`).length
  const before = descriptorCount()
  const sockets: Socket[] = []
  let isRefused = false
  for (let i = 0; !isRefused; i++) {
    assert.ok(i < 10 * OPEN_FILE_LIMIT, 'the tracker never refused a connection')
    const socket = connect({
      port,
      host: '127.0.0.1',
      localAddress: `127.0.${1 + (i >> 7)}.${1 + (i & 127)}`,
    })
    sockets.push(socket)
    socket.write(`GET ${announcePath(1000 + i)} HTTP/1.1\r\nHost: t\r\n\r\n`)
    isRefused = await once(socket, 'data').then(
      () => false,
      () => true,
    )
    socket.on('error', () => {})
  }
  await assertControlApiResponds(dataDir, control)
  for (const socket of sockets) socket.destroy()
  await until('an announce succeeds', WAIT_MS, () => announces(port, 1))
  // The last announce and the control call may have left their connections open.
  await until('the descriptors are closed', WAIT_MS, () => descriptorCount() <= before + 2)
})

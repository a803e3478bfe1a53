// Tests `--udp-engine xdp` as it runs in a container: started as root with five capabilities, on another
// user's volume, with RLIMIT_MEMLOCK set to 0.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { chownSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, type TestContext, test } from 'node:test'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { SKEP } from '@skep/testing/harness/skep.ts'
import { createNetworkNamespaces, SERVER_INTERFACE } from '../../frontend/udp/xdp/namespaces.case.ts'
import { createTempDir, LOCAL_FLAGS_WITH_JSON_LOGS, type SkepProcess, spawnSkep } from './process.case.ts'

const CONTAINER_UID = 10001
const GRANTED_CAPABILITIES = '-all,+net_admin,+net_raw,+bpf,+ipc_lock,+setuid'
const CAP_IPC_LOCK_BIT = 1n << 14n

const { skipReason: reason, inServerNamespace: atServer, close } = await createNetworkNamespaces()
after(() => close?.())

const canUserRunSkep = (): boolean =>
  spawnSync('setpriv', [`--reuid=${CONTAINER_UID}`, '--clear-groups', process.execPath, SKEP, '--version'])
    .status === 0
const skipReason =
  atServer === undefined ? reason : !canUserRunSkep() && 'readable-checkout: other users may not read it'

const spawnAsInContainer = (
  t: TestContext,
  words: string[],
  capabilities = GRANTED_CAPABILITIES,
): SkepProcess =>
  spawnSkep(
    t,
    words,
    { env: { ...bareEnvironment(), XDP_USER: String(CONTAINER_UID) } },
    (program, args, options) => {
      const restrictions = [
        `--regid=${CONTAINER_UID}`,
        '--clear-groups',
        '--no-new-privs',
        `--bounding-set=${capabilities}`,
      ]
      return spawn('prlimit', ['--memlock=0', 'setpriv', ...restrictions, program, ...args], options)
    },
  )

/** Returns the /proc status of each live thread. */
const threadProcStatusesOf = (pid: number): string[] =>
  readdirSync(`/proc/${pid}/task`).flatMap((task) => {
    try {
      return readFileSync(`/proc/${pid}/task/${task}/status`, 'utf8')
    } catch {
      return []
    }
  })

for (const [label, name, warning] of [
  ['active', SERVER_INTERFACE, /bypass this machine's firewall/],
  ['unavailable', 'absent0', /is not active.*interface absent0 does not exist/],
] as const)
  test(`AF_XDP in a container (${label}): the process runs as the owner of the volume and keeps only CAP_IPC_LOCK`, {
    skip: skipReason,
  }, async (t) => {
    const dataDir = createTempDir(t)
    // The saved option overrides are read early in startup, together with the command-line options.
    writeFileSync(join(dataDir, 'changed.json'), '{}', { mode: 0o600 })
    for (const path of [dataDir, join(dataDir, 'changed.json')]) chownSync(path, CONTAINER_UID, CONTAINER_UID)
    const words = [
      'tracker',
      ...LOCAL_FLAGS_WITH_JSON_LOGS,
      '--udp-port=6969',
      `--data-dir=${dataDir}`,
      '--udp-engine=xdp',
    ]
    const running = await atServer!(async () => spawnAsInContainer(t, [...words, `--udp-interface=${name}`]))
    assert.match((await running.waitForLog(/udp-engine xdp|^serving/)).msg, warning, running.text())
    await running.waitForLog(/^serving/)
    for (const status of threadProcStatusesOf(running.child.pid!)) {
      assert.match(status, new RegExp(`^Uid:(\\s+${CONTAINER_UID}){4}$`, 'm'))
      const sets = [...status.matchAll(/^Cap(?:Inh|Prm|Eff|Amb):\s*(\w+)$/gm)]
      assert.deepEqual(
        sets.map(([, set]) => BigInt(`0x${set}`)),
        Array(4).fill(CAP_IPC_LOCK_BIT),
      )
    }
    for (const file of readdirSync(dataDir))
      assert.equal(statSync(join(dataDir, file)).uid, CONTAINER_UID, file)
    running.child.kill('SIGKILL')
    await running.ended
  })

test('a command fails instead of running as root if it cannot switch users', {
  skip: skipReason,
}, async (t) => {
  const running = spawnAsInContainer(t, ['--version'], '-all')
  assert.notEqual((await running.ended).code, 0)
  assert.match(running.text(), /cannot switch to user 10001.*CAP_SETUID/)
})

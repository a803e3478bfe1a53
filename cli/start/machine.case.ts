// Runs `skep` in its own network namespace, where it may use multicast, the DHT and port mapping.

import assert from 'node:assert/strict'
import { execFileSync, type SpawnOptions, spawn } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { createCertificateAuthority } from '@skep/runtime/tls/certificate-authority.ts'
import { bareEnvironment } from '@skep/testing/harness/environment.ts'
import { canCreateNamespaces } from '@skep/testing/harness/namespaces.ts'
import { watchProcess } from '@skep/testing/harness/processes.ts'
import { createTempDir, spawnSkep } from '@skep/tracker/test/process.case.ts'

export const TRACKER_URL = 'https://127.0.0.1:8443/announce'
/** An HTTPS tracker, and another program on the agent's default port. */
const OTHER_PROGRAMS = `
  const [cert, key] = ['cert', 'key'].map((name) => fs.readFileSync(name + '.pem'))
  https.createServer({ cert, key }, (_, response) => response.end('d8:completei77e8:intervali60e5:peers0:e'))
    .listen(8443, () => net.createServer().listen(6881, () => console.log('ready')))`
const SETUP = `set -e
  ip link set lo up; ip link add eth0 type veth peer name eth1; ip addr add 10.87.0.1/24 dev eth0
  ip link set eth0 up; ip link set eth1 up; ip route add default via 10.87.0.254
  echo nameserver 127.0.0.53 > resolv.conf; mount --bind resolv.conf /etc/resolv.conf
  exec "$0" -e "$1"`
export const SKIP = { skip: !canCreateNamespaces() && 'root: needed to create a network namespace' }

/** Creates a machine with one interface and a local DNS resolver. */
export async function createMachine(t: TestContext) {
  const cwd = createTempDir(t)
  const authority = createCertificateAuthority('hints', 2)
  const { cert, key } = authority.issue({ names: ['127.0.0.1'], days: 1 })
  for (const [name, text] of Object.entries({ cert, key, ca: authority.pair.cert }))
    writeFileSync(join(cwd, `${name}.pem`), text)
  const holder = spawn('unshare', ['--net', '--mount', 'sh', '-c', SETUP, process.execPath, OTHER_PROGRAMS], {
    cwd,
  })
  t.after(() => holder.kill('SIGKILL'))
  const { waitFor, text } = watchProcess(holder)
  await waitFor('ready', () => /^ready/m.exec(text())?.[0])
  const enter = [`--target=${holder.pid}`, '--net', '--mount', '--wd']
  const inside = (program: string, args: readonly string[], options: SpawnOptions) =>
    spawn('nsenter', [...enter, program, ...args], options)
  const skep = (command: string, variables = {}) =>
    spawnSkep(
      t,
      command.split(' '),
      { env: bareEnvironment({ SKEP_AGENT: 'on', XDG_STATE_HOME: cwd, ...variables }) },
      inside,
    )
  return {
    skep,
    async run(command: string, exitCode = 0): Promise<string> {
      const { ended, text } = skep(command)
      assert.equal((await ended).code, exitCode, `${command}: ${text()}`)
      return text()
    },
    /** Runs `skep start` during `work`, which gets the output up to the end of the banners. */
    async whileStarted<T>(
      flags: string,
      variables: object,
      work: (output: string) => Promise<T>,
    ): Promise<T> {
      const started = skep(`start --memory=16MiB --udp-workers=1${flags}`, variables)
      await started.waitForOutput(/Web UI .*\n/)
      const result = await work(started.text())
      started.child.kill('SIGTERM')
      assert.equal((await started.ended).code, 0, started.text())
      return result
    },
    get: (url: string): string =>
      String(
        execFileSync('nsenter', [
          ...enter,
          process.execPath,
          '-p',
          `fetch('${url}').then((r) => r.text()).then(console.log)`,
        ]),
      ),
  }
}

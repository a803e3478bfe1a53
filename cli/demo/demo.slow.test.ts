// Tests what `skep demo` exposes and what it leaves behind. pwa/e2e/demo.spec.ts tests its page.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { readdirSync } from 'node:fs'
import { test } from 'node:test'
import { type Demo, startDemo } from '@skep/testing/harness/demo.ts'
import { canCreateNamespaces } from '@skep/testing/harness/namespaces.ts'
import { runProgram } from '@skep/testing/harness/processes.ts'
import { runSkep } from '@skep/testing/harness/skep.ts'
import { COMMAND_POLL_INTERVAL_MS, until } from '@skep/testing/harness/wait.ts'

const TIMEOUT_MS = 60_000
const LAN_ADDRESS = '10.87.0.1'
const CREATE_LAN = `set -e; ip link set lo up; ip link add eth0 type veth peer name eth1
  ip addr add ${LAN_ADDRESS}/24 dev eth0; ip link set eth0 up; ip link set eth1 up; exec "$@"`

/** Returns the prefix of a command that runs in the demo's network namespace. */
function enter({ child }: Demo): string[] {
  return ['nsenter', `--target=${child.pid}`, '--net']
}

/** Returns the local addresses of the demo's listening TCP sockets and of its UDP sockets, without ports. */
function addressesOf(demo: Demo, commandPrefix: readonly string[] = []): string[] {
  const [file, ...args] = [...commandPrefix, 'ss', '-tulpnH']
  const lines = execFileSync(file!, args, { encoding: 'utf8' }).split('\n')
  const pids = demo.processes().map(({ pid }) => pid)
  const own = lines.filter((line) => pids.some((pid) => line.includes(`pid=${pid},`)))
  return [...new Set(own.map((line) => line.split(/\s+/)[4]!.replace(/:\d+$/, '')))].sort()
}

async function assertNothingIsLeft(demo: Demo): Promise<void> {
  await until('the end of all processes', TIMEOUT_MS, () => demo.processes().length === 0)
  assert.deepEqual(readdirSync(demo.home), [])
}

test('the demo', async (t) => {
  // The user's own options must not reach the demo's programs.
  await using demo = await startDemo({ env: { SKEP_PASSKEYS: 'required', SKEP_AGENT_DHT: 'on' } })
  const [base, code] = demo.link.split('#pair=')
  const post = (path: string, token: string) =>
    fetch(base + path, { method: 'POST', headers: { authorization: `Bearer ${token}` } })
  const pairing = await fetch(`${base}pair`, { method: 'POST', body: JSON.stringify({ code, name: 'test' }) })
  const { token } = (await pairing.json()) as { token: string }
  const agent = (name: string, ...args: string[]) =>
    runSkep(['agent', ...args, `--data-dir=${demo.dataDir}/${name}`])
  const waitUntilListed = (name: string, pattern: RegExp) =>
    until(
      `${pattern} at ${name}`,
      TIMEOUT_MS,
      async () => pattern.test(await agent(name, 'list', '--json')),
      COMMAND_POLL_INTERVAL_MS,
    )

  await t.test('moves its file to both other agents', async () => {
    for (const name of ['bob', 'carol']) await waitUntilListed(name, /"downloadedBytes": ?[1-9]/)
  })

  await t.test('publishes its file again after the user has removed it', async () => {
    const [infoHash] = /\b[0-9a-f]{40}\b/.exec(await agent('alice', 'list', '--json'))!
    await agent('alice', 'remove', infoHash)
    await waitUntilListed('alice', /demo\.bin/)
  })

  await t.test('listens only on loopback, also for multicast', async () => {
    await until('a sidecar', TIMEOUT_MS, () => addressesOf(demo).length > 1)
    assert.deepEqual(addressesOf(demo), ['127.0.0.1', '239.192.69.69%lo'])
  })

  await t.test("is not found by the user's other commands", () => {
    assert.deepEqual(readdirSync(demo.home), [demo.dataDir.split('/').at(-1)])
  })

  await t.test('offers its controls only to a paired device', async () => {
    for (const call of ['kill', 'partition', 'freeze', 'recover?replica=r0', 'pair'])
      for (const wrong of ['', 'x'.repeat(token.length)])
        assert.equal((await post(`demo/${call}`, wrong)).status, 401)
    assert.equal((await fetch(`${base}demo/state`)).status, 401)
    assert.equal((await post('../bob/demo/kill', token)).status, 401)
    assert.doesNotMatch(demo.text(), /killed|frozen|partitioned/)
  })

  await t.test('counts the entries that a replica has missed, also if it starts alone', async () => {
    await post('demo/kill?replica=r0', token)
    await demo.waitFor(/(joins paused)/)
    for (const name of ['r1', 'r2']) await post(`demo/kill?replica=${name}`, token)
    for (const name of ['r0', 'r1', 'r2']) await post(`demo/recover?replica=${name}`, token)
    assert.notEqual(await demo.waitFor(/r0 serves again .* missed: (\d+)/), '0')
  })

  await t.test('refuses an unknown replica, and a second fault of one replica', async () => {
    assert.match(await (await post('demo/kill?replica=r9', token)).text(), /use one of r0, r1, r2/)
    assert.equal((await post('demo/freeze?replica=r1', token)).status, 200)
    assert.match(await (await post('demo/kill?replica=r1', token)).text(), /end that one first/)
  })

  await t.test('stops sending its state to a revoked device', async () => {
    const state = await fetch(`${base}demo/state`, { headers: { authorization: `Bearer ${token}` } })
    const ended = assert.rejects(state.text())
    await agent('alice', 'devices', 'revoke', 'test')
    await ended
    assert.equal((await post('demo/kill', token)).status, 401)
  })

  await t.test('leaves no process or file after SIGKILL, although a replica is frozen', async () => {
    demo.child.kill('SIGKILL')
    await assertNothingIsLeft(demo)
  })
})

const NEEDS_ROOT = { skip: !canCreateNamespaces() && 'root: needed to create a network namespace' }

test('with --lan and without multicast, the demo', NEEDS_ROOT, async (t) => {
  await using demo = await startDemo({
    flags: ['--lan'],
    env: { SKEP_NO_NATIVE: '1' },
    commandPrefix: ['unshare', '--net', 'sh', '-c', CREATE_LAN, 'sh'],
  })
  const [base, code] = (await demo.waitFor(/Phone +(\S+)/)).split('#pair=')
  const curl = async (url: string, ...args: string[]) =>
    (await runProgram([...enter(demo), 'curl', '-sk', '--noproxy', '*', '-w', ' %{http_code}', url, ...args]))
      .out

  await t.test('says that multicast does not work', async () => {
    await demo.waitFor(/(multicast does not work)/)
  })

  await t.test('opens only its page to the network, with TLS and a QR code', async () => {
    assert.match(demo.text(), /[▀▄█]{20}/)
    assert.deepEqual(addressesOf(demo, enter(demo)), [LAN_ADDRESS, '127.0.0.1'])
    assert.match(await curl(base!), /<!doctype html>.* 200$/is)
    assert.equal(await curl(base!.replace('https:', 'http:')), ' 000')
  })

  await t.test("keeps the agent's checks of codes, tokens and origins", async () => {
    const pairing = ['--data', JSON.stringify({ code, name: 'phone' })]
    assert.match(await curl(`${base}demo/kill`, '-XPOST'), / 401$/)
    assert.match(await curl(`${base}pair`, ...pairing, '-H', 'origin: https://other.example'), / 403$/)
    assert.match(await curl(`${base}pair`, ...pairing, '-H', 'host: other.example'), / 403$/)
    assert.match(await curl(`${base}pair`, ...pairing), /"token"/)
    assert.match(await curl(`${base}pair`, ...pairing), /"refused":"used"/)
  })

  await t.test('measures a kill from outside too', async () => {
    process.kill(demo.processes().find(({ title }) => title === 'skep r1')!.pid, 'SIGKILL')
    await demo.waitFor(/r1 .* was killed\n(?:.*\n)*?.*joins paused .* has (\d+) of the \1 acknowledged peers/)
  })

  await t.test('leaves no process or file after Ctrl-C', async () => {
    demo.child.kill('SIGINT')
    assert.equal((await demo.ended).code, 0)
    await assertNothingIsLeft(demo)
  })
})

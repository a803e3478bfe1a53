// `--udp-engine xdp` as a service runs it: a user who is not root, three capabilities, and none of them left
// in any thread by the time that it answers.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { chownSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { hash20, TestClient } from '../udp/client.case.ts'
import { CABLE, ENDS, openNamespaces } from '../udp/xdp/namespaces.case.ts'
import { folder, LOCAL, SKEP, skep } from './process.case.ts'

const NOBODY = 65534
const PORT = 6969
const RIGHTS = ['net_admin', 'net_raw', 'bpf']
/** Bits of the same, and of CAP_PERFMON. */
const BITS = (1n << 12n) | (1n << 13n) | (1n << 38n) | (1n << 39n)

const { reason, atServer, server, close } = await openNamespaces()
after(() => close?.())

const attached = (): boolean =>
  spawnSync('ip', ['-n', server!, 'link', 'show', CABLE], { encoding: 'utf8' }).stdout.includes('xdp')

/** UDP datagrams that the kernel has handed to sockets at the server. */
const throughKernel = (): Promise<string> =>
  atServer!(async () => /^Udp: (\d+)/m.exec(readFileSync('/proc/thread-self/net/snmp', 'utf8'))![1]!)

/** Others may not read this clone, where it is in somebody's home. */
const mayRun = (uid: number): boolean =>
  uid === 0 ||
  spawnSync('setpriv', [`--reuid=${uid}`, '--clear-groups', process.execPath, SKEP, '--version']).status === 0

for (const [who, uid] of [
  ['nobody with three capabilities', NOBODY],
  ['root', 0],
] as const)
  test(`AF_XDP for ${who}: no thread keeps a right, and kill -9 frees the interface`, {
    skip: atServer === undefined ? reason : !mayRun(uid) && 'other users may not read this folder',
  }, async (t) => {
    const dataDir = folder(t)
    chownSync(dataDir, uid, uid)
    const networks = join(dataDir, 'networks')
    writeFileSync(networks, `${ENDS.othersNetwork}\n`)
    const caps = `-all,${RIGHTS.map((right) => `+${right}`).join()}`
    const words = [
      ...['tracker', ...LOCAL.slice(1), '--host=0.0.0.0', `--udp-port=${PORT}`, '--allow-private=on'],
      ...[`--data-dir=${join(dataDir, 'data')}`, '--udp-engine=xdp', `--udp-interface=${CABLE}`],
      `--deny-networks=${networks}`,
    ]
    const running = await atServer!(async () =>
      uid === 0
        ? skep(t, words)
        : skep(t, words, {}, (program, args, options) =>
            spawn(
              'setpriv',
              [
                ...[`--reuid=${uid}`, `--regid=${uid}`, '--clear-groups'],
                ...[`--inh-caps=${caps}`, `--ambient-caps=${caps}`, program, ...args],
              ],
              options,
            ),
          ),
    )
    const { msg } = await running.line(/udp-engine xdp|^answering/)
    assert.match(msg, /do not pass this machine's firewall/, running.text())
    await running.line(/^answering/)
    assert.ok(attached())
    const { pid } = running.child
    for (const task of readdirSync(`/proc/${pid}/task`)) {
      let status: string
      try {
        status = readFileSync(`/proc/${pid}/task/${task}/status`, 'utf8')
      } catch {
        continue // It has ended since.
      }
      const sets = [...status.matchAll(/^Cap(Inh|Prm|Eff|Amb):\s*(\w+)$/gm)]
      assert.equal(sets.length, 4)
      for (const [line, , set] of sets) assert.equal(BigInt(`0x${set}`) & BITS, 0n, `thread ${task}: ${line}`)
    }

    const client = await TestClient.open(ENDS.server, PORT)
    t.after(() => client.close())
    const before = Number(await throughKernel())
    await client.connect()
    assert.equal(Number(await throughKernel()), before + 1, 'the firewall decides who may connect')
    assert.equal((await client.announce({ infoHash: hash20(1) })).kind, 'announce')
    assert.equal(Number(await throughKernel()), before + 1, 'the kernel has not seen the announce')

    // The list reaches the program without any right: from then on the kernel sees one of two connects.
    const denied = await TestClient.open(ENDS.server, PORT, ENDS.other)
    t.after(() => denied.close())
    for (let seen = 2; seen > 1; ) {
      const earlier = Number(await throughKernel())
      denied.sendRaw(new Uint8Array(16))
      await client.connect()
      seen = Number(await throughKernel()) - earlier
    }
    running.child.kill('SIGKILL')
    await running.ended
    assert.equal(attached(), false)
  })

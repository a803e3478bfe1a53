// Tests `--udp-engine xdp` as it runs under a service manager: as a non-root user with three capabilities,
// all of which every thread has dropped before it serves.

import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { chownSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { SKEP } from '@skep/testing/harness/skep.ts'
import { hashFromNumber, UdpClient } from '@skep/testing/harness/udp-client.ts'
import {
  createNetworkNamespaces,
  SERVER_INTERFACE,
  TEST_ADDRESSES,
} from '../../frontend/udp/xdp/namespaces.case.ts'
import { createTempDir, LOCAL_FLAGS_WITH_JSON_LOGS, spawnSkep } from '../launcher/process.case.ts'

const UNPRIVILEGED_UID = 65534
const UDP_PORT = 6969
const GRANTED_CAPABILITIES = ['net_admin', 'net_raw', 'bpf']
/** Bit mask of CAP_NET_ADMIN, CAP_NET_RAW, CAP_PERFMON and CAP_BPF. */
const XDP_CAPABILITY_MASK = (1n << 12n) | (1n << 13n) | (1n << 38n) | (1n << 39n)

const { skipReason: reason, inServerNamespace: atServer, server, close } = await createNetworkNamespaces()
after(() => close?.())

const isXdpAttached = (): boolean =>
  spawnSync('ip', ['-n', server!, 'link', 'show', SERVER_INTERFACE], { encoding: 'utf8' }).stdout.includes(
    'xdp',
  )

/** Returns the number of UDP datagrams that the kernel delivered to sockets in the server's namespace. */
const readKernelUdpReceivedCount = (): Promise<string> =>
  atServer!(async () => /^Udp: (\d+)/m.exec(readFileSync('/proc/thread-self/net/snmp', 'utf8'))![1]!)

/** True if the user can run Skep. A checkout in a home directory may be unreadable for others. */
const canUserRunSkep = (uid: number): boolean =>
  uid === 0 ||
  spawnSync('setpriv', [`--reuid=${uid}`, '--clear-groups', process.execPath, SKEP, '--version']).status === 0

for (const [description, uid] of [
  ['a non-root user with three capabilities', UNPRIVILEGED_UID],
  ['root', 0],
] as const)
  test(`AF_XDP as ${description}: no thread keeps the capabilities, and kill -9 detaches the program`, {
    skip:
      atServer === undefined
        ? reason
        : !canUserRunSkep(uid) && 'readable-checkout: other users may not read it',
  }, async (t) => {
    const dataDir = createTempDir(t)
    chownSync(dataDir, uid, uid)
    const networks = join(dataDir, 'networks')
    writeFileSync(networks, `${TEST_ADDRESSES.secondClientNetwork}\n`)
    chownSync(networks, uid, uid)
    const caps = `-all,${GRANTED_CAPABILITIES.map((capability) => `+${capability}`).join()}`
    const words = [
      ...[
        'tracker',
        ...LOCAL_FLAGS_WITH_JSON_LOGS.slice(1),
        '--host=0.0.0.0',
        `--udp-port=${UDP_PORT}`,
        '--allow-private-ips=on',
      ],
      ...[`--data-dir=${join(dataDir, 'data')}`, '--udp-engine=xdp', `--udp-interface=${SERVER_INTERFACE}`],
      `--deny-networks=${networks}`,
    ]
    const running = await atServer!(async () =>
      uid === 0
        ? spawnSkep(t, words)
        : spawnSkep(t, words, {}, (program, args, options) =>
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
    const { msg } = await running.waitForLog(/udp-engine xdp|^serving/)
    assert.match(msg, /bypass this machine's firewall/, running.text())
    await running.waitForLog(/^serving/)
    assert.ok(isXdpAttached())
    const { pid } = running.child
    for (const task of readdirSync(`/proc/${pid}/task`)) {
      let status: string
      try {
        status = readFileSync(`/proc/${pid}/task/${task}/status`, 'utf8')
      } catch {
        continue // The thread has exited.
      }
      const sets = [...status.matchAll(/^Cap(Inh|Prm|Eff|Amb):\s*(\w+)$/gm)]
      assert.equal(sets.length, 4)
      for (const [line, , set] of sets)
        assert.equal(BigInt(`0x${set}`) & XDP_CAPABILITY_MASK, 0n, `thread ${task}: ${line}`)
    }

    const client = await UdpClient.open(TEST_ADDRESSES.server, UDP_PORT)
    t.after(() => client.close())
    const before = Number(await readKernelUdpReceivedCount())
    await client.connect()
    assert.equal(
      Number(await readKernelUdpReceivedCount()),
      before + 1,
      'a connect request passes through the kernel and its firewall',
    )
    assert.equal((await client.announce({ infoHash: hashFromNumber(1) })).kind, 'announce')
    assert.equal(Number(await readKernelUdpReceivedCount()), before + 1, 'an announce bypasses the kernel')

    // The tracker passes the denied networks to the XDP program without needing capabilities. Once it has,
    // the kernel sees the allowed client's connect request but not the denied client's datagram.
    const denied = await UdpClient.open(TEST_ADDRESSES.server, UDP_PORT, TEST_ADDRESSES.secondClient)
    t.after(() => denied.close())
    for (let seen = 2; seen > 1; ) {
      const earlier = Number(await readKernelUdpReceivedCount())
      denied.sendRaw(new Uint8Array(16))
      await client.connect()
      seen = Number(await readKernelUdpReceivedCount()) - earlier
    }
    running.child.kill('SIGKILL')
    await running.ended
    assert.equal(isXdpAttached(), false)
  })

// Tests real replicas with `--replica-tls=required`: bootstrap, joining by snapshot, recovery from quorum
// loss, and rejection of a certificate from another CA.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { freePortSeries } from '@skep/testing/harness/ports.ts'
import { clusterCa, replicaPem, untrustedCa } from '../../replica/transport/auth/certificates.case.ts'
import {
  announcePath,
  createTempDir,
  ctl,
  httpGet,
  LOCAL_FLAGS_WITH_JSON_LOGS,
  type SkepProcess,
  spawnSkep,
} from './process.case.ts'

type CtlStatusJson = {
  readonly raft?: {
    readonly members: readonly {
      readonly name: string
      readonly self?: boolean
      readonly connectionDetail: string
    }[]
    readonly rejectedConnections: readonly {
      readonly reason: string
      readonly outgoing: boolean
      readonly name: string
    }[]
  }
  readonly warnings: readonly string[]
  readonly bootstrapPendingReason: string
}

function setUpReplicas(t: TestContext) {
  const dir = createTempDir(t)
  const key = join(dir, 'network.key')
  writeFileSync(key, 'k'.repeat(40), { mode: 0o600 })
  const tls = (name: string, pem = replicaPem(name)): string[] =>
    (['cert', 'key', 'ca'] as const).map((part) => {
      const path = join(dir, `${name}.${part}`)
      writeFileSync(path, pem[part], { mode: 0o600 })
      return `--replica-tls-${part}=${path}`
    })
  const start = (name: string, port: number, more: readonly string[], by = tls(name)): SkepProcess =>
    spawnSkep(t, [
      ...[
        'tracker',
        ...LOCAL_FLAGS_WITH_JSON_LOGS,
        `--name=${name}`,
        `--data-dir=${join(dir, name)}`,
        '--keepalive=300ms',
      ],
      ...['--replica-host=127.0.0.1', `--replica-port=${port}`, `--network-key-file=${key}`],
      ...[...by, '--replica-tls=required', `--replica-tls-port=${port + 1}`, ...more],
    ])
  const controlArgs = (control: unknown): string[] => [
    `--control-port=${control}`,
    `--network-key-file=${key}`,
  ]
  /** Polls the status until `is` returns true. Each request takes time, so no delay is needed. */
  const until = async (control: unknown, is: (status: CtlStatusJson) => boolean): Promise<CtlStatusJson> => {
    for (;;) {
      const now = JSON.parse((await ctl('status', '--json', ...controlArgs(control))).text) as CtlStatusJson
      if (is(now)) return now
    }
  }
  return { dir, start, tls, controlArgs, until }
}

test('with replica TLS required, a cluster bootstraps, adds a member by snapshot, rejects a foreign CA and recovers from quorum loss', {
  timeout: 400_000,
}, async (t) => {
  const { dir, start, tls, controlArgs, until } = setUpReplicas(t)
  const port = await freePortSeries()
  const named = `--initial-members=r0=127.0.0.1:${port},r1=127.0.0.1:${port + 10}`
  const first = start('r0', port, [named])
  await first.waitForLog(/^waiting: /)
  const second = start('r1', port + 10, [named])
  const [a, b] = await Promise.all([first.waitForLog(/^serving$/), second.waitForLog(/^serving$/)])

  // Announces at either replica must reach both, and also a new member through a snapshot.
  for (const [i, { http }] of [a, b].entries())
    assert.match((await httpGet(http, announcePath(7001 + i))).text, /8:interval/)
  for (const { control } of [a, b])
    assert.equal((await ctl('snapshot', 'take', ...controlArgs(control))).code, 0)
  const third = start('r2', port + 20, [`--join=127.0.0.1:${port}`])
  const c = await third.waitForLog(/^serving$/)
  assert.match((await httpGet(c.http, announcePath(7003))).text, /8:completei3e/)
  const { raft } = await until(
    a.control,
    (s) => s.raft!.members.filter((m) => m.connectionDetail === 'connected by certificate').length === 2,
  )
  assert.deepEqual(raft!.rejectedConnections, [])

  // This certificate comes from a different CA.
  const by = tls('r3', replicaPem('r3', untrustedCa))
  const outsider = start('r3', port + 5, [`--join=127.0.0.1:${port}`], by)
  const waits = await outsider.waitForLog(/^waiting: /)
  const its = await until(waits.control, (s) => /is not in --replica-tls-ca/.test(s.bootstrapPendingReason))
  assert.match(its.bootstrapPendingReason, /the certificate for r0 is signed by a CA that is not in/)
  const rejected = await until(a.control, (s) => s.raft!.rejectedConnections.length > 0)
  assert.match(
    rejected.raft!.rejectedConnections[0]!.reason,
    /the certificate for r3 is signed by a CA that is not in --replica-tls-ca/,
  )
  assert.ok(
    rejected.warnings.some((w) => /rejected a connection from 127\.0\.0\.1: the certificate for r3/.test(w)),
  )
  outsider.child.kill('SIGKILL')

  // Lose two of the three replicas permanently.
  for (const { child } of [second, third]) child.kill('SIGKILL')
  first.child.kill('SIGTERM')
  await first.ended
  assert.equal((await ctl('recover', '--force', `--data-dir=${join(dir, 'r0')}`)).code, 0)
  const alone = await start('r0', port, [named]).waitForLog(/^serving$/)
  assert.match((await httpGet(alone.http, announcePath(7004))).text, /8:completei4e/)
})

test('a replica does not start with a certificate that the others would reject', async (t) => {
  const { start, tls } = setUpReplicas(t)
  const members = '--initial-members=r0=127.0.0.1:1'
  for (const [pem, expected] of [
    [replicaPem('r7'), /it was issued for r7, but this replica is r0/],
    [replicaPem('r0', untrustedCa, [clusterCa]), /not issued by a CA in --replica-tls-ca/],
  ] as const) {
    const refused = start('r0', 1, [members], tls('r0', pem))
    assert.equal((await refused.ended).code, 64)
    assert.match(refused.text(), expected)
  }
})

// Three real replicas switch from the network key to TLS certificates and back by rolling restarts, and
// change to another CA without a restart. Every announce must get a response, and nothing may be lost.

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { createCertificateAuthority } from '@skep/cli/tls/certificate-authority.ts'
import { ReplicaCertificates } from '@skep/testing/harness/cluster/certificates.ts'
import { ClusterClient } from '@skep/testing/harness/cluster/client.ts'
import { History } from '@skep/testing/harness/cluster/history.ts'
import {
  areAllServing,
  assertNoneExited,
  leaseDurationMs,
  type Replica,
  Replicas,
} from '@skep/testing/harness/cluster/replicas.ts'
import { Users } from '@skep/testing/harness/cluster/users.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { Random } from '@skep/testing/sim/random.ts'

const KEEPALIVE_MS = 500
const TIMEOUT_MS = 120_000
const DRAIN_MS = 300
const REPLICA_NAMES = ['r0', 'r1', 'r2']
const HOSTS = REPLICA_NAMES.map((name, i) => ({
  name,
  address4: `127.0.89.${i + 1}`,
  address6: '::1',
  enter: [],
}))
const BY_CERTIFICATE = 'connected by certificate'

test('switches replicas to certificates, to another CA and back to the network key without a failed request', async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-certificates-'))
  const history = new History(100, leaseDurationMs(KEEPALIVE_MS))
  const client = new ClusterClient(history, 14)
  const replicas = new Replicas(folder, HOSTS, true, ['--keepalive', `${KEEPALIVE_MS}ms`])
  const draining = new Set<Replica>()
  const ready = () =>
    replicas
      .targets()
      .filter(({ name, faultInjected }) => !faultInjected && !draining.has(replicas.getByName(name)))
  const users = new Users(client, ready, new Random(14), 100)
  t.after(async () => {
    users.stop()
    client.close()
    await replicas.killAll()
    rmSync(folder, { recursive: true, force: true })
  })

  const waitUntilServing = () =>
    until('all replicas serve one leader', TIMEOUT_MS, async () => {
      assertNoneExited(replicas)
      return await areAllServing(replicas)
    })
  /** Returns how each replica reports being connected to each other replica. */
  const connectionDetails = async (): Promise<string[]> => {
    const all = await Promise.all(replicas.all.map((each) => replicas.status(each)))
    return all.flatMap((status) =>
      (status?.raft?.members ?? []).filter((m) => m.self !== true).map(connectionDetailOf),
    )
  }
  const waitForConnections = (expected: string) =>
    until(`all are ${expected}`, TIMEOUT_MS, async () =>
      (await connectionDetails()).every((each) => each === expected),
    )

  /** Drains, stops and restarts each replica in turn with these flags. The leader goes last. */
  const roll = async (what: string, options: readonly string[], expected: string): Promise<void> => {
    const startMs = performance.now()
    users.startMeasurement()
    replicas.flagsOf = (_, defaults) => [...defaults, ...options]
    const leader = await until('a leader', TIMEOUT_MS, () => replicas.leader())
    for (const replica of [...replicas.all.filter((each) => each !== leader), leader]) {
      draining.add(replica)
      await replicas.callControlApi(replica, 'Drain', { forMs: DRAIN_MS })
      await client.waitForOutstanding([replica.name])
      await replicas.stopCleanly(replica)
      replicas.restart(replica)
      await waitUntilServing()
      draining.delete(replica)
    }
    await waitForConnections(expected)
    await assertNoFailures(what, startMs)
  }
  const assertNoFailures = async (what: string, startMs: number): Promise<void> => {
    const { longestGapMs, responses } = users.report()
    await users.check()
    const { unanswered, faults } = users.report()
    const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
    t.diagnostic(
      `${what}: ${seconds} s, ${responses} responses, ${unanswered} requests without one, longest response gap ${longestGapMs.toFixed(0)} ms`,
    )
    assert.deepEqual([unanswered, faults], [0, []])
  }

  const [ours, others] = [createCertificateAuthority('first', 30), createCertificateAuthority('second', 30)]
  const certificates = new ReplicaCertificates(folder, REPLICA_NAMES, ours)

  replicas.bootstrap(3)
  await client.open(['127.0.89.200', '127.0.89.201'])
  await waitUntilServing()
  users.start()
  await client.acknowledged(200, TIMEOUT_MS)
  await roll('certificates beside the key', certificates.options, BY_CERTIFICATE)
  await roll('certificates alone', [...certificates.options, '--replica-tls=required'], BY_CERTIFICATE)

  const startMs = performance.now()
  users.startMeasurement()
  const starts = replicas.all.map(({ program }) => program)
  certificates.trust(ours, others)
  await waitForReloads(folder, 1)
  certificates.issue(others)
  await waitForReloads(folder, 2)
  certificates.trust(others)
  await waitForReloads(folder, 3)
  await waitForConnections(BY_CERTIFICATE)
  assert.deepEqual(
    replicas.all.map(({ program }) => program),
    starts,
  )
  await assertNoFailures('another authority', startMs)

  await roll('the key beside certificates', certificates.options, BY_CERTIFICATE)
  await roll('the key alone', [], 'connected')
})

/** Waits until every replica has logged this many certificate reloads. */
const waitForReloads = (folder: string, changes: number): Promise<unknown> =>
  until(`change ${changes} is applied`, TIMEOUT_MS, () => {
    const read = REPLICA_NAMES.map((name) => readFileSync(join(folder, `${name}.log`), 'utf8'))
    return read.every((log) => log.split('replica TLS certificate reloaded').length > changes)
  })

const connectionDetailOf = (member: { readonly connectionDetail?: string }): string =>
  member.connectionDetail ?? ''

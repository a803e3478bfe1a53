// Tests that the leader notifies subscribed browsers once when a swarm loses its last seeder.

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { getCACertificates, setDefaultCACertificates } from 'node:tls'
import { createCertificateAuthority } from '@skep/cli/tls/certificate-authority.ts'
import { startPushService } from '@skep/testing/push-service.ts'
import { pushRefusal } from '@skep/wire/agent/push.ts'
import { DYING_MS, Dying } from './dying.ts'
import { Notices, type NoticesOptions } from './notices.ts'

const HASH = 'ab'.repeat(20)
const NETWORK_KEY = 'k'.repeat(40)
const contact = 'mailto:cluster@example.org'

test('a swarm is reported once per loss, after five minutes without a seeder', () => {
  const dying = new Dying()
  const look = (seeders: number, minute: number): number =>
    dying.look(new Map([[HASH, seeders]]), minute * 60_000).length
  // No seeder has been seen yet, so nothing is reported.
  assert.deepEqual([look(0, 0), look(0, 9)], [0, 0])
  assert.deepEqual([look(2, 10), look(0, 11), look(0, 15)], [0, 0, 0])
  assert.deepEqual([look(0, 16), look(0, 30)], [1, 0])
  // A seeder that returns briefly resets the timer.
  assert.deepEqual([look(1, 31), look(0, 32), look(1, 36), look(0, 37), look(0, 41)], [0, 0, 0, 0, 0])
  assert.equal(look(0, 42), 1)
})

function folder(t: TestContext): string {
  const path = mkdtempSync(join(tmpdir(), 'skep-notices-'))
  t.after(() => rmSync(path, { recursive: true }))
  return path
}

test('only the leader sends the notification, and subscriptions survive a restart', async (t) => {
  const authority = createCertificateAuthority('push test', 2)
  const before = getCACertificates('default')
  setDefaultCACertificates([...before, authority.pair.cert])
  t.after(() => setDefaultCACertificates(before))
  const service = await startPushService(authority.issue({ names: ['localhost'], days: 1 }))
  t.after(service.stop)
  const subscription = service.place('localhost')
  let seeders = 1
  const replica = (dataDir: string, more: Partial<NoticesOptions>): Notices =>
    new Notices({
      ...{ dataDir, networkKey: () => NETWORK_KEY, seeders: () => seeders, leads: () => true },
      ...{ note: (reason: string) => assert.fail(reason), contact, ...more },
      refusal: pushRefusal([new URL(subscription.endpoint).origin]),
    })
  const folders = [folder(t), folder(t)] as const
  const [follower, first] = [replica(folders[0], { leads: () => false }), replica(folders[1], {})]
  assert.deepEqual(follower.keys, first.keys)
  for (const each of [follower, first]) each.tell(subscription, [{ infoHash: HASH, name: 'Village choir' }])
  assert.equal(statSync(join(folders[1], 'push.json')).mode & 0o777, 0o600)
  const leader = replica(folders[1], {})
  for (const [count, ms] of [
    [1, 0],
    [0, 1000],
    [0, 1000 + DYING_MS],
    [0, 2000 + DYING_MS],
  ] as const) {
    seeders = count
    await Promise.all([follower.look(ms), leader.look(ms)])
  }
  assert.deepEqual(
    service.heard.map(({ text }) => JSON.parse(text)),
    [{ kind: 'dying', infoHash: HASH, name: 'Village choir', minutes: 5 }],
  )
  leader.tell(subscription, [])
  seeders = 1
  await leader.look(0)
  assert.equal(service.heard.length, 1)
})

test('a push service on a private network is not contacted', async (t) => {
  const reasons: string[] = []
  let seeders = 1
  const notices = new Notices({
    ...{ dataDir: folder(t), networkKey: () => NETWORK_KEY, seeders: () => seeders, leads: () => true },
    ...{ note: (reason) => void reasons.push(reason), contact, refusal: pushRefusal([]) },
  })
  const keys = { p256dh: notices.keys.publicKey, auth: 'a'.repeat(22) }
  notices.tell({ endpoint: 'https://169.254.169.254/x', keys }, [{ infoHash: HASH, name: 'x' }])
  assert.throws(() => notices.tell({ endpoint: 'http://push.example/x', keys }, []), /https/)
  await notices.look(0)
  seeders = 0
  await notices.look(1)
  await notices.look(1 + DYING_MS)
  assert.deepEqual(reasons, [
    '169.254.169.254 is no address of the Internet; --push-services allows a push service of your own',
  ])
})

// Tests local service discovery (BEP 14) over real IPv4 and IPv6 multicast, and its announce schedule.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import { freePort } from '@skep/testing/harness/ports.ts'
import type { Peer } from '@skep/wire/bittorrent/compact.ts'
import { encodeLocalAnnounce, LSD_GROUP_4 } from '@skep/wire/bittorrent/lsd.ts'
import { type LocalServiceDiscovery, openLocalDiscovery } from './local.ts'
import { listNetworkInterfaces, type NetworkInterface } from './multicast-sockets.ts'
import { LsdSchedule } from './schedule.ts'

const INFO_HASH = new Uint8Array(20).fill(0xab)
const OTHER_INFO_HASH = new Uint8Array(20).fill(0xcd)
const LOOPBACK_INTERFACE: NetworkInterface = { name: 'lo', family: 4, address: '127.0.0.1' }
/** The interface for the IPv6 test. It must not be loopback, where Linux has no IPv6 multicast route. */
const NON_LOOPBACK_IPV6_INTERFACE = listNetworkInterfaces().find(
  ({ name, family }) => family === 6 && name !== 'lo',
)

function openTestDiscovery(
  t: TestContext,
  multicastPort: number,
  port: number,
  link = LOOPBACK_INTERFACE,
): LocalServiceDiscovery {
  const local = openLocalDiscovery({ getListenPort: () => port, multicastPort, listInterfaces: () => [link] })
  t.after(() => local.stop())
  return local
}

for (const [family, link] of [
  [4, LOOPBACK_INTERFACE],
  [6, NON_LOOPBACK_IPV6_INTERFACE],
] as const)
  test(`two agents discover each other over IPv${family} and ignore their own announces`, {
    skip: !link && 'ipv6-interface: only loopback has an IPv6 address',
  }, async (t) => {
    const groupPort = await freePort()
    const [first, second] = [
      openTestDiscovery(t, groupPort, 7001, link),
      openTestDiscovery(t, groupPort, 7002, link),
    ]
    const received: Peer[] = []
    const found = Promise.withResolvers<void>()
    first.subscribe([OTHER_INFO_HASH, INFO_HASH], (peers) => {
      received.push(...peers)
      found.resolve()
    })
    second.subscribe([INFO_HASH], () => {})
    await found.promise
    assert.deepEqual(
      received.map(({ port }) => port),
      [7002],
    )
  })

test('LSD ignores both malformed messages and announces that are for other torrents', async (t) => {
  const groupPort = await freePort()
  const local = openTestDiscovery(t, groupPort, 7001)
  const found = Promise.withResolvers<readonly Peer[]>()
  local.subscribe([INFO_HASH], found.resolve)
  const sender = createSocket('udp4').bind(0, '127.0.0.1')
  t.after(() => sender.close())
  await once(sender, 'listening')
  sender.setMulticastInterface('127.0.0.1')
  const encodeAnnounce = (infoHash: Uint8Array, port: number): Uint8Array =>
    encodeLocalAnnounce('x', { port, infoHashes: [infoHash], cookie: '' })
  const timer = setInterval(() => {
    for (const bytes of [
      Buffer.from('BT-SEARCH'),
      encodeAnnounce(OTHER_INFO_HASH, 1),
      encodeAnnounce(INFO_HASH, 7003),
    ])
      sender.send(bytes, groupPort, LSD_GROUP_4)
  }, 20)
  t.after(() => clearInterval(timer))
  assert.deepEqual(await found.promise, [{ address: '127.0.0.1', port: 7003 }])
  assert.ok(local.ignoredMessageCount() > 0)
})

const MINUTE_MS = 60_000

test('with few torrents, each is announced in its own message: at once, twice more, then every five minutes', () => {
  const schedule = new LsdSchedule()
  for (const torrent of ['a', 'b', 'c']) schedule.add(torrent)
  const at = (nowMs: number): string[] => {
    const announced: string[] = []
    for (
      let next = schedule.takeInfoHashesToAnnounce(nowMs);
      next.length > 0;
      next = schedule.takeInfoHashesToAnnounce(nowMs)
    )
      announced.push(next.join('+'))
    return announced
  }
  assert.deepEqual(at(0), ['a', 'b', 'c'])
  assert.deepEqual(at(1000), [])
  assert.deepEqual(at(5000), ['a', 'b', 'c'], 'announces are repeated after 5 s in case a datagram was lost')
  schedule.remove('c')
  assert.deepEqual(at(10_000), ['a', 'b'])
  schedule.add('c')
  for (const nowMs of [11_000, 15_000, 20_000]) assert.deepEqual(at(nowMs), ['c'])
  schedule.add('d')
  for (const nowMs of [60_000, 65_000, 70_000]) assert.deepEqual(at(nowMs), ['d'])
  schedule.remove('b')
  assert.deepEqual(at(5 * MINUTE_MS - 1), [])
  assert.deepEqual(at(5 * MINUTE_MS), ['a'])
  schedule.markAllUnannounced()
  assert.deepEqual(at(5 * MINUTE_MS + 1), ['c', 'd', 'a'])
})

test('announces all of 1,000 torrents within an hour, in batches of about one message per minute', () => {
  const schedule = new LsdSchedule()
  for (let i = 0; i < 1000; i++) schedule.add(`torrent ${i}`)
  const announced = new Set<string>()
  let messages = 0
  for (let nowMs = 0; nowMs < 60 * MINUTE_MS; nowMs += 5000)
    for (
      let next = schedule.takeInfoHashesToAnnounce(nowMs);
      next.length > 0;
      next = schedule.takeInfoHashesToAnnounce(nowMs)
    ) {
      messages++
      for (const torrent of next) announced.add(torrent)
    }
  assert.equal(announced.size, 1000)
  assert.ok(messages <= 65, `${messages} messages an hour`)
})

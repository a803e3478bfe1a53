// Where a published torrent is announced, by its publisher and by those who get it in any form.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import type { AgentRequest, Fields } from '@skep/wire/agent/control.ts'
import { extraTrackersOf, tiersToHandOut } from '../session/announce-targets.ts'
import { readTorrent, requireMagnet } from '../session/sources.ts'
import type { AgentConfig } from '../startup/options.ts'
import { editState } from '../storage/sim/state.ts'
import {
  isSeeding,
  makeTempDir,
  startTestAgent,
  startTestSession,
  waitForTorrent,
} from './fixtures/running-agent.ts'

const EVERYWHERE = ['trackers', 'dht', 'pex']
const WITH_DHT = { dht: 'on', dhtBootstrap: ['127.0.0.1:1'], qbittorrentApi: true } as const

async function startAgent(t: TestContext, config: Partial<AgentConfig> = {}, dir?: string) {
  const baseDir = dir ?? (await makeTempDir(t))
  const agent = await startTestAgent(baseDir, { ...WITH_DHT, ...config })
  const { client, control, token } = agent
  return {
    ...agent,
    baseDir,
    publish(name: string, fields: Partial<AgentRequest<'publish'>> = {}) {
      const path = join(baseDir, 'files', name)
      writeFileSync(path, randomBytes(100))
      return client.request({ ...fields, command: 'publish', path })
    },
    /** Waits until the torrent has started its discovery, which must agree with what `show` reports. */
    async targetsOf(torrent: string) {
      const { announcedTo, dht } = await until('discovery runs', 30_000, async () => {
        const details = await client.request({ command: 'show', torrent, parts: ['trackers'] })
        return details.trackers!.length > 0 || details.dht ? details : undefined
      })
      assert.equal(dht !== null, announcedTo!.includes('dht'))
      return announcedTo
    },
    qbittorrent: (path: string) =>
      fetch(`http://${control}/api/v2/${path}`, { headers: { authorization: `Bearer ${token}` } }),
  }
}

/** A tracker that refuses every announce. */
async function startTracker(t: TestContext) {
  const requests: string[] = []
  const server = createServer(({ url }, response) => {
    if (url!.startsWith('/announce')) requests.push(url!)
    response.end('d14:failure reason2:noe')
  })
  t.after(() => server.close().closeAllConnections())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/announce`, requests }
}

function fileSource(bytes: Uint8Array | ArrayBuffer): Fields<'add'>['source'] {
  return { kind: 'torrent', torrent: new Uint8Array(bytes).toBase64() }
}

function magnetSource(magnet: string): Fields<'add'>['source'] {
  return { kind: 'magnet', magnet }
}

test('each form of a published torrent keeps its recipient to the failing tracker', async (t) => {
  const [own, other] = [await startTracker(t), await startTracker(t)]
  const sender = await startAgent(t, { trackers: [own.url] })
  const recipient = await startAgent(t, { trackers: [own.url, other.url] })
  const published = await sender.publish('plan')
  const torrent = published.infoHash
  assert.deepEqual([published.dht, await sender.targetsOf(torrent)], [false, ['trackers']])
  const exported = await sender.client.request({ command: 'export', torrent, passkeys: true })
  const { url } = await sender.client.request({ command: 'link', torrent, enabled: true })
  const [row] = (await (await sender.qbittorrent('torrents/info')).json()) as [{ magnet_uri: string }]
  const forms = {
    'publish: link': magnetSource(published.magnet),
    'publish: file': fileSource(readFileSync(published.torrent)),
    'export: link': magnetSource(exported.magnet),
    'export: file': fileSource(Buffer.from(exported.torrent, 'base64')),
    magnets: magnetSource(
      (await sender.client.request({ command: 'magnets', torrents: [torrent] })).magnets[0]!,
    ),
    'short link': { kind: 'url', url: url! },
    'short link: file': { kind: 'url', url: `${url}/torrent` },
    'page: link': magnetSource(/href="(magnet:[^"]*)/.exec(await (await fetch(url!)).text())![1]!),
    'qBittorrent: link': magnetSource(row.magnet_uri),
    'qBittorrent: file': fileSource(
      await (await sender.qbittorrent(`torrents/export?hash=${torrent}`)).arrayBuffer(),
    ),
  } as const
  for (const [form, source] of Object.entries(forms)) {
    await recipient.client.request({ command: 'add', source })
    assert.deepEqual(await recipient.targetsOf(torrent), ['trackers'], form)
    const { magnets } = await recipient.client.request({ command: 'magnets', torrents: [torrent] })
    assert.ok(requireMagnet(magnets[0]!).unlisted, `${form}, passed on`)
    await recipient.client.request({ command: 'remove', torrents: [torrent], data: true })
  }
  await recipient.stop()
  assert.notEqual(own.requests.length, 0)
  assert.deepEqual(other.requests, [])
})

test('without a tracker, the link and the file lead to the publisher', async (t) => {
  const sender = await startAgent(t)
  const published = await sender.publish('plan')
  const { announcedTo } = await sender.client.request({
    command: 'show',
    torrent: published.infoHash,
    parts: ['trackers'],
  })
  assert.deepEqual([announcedTo, published.url], [[], undefined])
  for (const source of [magnetSource(published.magnet), fileSource(readFileSync(published.torrent))]) {
    // A tracker on loopback needs the user's consent.
    const { client } = await startAgent(t, { trackers: [`http://${sender.peer}/announce`] })
    await client.request({ command: 'add', source })
    const { infoHash, unlisted } = await waitForTorrent(client, isSeeding)
    const { torrent } = await client.request({ command: 'export', torrent: infoHash })
    assert.deepEqual([unlisted, readTorrent(Buffer.from(torrent, 'base64')).unlisted], [true, true])
  }
})

test('the latest publish decides, and adding a torrent again can only restrict it', async (t) => {
  const [own, other] = [await startTracker(t), await startTracker(t)]
  const sender = await startAgent(t, { trackers: [own.url] })
  const recipient = await startAgent(t, { trackers: [own.url] })
  const path = join(sender.baseDir, 'files/plan')
  const publish = (fields = {}) => sender.client.request({ command: 'publish', path, ...fields })
  writeFileSync(path, randomBytes(100))
  const restricted = await publish()
  const { infoHash } = restricted
  const open = await publish({ public: true })
  assert.deepEqual([open.dht, readTorrent(readFileSync(open.torrent)).unlisted], [true, false])
  await sender.client.request({ command: 'add', source: magnetSource(restricted.magnet) })
  await publish({ unlisted: true })
  assert.deepEqual(await sender.targetsOf(infoHash), EVERYWHERE)
  await publish()
  assert.deepEqual(await sender.targetsOf(infoHash), ['trackers'])
  await assert.rejects(publish({ public: true, private: true }), /both public and private/)

  for (const [magnet, targets] of [
    [open.magnet, EVERYWHERE],
    [restricted.magnet, ['trackers']],
    [`${open.magnet}&tr=${other.url}`, ['trackers']],
  ] as const) {
    await recipient.client.request({ command: 'add', source: magnetSource(magnet) })
    assert.deepEqual(await recipient.targetsOf(infoHash), targets)
  }
  const { trackers } = await recipient.client.request({ command: 'trackers', torrent: infoHash })
  assert.deepEqual(
    trackers.map(({ url }) => url),
    [own.url],
  )
})

test('what was published to the tracker of `skep start` follows it to a new address', async (t) => {
  const [before, after, other] = [await startTracker(t), await startTracker(t), await startTracker(t)]
  const first = await startAgent(t, { trackers: [before.url] })
  const { infoHash } = await first.publish('plan')
  await first.stop()
  const { session } = await startTestSession(first.baseDir, { trackers: [other.url, after.url] })
  const context = { ...session.context, colocatedTrackerUrls: [after.url] }
  const { swarm } = session.requireTorrent(infoHash)
  assert.deepEqual(extraTrackersOf(context, swarm), [after.url])
  assert.deepEqual(tiersToHandOut(context, swarm), [[after.url], [before.url]])
})

test('a published torrent still reaches its local tracker when the agent gets another one', async (t) => {
  const [before, after] = [await startTracker(t), await startTracker(t)]
  const first = await startAgent(t, { trackers: [before.url] })
  const torrent = (await first.publish('plan')).infoHash
  await first.stop()
  const { client } = await startAgent(t, { trackers: [after.url] }, first.baseDir)
  const problem = await until('the announce ends', 30_000, async () => {
    const { trackers } = await client.request({ command: 'show', torrent, parts: ['trackers'] })
    return trackers![0]?.problem
  })
  assert.match(problem, /\bno$/)
  assert.deepEqual(after.requests, [])
})

test('a torrent that is published again still reaches the local tracker of its earlier links', async (t) => {
  const [before, after] = [await startTracker(t), await startTracker(t)]
  const first = await startAgent(t, { trackers: [before.url] })
  const torrent = (await first.publish('plan')).infoHash
  const path = join(first.baseDir, 'files', 'plan')
  await first.client.request({ command: 'publish', path, trackers: [after.url] })
  await first.stop()
  const { session } = await startTestSession(first.baseDir, {})
  assert.deepEqual(session.requireTorrent(torrent).record.publishedTo, [before.url, after.url])
})

test('the links and files of a published torrent name a tracker that it got later first', async (t) => {
  const [before, after] = [await startTracker(t), await startTracker(t)]
  const { client, publish } = await startAgent(t, { trackers: [before.url] })
  const torrent = (await publish('plan')).infoHash
  await client.request({ command: 'trackers', torrent, add: [after.url, before.url] })
  const exported = await client.request({ command: 'export', torrent })
  const { url } = await client.request({ command: 'link', torrent, enabled: true })
  const served = await (await fetch(`${url}/torrent`)).bytes()
  for (const trackers of [
    requireMagnet(exported.magnet).trackers,
    readTorrent(Buffer.from(exported.torrent, 'base64')).tiers.flat(),
    readTorrent(served).tiers.flat(),
  ])
    assert.deepEqual(trackers, [after.url, before.url])
})

test('the entries of --publish-dir are unlisted, unless --publish-dir-public is set', async (t) => {
  const rows = [false, true].map(async (publishDirPublic) => {
    const publishDir = await makeTempDir(t)
    writeFileSync(join(publishDir, 'plan'), 'plan')
    return await waitForTorrent((await startAgent(t, { publishDir, publishDirPublic })).client, isSeeding)
  })
  assert.deepEqual(
    (await Promise.all(rows)).map(({ unlisted }) => unlisted),
    [true, false],
  )
})

test('the link of a private torrent is unlisted, because only the metadata has the flag', async (t) => {
  const sender = await startAgent(t, { trackers: [(await startTracker(t)).url] })
  const { infoHash, magnet } = await sender.publish('plan', { private: true })
  const exported = await sender.client.request({ command: 'export', torrent: infoHash })
  for (const link of [magnet, exported.magnet]) assert.ok(requireMagnet(link).unlisted)
})

test('what 0.10.0 has published to a tracker becomes unlisted, and all else keeps its sources', async (t) => {
  const [own, later] = [await startTracker(t), await startTracker(t)]
  const old = await startAgent(t)
  const hashes = [
    (await old.publish('a', { public: true, trackers: [own.url] })).infoHash,
    (await old.publish('b', { public: true })).infoHash,
    (await old.publish('c', { unlisted: true, trackers: [own.url] })).infoHash,
    (
      await old.client.request({
        command: 'add',
        source: magnetSource(`magnet:?xt=urn:btih:${'1'.repeat(40)}&tr=${own.url}`),
      })
    ).infoHash,
  ]
  await old.stop()
  editState(join(old.baseDir, 'data/state.db'), 'record', (text) => text.replace(/"isRegistered":\w+,/, ''))
  // The second start reads what this release has saved.
  for (let start = 0; start < 2; start++) {
    const agent = await startAgent(t, { trackers: [later.url] }, old.baseDir)
    assert.deepEqual(await Promise.all(hashes.map(agent.targetsOf)), [
      ['trackers'],
      EVERYWHERE,
      ['trackers'],
      EVERYWHERE,
    ])
    const { trackers } = await agent.client.request({ command: 'trackers', torrent: hashes[0]! })
    assert.deepEqual(
      trackers.map(({ url }) => url),
      [own.url],
    )
    await agent.client.request({ command: 'label', torrents: hashes, add: [`start ${start}`] })
    await agent.stop()
  }
})

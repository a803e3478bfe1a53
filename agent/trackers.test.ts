// Tests the announces that a complete agent sends to trackers.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { on, once } from 'node:events'
import { copyFile, mkdir, readFile, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { type TestContext, test } from 'node:test'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { startFakeTracker } from './discovery/trackers/sim/tracker.ts'
import { hash } from './storage/hashing/hash.ts'
import { agent, folder, seeding, until } from './whole.case.ts'

test('announces `completed` once after a download, and never for data that already existed', async (t) => {
  const tracker = await startFakeTracker()
  t.after(() => tracker.close())
  const homes = [await folder(t), await folder(t), await folder(t)] as const
  const data = randomBytes(50_000)
  for (const home of homes.slice(0, 2)) {
    await mkdir(join(home, 'files'))
    await writeFile(join(home, 'files', 'one'), data)
  }
  // The other trackers are fallbacks in case the first one fails.
  const trackers = [tracker.udp, 'udp://127.0.0.1:1', 'udp://127.0.0.1:2']
  const agents = await Promise.all(homes.map((home) => agent(home, { trackers })))
  const [maker, finder, leecher] = agents as [(typeof agents)[0], (typeof agents)[0], (typeof agents)[0]]
  const path = join(homes[0], 'files', 'one')
  const { infoHash } = await maker.link.ask({ command: 'publish', path, version: 'v1' })
  const { torrent } = await maker.link.ask({ command: 'export', torrent: infoHash })
  for (const { link } of [finder, leecher]) {
    await link.ask({ command: 'add', source: { kind: 'torrent', torrent } })
    await until(link, seeding)
  }
  for (const { stop } of agents) await stop()
  const eventsFrom = (port: number): string[] =>
    tracker.heard.filter((one) => one.port === port).map(({ event }) => event)
  assert.deepEqual(eventsFrom(leecher.listenPort), ['started', 'completed', 'stopped'])
  assert.deepEqual(eventsFrom(finder.listenPort), ['started', 'stopped'])
  assert.deepEqual(eventsFrom(maker.listenPort), ['started', 'stopped'])
})

test('a missing last piece counts with its own length in `left` and in the progress', async (t) => {
  const tracker = await startFakeTracker()
  t.after(() => tracker.close())
  const home = await folder(t)
  const { link } = await agent(home, { trackers: [tracker.udp] })
  const [first, last] = [randomBytes(16_384), randomBytes(4096)]
  const pieces = Buffer.concat([hash('sha1', first), hash('sha1', last)])
  const info = { name: 'film', length: 20_480, 'piece length': 16_384, pieces }
  await writeFile(join(home, 'files/film'), first)
  const source = { kind: 'torrent', torrent: encode({ info }).toBase64() } as const
  const { infoHash } = await link.ask({ command: 'add', source })
  await tracker.until(({ event }) => event === 'started')
  assert.equal(Number(tracker.heard[0]!.left), last.length)
  assert.equal((await until(link, ({ state }) => state === 'downloading')).progress, 0.8)
  await link.ask({ command: 'pause', torrents: [infoHash] })
  assert.equal((await until(link, ({ state }) => state === 'paused')).progress, 0.8)
})

test('adding a torrent again adds its new trackers', async (t) => {
  const [own, named] = [await startFakeTracker(), await startFakeTracker()]
  t.after(() => Promise.all([own.close(), named.close()]))
  const { link, stop } = await agent(await folder(t))
  const add = (more: string[], trackers?: string[]) => {
    const tr = more.map((url) => `&tr=${encodeURIComponent(url)}`).join('')
    const magnet = `magnet:?xt=urn:btih:${'ab'.repeat(20)}${tr}`
    return link.ask({ command: 'add', source: { kind: 'magnet', magnet }, ...(trackers && { trackers }) })
  }
  // This is a loopback URL, which is allowed only if the user specifies it.
  assert.equal((await add([named.udp])).known, false)
  assert.equal((await add([own.http], [named.udp, own.http])).known, true)
  await Promise.all([named, own].map((one) => one.until(({ event }) => event === 'started')))
  await stop()
  assert.deepEqual(
    [named, own].map(({ heard }) => heard.map(({ event }) => event)),
    [
      ['started', 'stopped'],
      ['started', 'stopped'],
    ],
  )
})

test('sends a passkey to its tracker and omits it from all output that is shared', async (t) => {
  const tracker = await startFakeTracker()
  t.after(() => tracker.close())
  const passkey = '__4AB12HehRdzKVdNRDM5YZwr7Q'
  const personal = [
    `${tracker.http}?t=${passkey}`,
    tracker.udp.replace('/announce', `/t/${passkey}/announce`),
  ]
  const [here, there] = [await folder(t), await folder(t)]
  const maker = await agent(here, { trackers: personal })
  const path = join(here, 'files/film')
  await writeFile(path, randomBytes(100_000))
  const published = await maker.link.ask({ command: 'publish', path, private: true, version: 'v1' })
  assert.equal(published.ticketsLeftOut, 2)
  const { infoHash } = published
  const exported = await maker.link.ask({ command: 'export', torrent: infoHash })
  const shown = await maker.link.ask({ command: 'show', torrent: infoHash, parts: ['trackers', 'files'] })
  const file = await readFile(published.torrent, 'latin1')
  for (const text of [JSON.stringify([published, shown, exported]), atob(exported.torrent), file])
    assert.doesNotMatch(text, new RegExp(passkey))
  await tracker.until(({ event }) => event === 'started')

  // A passkey that came with an added link is not exported either.
  const other = await agent(there)
  const tr = encodeURIComponent(personal[0]!)
  const magnet = `magnet:?xt=urn:btih:${infoHash}&x.pe=${maker.peer}&tr=${tr}`
  await other.link.ask({ command: 'add', source: { kind: 'magnet', magnet } })
  await until(other.link, seeding)
  const open = await other.link.ask({ command: 'export', torrent: infoHash })
  assert.equal(open.ticketsLeftOut, 1)
  assert.doesNotMatch(open.magnet + atob(open.torrent), new RegExp(passkey))
  assert.doesNotMatch(atob(open.torrent), /announce/)
  const whole = await other.link.ask({ command: 'export', torrent: infoHash, tickets: true })
  assert.match(whole.magnet, new RegExp(passkey))
  await Promise.all([maker.stop(), other.stop()])
  assert.ok(tracker.heard.length > 0)
  for (const { url } of tracker.heard) assert.match(url, new RegExp(`t[=/]${passkey}`))
})

test('does not announce `completed` after a restart or when existing files are selected again', async (t) => {
  const tracker = await startFakeTracker()
  t.after(() => tracker.close())
  const [here, there] = [await folder(t), await folder(t)]
  const events = (): string[] => tracker.heard.splice(0).map(({ event, left }) => `${event} ${left}`)
  const trackers = { trackers: [tracker.udp] }

  const maker = await agent(here, trackers)
  const path = join(here, 'files/film')
  await writeFile(path, randomBytes(100_000))
  const { infoHash } = await maker.link.ask({ command: 'publish', path, version: 'v1' })
  const { torrent } = await maker.link.ask({ command: 'export', torrent: infoHash })
  await tracker.until(() => true)
  await maker.stop()
  assert.deepEqual(events(), ['started 0', 'stopped 0'])

  const again = await agent(here, trackers)
  await tracker.until(() => true)
  await again.stop()
  assert.deepEqual(events(), ['started 0', 'stopped 0'], 'after a restart')

  const finder = await agent(there, trackers)
  await copyFile(path, join(there, 'files/film'))
  await finder.link.ask({ command: 'add', source: { kind: 'torrent', torrent } })
  await until(finder.link, seeding)
  await tracker.until(() => true)
  // The reselected file is still complete.
  for (const priority of ['skip', 'normal'] as const)
    await finder.link.ask({ command: 'prioritize', torrent: infoHash, files: [{ file: 0, priority }] })
  await until(finder.link, seeding)
  await finder.link.ask({ command: 'pause', torrents: [infoHash] })
  const paused = await until(finder.link, ({ state }) => state === 'paused')
  assert.equal(paused.progress, 1)
  await finder.stop()
  assert.deepEqual(events(), ['started 0', 'stopped 0'], 'when the files already existed')
})

/** Publishes two files of two pieces each, and returns the commands of a second agent that downloads them. */
async function swarmOfTwo(t: TestContext) {
  const tracker = await startFakeTracker()
  t.after(() => tracker.close())
  const [here, home] = [await folder(t), await folder(t)]
  const seeder = await agent(here)
  const path = join(here, 'files/album')
  await mkdir(path)
  for (const name of ['a', 'b']) await writeFile(join(path, name), randomBytes(32_768))
  const { infoHash } = await seeder.link.ask({ command: 'publish', path, version: 'v1' })
  return {
    tracker,
    home,
    infoHash,
    magnet: `magnet:?xt=urn:btih:${infoHash}&x.pe=${seeder.peer}`,
    start: () => agent(home, { trackers: [tracker.http] }),
  }
}

test('`completed` is sent once, when the skipped files have been downloaded too', async (t) => {
  const { tracker, home, infoHash, magnet, start } = await swarmOfTwo(t)
  const events = (): string[] => tracker.heard.splice(0).map(({ event }) => event)
  const partial = await start()
  await partial.link.ask({ command: 'add', source: { kind: 'magnet', magnet: `${magnet}&so=0` } })
  await until(partial.link, seeding)
  await partial.stop()
  assert.deepEqual(events(), ['started', 'stopped'])

  const { link, stop } = await start()
  await tracker.until(({ event }) => event === 'started')
  await link.ask({ command: 'prioritize', torrent: infoHash, files: [{ file: 1, priority: 'normal' }] })
  const peers = [magnet.split('x.pe=')[1]!]
  await link.ask({ command: 'add-peers', torrent: infoHash, peers })
  assert.equal((await tracker.until(({ event }) => event === 'completed')).left, 0)
  await stop()
  assert.deepEqual(events(), ['started', 'completed', 'stopped'])

  // Repairing a damaged file is not a second download.
  await writeFile(join(home, 'files/album/b'), Buffer.alloc(32_768))
  const repairing = await start()
  await tracker.until(({ event }) => event === 'started')
  await repairing.link.ask({ command: 'add-peers', torrent: infoHash, peers })
  await until(repairing.link, seeding)
  await repairing.stop()
  assert.deepEqual(events(), ['started', 'stopped'])
})

test('a `completed` that no tracker acknowledged is sent after a restart, once', async (t) => {
  const { tracker, magnet, start } = await swarmOfTwo(t)
  tracker.onHttp = (url, response) =>
    url.includes('event=completed') && Boolean(response.writeHead(503).end())
  const first = await start()
  await first.link.ask({ command: 'add', source: { kind: 'magnet', magnet } })
  await until(first.link, seeding)
  await first.stop()
  tracker.onHttp = () => false
  for (const expected of ['completed', 'started']) {
    tracker.heard.length = 0
    const { stop } = await start()
    const { url } = await tracker.until(() => true)
    await stop()
    assert.deepEqual(
      tracker.heard.map(({ event }) => event),
      [expected, 'stopped'],
    )
    // The agents of these tests have version 1.
    assert.match(url, /peer_id=-SK1000-/)
  }
})

test("retries reporting the agent's name after the cluster rejects it", async (t) => {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  const requests = on(server, 'request')
  const home = await folder(t)
  const trackers = [`http://127.0.0.1:${(server.address() as AddressInfo).port}/announce`]
  const { link, stop } = await agent(home, { trackers, name: 'attic' })
  await writeFile(join(home, 'files/film'), 'a')
  await link.ask({ command: 'publish', path: join(home, 'files/film') })
  let calls = 0
  for await (const [request, response] of requests) {
    if (request.url.endsWith('/Announce'))
      calls += Number(((await json(request)) as { peerName: string }).peerName === 'attic')
    response.writeHead(503).end()
    if (calls === 2) break
  }
  await stop()
})

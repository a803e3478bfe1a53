// Tests the Node.js client of `bittorrent-tracker`. Two clients announce to different replicas, exchange one
// message over WebRTC, and check the swarm counts as one of them leaves.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'

type Counts = { readonly complete: number; readonly incomplete: number }
type Peer = {
  on(event: 'connect' | 'error', then: () => void): void
  on(event: 'data', then: (data: Uint8Array) => void): void
  send(text: string): void
  destroy(): void
}
type Client = {
  on(event: 'peer', then: (peer: Peer) => void): void
  on(event: 'warning' | 'error', then: (error: Error) => void): void
  once(event: 'update' | 'scrape', then: (counts: Counts) => void): void
  start(): void
  stop(): void
  scrape(): void
  destroy(then: () => void): void
}

const INFO_HASH = Buffer.from('a torrent of nothing'.padEnd(20)).toString('hex')

export async function testTrackerClients(packages: string, urls: readonly [string, string]): Promise<void> {
  const file = join(packages, 'node_modules', 'bittorrent-tracker', 'client.js')
  const { default: Tracker } = (await import(pathToFileURL(file).href)) as {
    default: new (options: object) => Client
  }
  const failures: string[] = []
  const [ann, bob] = urls.map((announce, i) => {
    const peerId = Buffer.from(`-WW0210-${String(i).repeat(12)}`).toString('hex')
    const rtcConfig = { iceServers: [] }
    const options = { infoHash: INFO_HASH, peerId, announce: [announce], port: 6881, rtcConfig }
    const client = new Tracker({ ...options, getAnnounceOpts: () => ({ left: i, numwant: 5 }) })
    for (const event of ['warning', 'error'] as const)
      client.on(event, ({ message }) => failures.push(message))
    return client
  }) as [Client, Client]
  const nextEvent = (client: Client, event: 'update' | 'scrape'): Promise<Counts> =>
    new Promise((resolve) => client.once(event, resolve))
  const exchangeMessage = (client: Client, greeting: string): Promise<string> =>
    new Promise((resolve) =>
      client.on('peer', (peer) => {
        peer.on('error', () => {})
        peer.on('connect', () => peer.send(greeting))
        peer.on('data', (data) => resolve(Buffer.from(data).toString()))
      }),
    )
  const received = Promise.all([exchangeMessage(ann, 'from ann'), exchangeMessage(bob, 'from bob')])
  const first = nextEvent(ann, 'update')
  ann.start()
  assert.equal((await first).complete, 1)
  const second = nextEvent(bob, 'update')
  bob.start()
  assert.deepEqual([(await second).complete, (await second).incomplete], [1, 1])
  assert.deepEqual(await received, ['from bob', 'from ann'])
  const left = nextEvent(ann, 'update')
  ann.stop()
  await left
  // Poll, because the other replica may apply the change slightly later.
  for (let complete = 1; complete !== 0; ) {
    const scraped = nextEvent(bob, 'scrape')
    bob.scrape()
    complete = (await scraped).complete
    assert.equal((await scraped).incomplete, 1)
  }
  await Promise.all([ann, bob].map((client) => new Promise<void>((done) => client.destroy(done))))
  assert.deepEqual(failures, [])
}

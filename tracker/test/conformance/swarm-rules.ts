// The conformance rules about a swarm's peers, counts and intervals.

import assert from 'node:assert/strict'
import { until } from '@skep/testing/harness/wait.ts'
import type { Cell, Rule } from './cell.ts'
import { randomId, WAIT_MS } from './deployment.ts'
import type { Success } from './protocols.ts'

export const NO_ENDPOINT =
  'A browser is listed by its peer ID, without an address or port, and gets no peer list.'

export function exceptBrowsers({ name }: Cell) {
  return name === 'WebSocket' && NO_ENDPOINT
}

export function peerIdOf(prefix: string): Uint8Array<ArrayBuffer> {
  const id = randomId()
  id.set(Buffer.from(prefix))
  return id
}

function assertSwarm(response: Success, seeders: number, leechers: number, ports: readonly number[]): void {
  assert.deepEqual([response.seeders, response.leechers, response.ports ?? ports], [seeders, leechers, ports])
}

/** Checks that an interval is 90 to 100% of `seconds`. */
export function assertInterval(cell: Cell, { interval }: Success, seconds: number): void {
  if (
    cell.differs(
      cell.name === 'WebSocket',
      'A browser gets at most 120 s, and less in a small swarm, because it meets peers only by announcing.',
    )
  )
    assert.ok(interval >= 10 && interval <= 120, `interval ${interval}`)
  else assert.ok(interval >= 0.9 * seconds && interval <= seconds, `interval ${interval}, not ${seconds}`)
}

export const SWARM_RULES: readonly Rule[] = [
  {
    name: 'counts joins, completions and leaves, and lists the other peers',
    async check(cell) {
      const [first, second] = [await cell.connect(), await cell.connect()]
      assertSwarm(await first.succeeds('committed', { event: 'started' }), 0, 1, [])
      assertSwarm(await second.succeeds('committed'), 0, 2, [1])
      assertSwarm(await first.succeeds('committed', { event: 'completed', left: 0 }), 1, 1, [2])
      assert.partialDeepStrictEqual(await second.scrape(), { seeders: 1, leechers: 1 })
      assertSwarm(await second.succeeds('committed', { event: 'stopped' }), 1, 0, [])
      await cell.assertPeerCount(1)
    },
  },
  {
    name: 'lists the amounts of the latest announce, which waits for no commit',
    async check(cell) {
      const client = await cell.join({ left: 100 })
      await client.succeeds('served', { left: 70, uploaded: 5 })
      const list = async () => (await cell.deployment.listPeers(cell.infoHash))[0]
      await until('the new amounts', WAIT_MS, async () => (await list())?.uploadedBytes === 5n, 500)
      const isUnknown = cell.differs(cell.name === 'WebSocket', "A browser's `left` is not stored.")
      assert.partialDeepStrictEqual(await list(), {
        amountsOutdated: false,
        ...(!isUnknown && { leftBytes: 70n }),
      })
    },
  },
  {
    name: 'counts a completion once after a first announce with left=0, as from a magnet link',
    async check(cell) {
      const client = await cell.connect()
      await client.succeeds('committed', { event: 'started', left: 0 })
      assert.partialDeepStrictEqual(await client.scrape(), { seeders: 1, completed: 0 })
      for (const event of ['completed', 'completed', 'started', 'completed'] as const) {
        await client.succeeds('committed', { event, left: 0 })
        assert.partialDeepStrictEqual(await client.scrape(), { seeders: 1, completed: 1 })
      }
    },
  },
  {
    name: 'commits every event, but not an unchanged announce',
    async check(cell) {
      const client = await cell.connect()
      assertSwarm(await client.succeeds('committed', { event: 'stopped' }), 0, 0, [])
      for (const event of ['started', 'started', 'completed', 'completed'] as const)
        await client.succeeds('committed', { event, left: event === 'started' ? 1 : 0 })
      assertSwarm(await client.succeeds('served', { left: 0 }), 1, 0, [])
    },
  },
  {
    name: 'gives peers to a client with port 0, but does not store it',
    notApplicable: exceptBrowsers,
    async check(cell) {
      const client = await cell.connect({ port: 0 })
      assertSwarm(await client.succeeds('served', { event: 'started' }), 0, 0, [])
      await cell.join()
      assertSwarm(await client.succeeds('served', { event: 'started' }), 0, 1, [2])
      assertSwarm(await client.succeeds('committed', { event: 'stopped' }), 0, 1, [])
    },
  },
  {
    name: 'applies the default and the maximum of numwant',
    settings: { numwantDefault: 2, numwantMax: 3 },
    notApplicable: exceptBrowsers,
    async check(cell) {
      const client = await cell.join()
      for (let i = 0; i < 5; i++) await cell.join()
      const lengths: number[] = []
      for (const fields of [{ numwant: 0 }, { numwant: 1 }, {}, { numwant: 3 }, { numwant: 1000 }])
        lengths.push((await client.succeeds('served', fields)).ports!.length)
      assert.deepEqual(lengths, [0, 1, 2, 3, 3])
    },
  },
  {
    name: 'lists other addresses beside one with many ports',
    notApplicable: exceptBrowsers,
    async check(cell) {
      await cell.join({ left: 0 })
      await cell.join({ left: 0 })
      const client = await cell.join()
      for (let i = 0; i < 12; i++) await cell.join({ address: '127.0.0.66' })
      for (let i = 0; i < 5; i++) {
        const { ports } = await client.succeeds('served', { numwant: 4 })
        assert.deepEqual([ports!.length, ...ports!.slice(0, 2)], [4, 1, 2])
      }
    },
  },
  {
    name: 'gives 90 to 100% of the interval, at random',
    async check(cell) {
      await cell.join({ left: 0 })
      const client = await cell.join()
      const intervals = new Set<number>()
      for (let i = 0; i < 20; i++) {
        const response = await client.succeeds('served')
        assertInterval(cell, response, 1800)
        intervals.add(response.interval)
      }
      assert.ok(cell.name === 'WebSocket' || intervals.size > 10, `${intervals.size} distinct intervals`)
    },
  },
  {
    name: 'gives a lonely peer less than 300 s only if its client obeys that',
    async check(cell) {
      const started = { event: 'started' } as const
      const obeying = await cell.connect({ peerId: peerIdOf('-TR4060-') })
      assertInterval(cell, await obeying.succeeds('committed', { ...started, left: 0 }), 15)
      assertInterval(cell, await obeying.succeeds('committed', started), 15)
      const other = await cell.connect({ peerId: peerIdOf('-qB4390-') })
      assertInterval(cell, await other.succeeds('committed', started), 334)
      assertInterval(cell, await other.succeeds('served'), 334)
      assertInterval(cell, await other.succeeds('committed', { event: 'stopped' }), 1800)
      if (cell.name !== 'WebSocket') assertInterval(cell, await other.succeeds('served', { port: 0 }), 1800)
      assertInterval(cell, await other.succeeds('committed', { left: 0 }), 1800)
      assertInterval(cell, await obeying.succeeds('served'), 1800)
    },
  },
  {
    name: 'merges a client that changes address and port, if it has the same key',
    notApplicable: exceptBrowsers,
    async check(cell) {
      const { peerId, key } = (await cell.join({ key: 0xfedc_ba98 })).fields
      await cell.join({ peerId, key })
      assertSwarm(await (await cell.connect()).succeeds('committed'), 0, 2, [2])
      await (await cell.connect({ peerId, key })).succeeds('committed', { event: 'stopped' })
      await cell.assertPeerCount(1)
    },
  },
  {
    name: 'evicts no peer for a client that knows only its peer ID',
    notApplicable: exceptBrowsers,
    async check(cell) {
      // Every peer can derive aria2's key from its peer ID.
      for (const [prefix, key, guess] of [
        ['-qB', 7, 8],
        ['-qB', 7, 0],
        ['-qB', 0, 0],
        ['A2-', 7, 7],
      ] as const) {
        const { peerId, port } = (await cell.join({ peerId: peerIdOf(prefix), key })).fields
        await (await cell.join({ peerId, port, key: guess })).succeeds('committed', { event: 'stopped' })
      }
      await cell.assertPeerCount(4)
    },
  },
  {
    name: 'counts a client with the same key on IPv4 and IPv6 once',
    notApplicable: exceptBrowsers,
    async check(cell) {
      const { peerId, key } = (await cell.join({ address: '8.8.8.8', key: 7 })).fields
      assertSwarm(
        await (await cell.connect({ address: '2a00::1', peerId, key })).succeeds('committed'),
        0,
        1,
        [],
      )
      await cell.join({ address: '2a00::2', peerId, key: 8 })
      await cell.assertPeerCount(2)
    },
  },
  {
    name: "keeps a browser's offers at its first connection until that closes",
    notApplicable: ({ name }) => name !== 'WebSocket' && 'Only browsers get offers.',
    async check(cell) {
      const first = await cell.join()
      const second = await cell.join({ peerId: first.fields.peerId })
      const sender = await cell.join()
      const newOffers = () => [{ offer_id: crypto.randomUUID(), offer: { type: 'offer', sdp: 'sdp' } }]
      await sender.succeeds('served', { offers: newOffers() })
      // An offer arrives before the response to a later announce.
      for (const client of [first, second]) await client.succeeds('served')
      assert.deepEqual([first.connection.offers!.length, second.connection.offers!.length], [1, 0])
      first.connection.close()
      await until('the second connection gets offers', WAIT_MS, async () => {
        await sender.succeeds('served', { offers: newOffers() })
        return second.connection.offers!.length > 0
      })
    },
  },
]

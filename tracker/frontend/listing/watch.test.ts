// Tests that a client that applies watch messages converges to the table's state, however rarely it reads.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { Changes } from './changes.ts'
import { Filter } from './filter.ts'
import { WatchAll, WatchSome, type WatchUpdate } from './watch.ts'
import { hashOf, hexOf, rowText, step, World, walk } from './world.case.ts'

const RUNS = { numRuns: 60 }
const ALL = { from: 0, most: 0 }

/** Reference client that accumulates messages into rows by info hash. */
class Client {
  readonly rows = new Map<string, string>()
  messages = 0

  hear(update: WatchUpdate<string> | null): void {
    if (update === null) return
    this.messages++
    if (update.reset) this.rows.clear()
    for (const hash of update.gone) assert.ok(this.rows.delete(hexOf(hash)), 'a removal names a swarm that the client knows')
    for (const row of update.swarms) this.rows.set(row.slice(0, 40), row)
  }
}

const rowOf = (world: World, n: number): string => {
  const { seeders, leechers, name } = world.swarms.get(n)!
  return `${hexOf(hashOf(n))} ${seeders.size} ${leechers.size} ${name}`
}
const expected = (world: World, matches: (n: number) => boolean): string[] =>
  [...world.swarms.keys()]
    .filter(matches)
    .map((n) => rowOf(world, n))
    .sort()

const rounds = fc.array(
  fc.record({ steps: fc.array(step, { maxLength: 12 }), listens: fc.boolean(), looks: fc.boolean() }),
  {
    maxLength: 12,
  },
)

test('a watcher of all swarms, with or without a filter, converges to the table', () => {
  fc.assert(
    fc.property(rounds, fc.constantFrom('', 'ubu', '01', 'x'), (all, text) => {
      const world = new World()
      const changes = new Changes(world.store)
      changes.next()
      const watch = new WatchAll(world.store, changes, new Filter(text), rowText)
      const client = new Client()
      const matches = (n: number) => {
        const name = world.swarms.get(n)!.name?.toLowerCase()
        return text === '' || hexOf(hashOf(n)).startsWith(text) || name?.includes(text) === true
      }
      client.hear(watch.say())
      for (const { steps, listens, looks } of [...all, { steps: [], listens: true, looks: true }]) {
        // The table keeps changing between scans.
        walk(world, steps.slice(0, 6))
        if (looks) changes.next()
        walk(world, steps.slice(6))
        if (listens) client.hear(watch.say())
      }
      for (let n = 0; n < 2; n++) {
        changes.next()
        client.hear(watch.say())
      }
      assert.deepEqual([...client.rows.values()].sort(), expected(world, matches))
      const { messages } = client
      changes.next()
      client.hear(watch.say())
      assert.equal(client.messages, messages, 'no message is sent without a change')
    }),
    RUNS,
  )
})

test('a watcher that saw a seeder between two scans is told when it leaves', () => {
  const world = new World()
  const changes = new Changes(world.store)
  const client = new Client()
  world.publish(1, 'Ubuntu')
  changes.next()
  const watch = new WatchAll(world.store, changes, new Filter(''), rowText)
  world.peer(1, 1, 'seeder')
  client.hear(watch.say())
  assert.deepEqual([...client.rows.values()], [`${hexOf(hashOf(1))} 1 0 Ubuntu`])
  world.peer(1, 1, 'gone')
  changes.next()
  client.hear(watch.say())
  assert.deepEqual([...client.rows.values()], [`${hexOf(hashOf(1))} 0 0 Ubuntu`])
})

test('a watcher of specific swarms converges to those swarms and their peers', () => {
  fc.assert(
    fc.property(rounds, (all) => {
      const world = new World()
      const wanted = [1, 2, 3, 29]
      const watch = new WatchSome(world.store, wanted.map(hashOf), ALL, rowText)
      const client = new Client()
      const peers = new Map<string, string[]>()
      const hear = () => {
        const update = watch.say()
        client.hear(update)
        for (const { infoHash, peers: now } of update?.peers ?? [])
          peers.set(
            hexOf(infoHash),
            now.map(({ bytes, seeder }) => `${((bytes[4]! | (bytes[5]! << 8)) >>> 0) - 1} ${seeder}`).sort(),
          )
      }
      for (const { steps, listens } of all) {
        walk(world, steps)
        if (listens) hear()
      }
      hear()
      assert.deepEqual(
        [...client.rows.values()].sort(),
        expected(world, (n) => wanted.includes(n)),
      )
      for (const n of wanted.filter((n) => world.swarms.has(n))) {
        const { seeders, leechers } = world.swarms.get(n)!
        const all = [
          ...[...seeders].map((port) => `${port} true`),
          ...[...leechers].map((port) => `${port} false`),
        ]
        assert.deepEqual(peers.get(hexOf(hashOf(n))), all.sort())
      }
      assert.equal(watch.say(), null)
    }),
    RUNS,
  )
})

test('WebTorrent peers are listed by peer ID', () => {
  const world = new World()
  world.peer(1, 1, 'leecher')
  world.browser(1, Buffer.from('-WW0210-000000000042'))
  const [swarm] = new WatchSome(world.store, [hashOf(1)], ALL, rowText).say()!.peers
  const found = swarm!.peers.map(({ kind, bytes, seeder }) => [
    kind,
    Buffer.from(bytes).toString('latin1'),
    seeder,
  ])
  assert.deepEqual(found.slice(1), [['web', '-WW0210-000000000042', true]])
  assert.equal(found[0]![0], 'v4')
})

test('peers are paginated, with a count of those not on the page', () => {
  const world = new World()
  for (let port = 1; port <= 5; port++) world.peer(1, port, 'leecher')
  const page = (from: number, most: number) => {
    const [swarm] = new WatchSome(world.store, [hashOf(1)], { from, most }, rowText).say()!.peers
    return { ports: swarm!.peers.map(({ bytes }) => Buffer.from(bytes).toString('hex')), more: swarm!.more }
  }
  const pages = [page(0, 2), page(2, 2), page(4, 2), page(6, 2)]
  assert.deepEqual(
    pages.map(({ ports, more }) => [ports.length, more]),
    [
      [2, 3],
      [2, 3],
      [1, 4],
      [0, 5],
    ],
  )
  assert.equal(new Set(pages.flatMap(({ ports }) => ports)).size, 5)
})

test('a swarm that is briefly absent when a message is built is sent later', () => {
  const world = new World()
  const changes = new Changes(world.store)
  changes.next()
  const watch = new WatchAll(world.store, changes, new Filter(''), rowText)
  assert.equal(watch.say()!.reset, true)
  world.peer(1, 1, 'seeder')
  changes.next()
  world.peer(1, 1, 'gone')
  assert.equal(watch.say(), null)
  world.peer(1, 1, 'seeder')
  changes.next()
  assert.deepEqual(watch.say()?.swarms, [rowOf(world, 1)])
})

test('large updates are split into messages, and a watcher that missed too many removals is reset', () => {
  const world = new World()
  const many = (kind: 'seeder' | 'gone', count: number): void => {
    for (let n = 0; n < count; n++) world.peer(n, 1, kind)
  }
  many('seeder', 2500)
  const changes = new Changes(world.store, 1000)
  changes.next()
  const watch = new WatchAll(world.store, changes, new Filter(''), rowText)
  const client = new Client()
  const first = [watch.say()!, watch.say()!, watch.say()!]
  assert.deepEqual(
    first.map(({ reset, more, swarms }) => [reset, more, swarms.length]),
    [
      [true, true, 1000],
      [false, true, 1000],
      [false, false, 500],
    ],
  )
  for (const update of first) client.hear(update)
  many('gone', 1200)
  changes.next()
  many('seeder', 1200)
  changes.next()
  const after = watch.say()!
  assert.equal(after.reset, true)
  client.hear(after)
  while (client.rows.size < 2500) client.hear(watch.say()!)
  assert.equal(watch.say(), null)
})

// Tests that a client that applies watch messages converges to the table's state, however rarely it reads.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { SwarmChangeScanner } from './changes.ts'
import { SwarmFilter } from './filter.ts'
import {
  applySwarmOperations,
  formatSwarmRow,
  hexOf,
  SwarmModel,
  swarmOperationArbitrary,
  testInfoHash,
} from './fixtures/swarm-model.ts'
import { AllSwarmsWatch, SelectedSwarmsWatch, type WatchUpdate } from './watch.ts'

const PROPERTY_TEST_OPTIONS = { numRuns: 60 }
const ALL_PEERS = { firstPeerIndex: 0, maxPeers: 0 }

/** Reference client that accumulates messages into rows by info hash. */
class Client {
  readonly rowsByInfoHash = new Map<string, string>()
  messageCount = 0

  apply(update: WatchUpdate<string> | null): void {
    if (update === null) return
    this.messageCount++
    if (update.reset) this.rowsByInfoHash.clear()
    for (const hash of update.gone)
      assert.ok(this.rowsByInfoHash.delete(hexOf(hash)), 'a removal names a swarm that the client knows')
    for (const row of update.swarms) this.rowsByInfoHash.set(row.slice(0, 40), row)
  }
}

function expectedRowOf(model: SwarmModel, n: number): string {
  const { seeders, leechers, name } = model.swarms.get(n)!
  return `${hexOf(testInfoHash(n))} ${seeders.size} ${leechers.size} ${name}`
}

function expectedRows(model: SwarmModel, matches: (n: number) => boolean): string[] {
  return [...model.swarms.keys()]
    .filter(matches)
    .map((n) => expectedRowOf(model, n))
    .sort()
}

const watchRoundsArbitrary = fc.array(
  fc.record({
    steps: fc.array(swarmOperationArbitrary, { maxLength: 12 }),
    readsUpdate: fc.boolean(),
    scansTable: fc.boolean(),
  }),
  {
    maxLength: 12,
  },
)

test('a watcher of all swarms, with or without a filter, converges to the table', async () => {
  await fc.assert(
    fc.property(watchRoundsArbitrary, fc.constantFrom('', 'ubu', '01', 'x'), (all, text) => {
      const model = new SwarmModel()
      const changes = new SwarmChangeScanner(model.store)
      changes.scan()
      const watch = new AllSwarmsWatch(model.store, changes, new SwarmFilter(text), formatSwarmRow)
      const client = new Client()
      const matches = (n: number) => {
        const name = model.swarms.get(n)!.name?.toLowerCase()
        return text === '' || hexOf(testInfoHash(n)).startsWith(text) || name?.includes(text) === true
      }
      client.apply(watch.nextUpdate())
      for (const { steps, readsUpdate, scansTable } of [
        ...all,
        { steps: [], readsUpdate: true, scansTable: true },
      ]) {
        // The table keeps changing between scans.
        applySwarmOperations(model, steps.slice(0, 6))
        if (scansTable) changes.scan()
        applySwarmOperations(model, steps.slice(6))
        if (readsUpdate) client.apply(watch.nextUpdate())
      }
      for (let n = 0; n < 2; n++) {
        changes.scan()
        client.apply(watch.nextUpdate())
      }
      assert.deepEqual([...client.rowsByInfoHash.values()].sort(), expectedRows(model, matches))
      const { messageCount } = client
      changes.scan()
      client.apply(watch.nextUpdate())
      assert.equal(client.messageCount, messageCount, 'no message is sent without a change')
    }),
    PROPERTY_TEST_OPTIONS,
  )
})

test('a watcher that saw a seeder between two scans is told when that seeder leaves', () => {
  const model = new SwarmModel()
  const changes = new SwarmChangeScanner(model.store)
  const client = new Client()
  model.publish(1, 'Ubuntu')
  changes.scan()
  const watch = new AllSwarmsWatch(model.store, changes, new SwarmFilter(''), formatSwarmRow)
  model.announcePeer(1, 1, 'seeder')
  client.apply(watch.nextUpdate())
  assert.deepEqual([...client.rowsByInfoHash.values()], [`${hexOf(testInfoHash(1))} 1 0 Ubuntu`])
  model.announcePeer(1, 1, 'gone')
  changes.scan()
  client.apply(watch.nextUpdate())
  assert.deepEqual([...client.rowsByInfoHash.values()], [`${hexOf(testInfoHash(1))} 0 0 Ubuntu`])
})

test('a watcher of specific swarms converges to those swarms and their peers', async () => {
  await fc.assert(
    fc.property(watchRoundsArbitrary, (all) => {
      const model = new SwarmModel()
      const wanted = [1, 2, 3, 29]
      const watch = new SelectedSwarmsWatch(model.store, wanted.map(testInfoHash), ALL_PEERS, formatSwarmRow)
      const client = new Client()
      const peers = new Map<string, string[]>()
      const receiveUpdate = () => {
        const update = watch.nextUpdate()
        client.apply(update)
        for (const { infoHash, peers: now } of update?.peers ?? [])
          peers.set(
            hexOf(infoHash),
            now
              .map(
                ({ endpointOrPeerId, seeder }) =>
                  `${((endpointOrPeerId[4]! | (endpointOrPeerId[5]! << 8)) >>> 0) - 1} ${seeder}`,
              )
              .sort(),
          )
      }
      for (const { steps, readsUpdate } of all) {
        applySwarmOperations(model, steps)
        if (readsUpdate) receiveUpdate()
      }
      receiveUpdate()
      assert.deepEqual(
        [...client.rowsByInfoHash.values()].sort(),
        expectedRows(model, (n) => wanted.includes(n)),
      )
      for (const n of wanted.filter((n) => model.swarms.has(n))) {
        const { seeders, leechers } = model.swarms.get(n)!
        const all = [
          ...[...seeders].map((port) => `${port} true`),
          ...[...leechers].map((port) => `${port} false`),
        ]
        assert.deepEqual(peers.get(hexOf(testInfoHash(n))), all.sort())
      }
      assert.equal(watch.nextUpdate(), null)
    }),
    PROPERTY_TEST_OPTIONS,
  )
})

test('a watcher is told about a swarm that returns in another record with the same sequence', () => {
  const model = new SwarmModel()
  const watch = new SelectedSwarmsWatch(model.store, [testInfoHash(1)], null, formatSwarmRow)
  model.announcePeer(1, 2, 'seeder')
  watch.nextUpdate()
  model.announcePeer(1, 2, 'gone')
  model.publish(0, 'Debian')
  model.publish(1, 'Ubuntu')
  assert.deepEqual(watch.nextUpdate()?.swarms, [expectedRowOf(model, 1)])
})

test('WebTorrent peers are listed by peer ID', () => {
  const model = new SwarmModel()
  model.announcePeer(1, 1, 'leecher')
  model.addWebPeer(1, Buffer.from('-WW0210-000000000042'))
  const [swarm] = new SelectedSwarmsWatch(
    model.store,
    [testInfoHash(1)],
    ALL_PEERS,
    formatSwarmRow,
  ).nextUpdate()!.peers
  const found = swarm!.peers.map(({ kind, endpointOrPeerId, seeder }) => [
    kind,
    Buffer.from(endpointOrPeerId).toString('latin1'),
    seeder,
  ])
  assert.deepEqual(found.slice(1), [['web', '-WW0210-000000000042', true]])
  assert.equal(found[0]![0], 'v4')
})

test('peers have the age of their last announce, and are sent again when an announce only renews it', () => {
  const model = new SwarmModel()
  const watch = new SelectedSwarmsWatch(model.store, [testInfoHash(1)], ALL_PEERS, formatSwarmRow)
  const nextAges = () => watch.nextUpdate()?.peers[0]?.peers.map((peer) => peer.announcedSecondsAgo)
  model.announcePeer(1, 1, 'leecher')
  model.advanceTime(160)
  model.announcePeer(1, 2, 'seeder')
  model.addWebPeer(1, Buffer.from('-WW0210-000000000042'))
  assert.deepEqual(nextAges(), [160, 0, null])
  model.advanceTime(32)
  assert.equal(nextAges(), undefined)
  model.refreshFirstPeer()
  assert.deepEqual(nextAges(), [0, 32, null])
})

test('peers are paginated, with a count of those not on the page', () => {
  const model = new SwarmModel()
  for (let port = 1; port <= 5; port++) model.announcePeer(1, port, 'leecher')
  const page = (firstPeerIndex: number, maxPeers: number) => {
    const [swarm] = new SelectedSwarmsWatch(
      model.store,
      [testInfoHash(1)],
      { firstPeerIndex, maxPeers },
      formatSwarmRow,
    ).nextUpdate()!.peers
    return {
      ports: swarm!.peers.map(({ endpointOrPeerId }) => Buffer.from(endpointOrPeerId).toString('hex')),
      more: swarm!.moreCount,
    }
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

test('a swarm that disappears between a scan and the next message is sent once it reappears', () => {
  const model = new SwarmModel()
  const changes = new SwarmChangeScanner(model.store)
  changes.scan()
  const watch = new AllSwarmsWatch(model.store, changes, new SwarmFilter(''), formatSwarmRow)
  assert.equal(watch.nextUpdate()!.reset, true)
  model.announcePeer(1, 1, 'seeder')
  changes.scan()
  model.announcePeer(1, 1, 'gone')
  assert.equal(watch.nextUpdate(), null)
  model.announcePeer(1, 1, 'seeder')
  changes.scan()
  assert.deepEqual(watch.nextUpdate()?.swarms, [expectedRowOf(model, 1)])
})

test('large updates are split into messages, and a watcher that missed too many removed swarms gets the full state again', () => {
  const model = new SwarmModel()
  const many = (kind: 'seeder' | 'gone', count: number): void => {
    for (let n = 0; n < count; n++) model.announcePeer(n, 1, kind)
  }
  many('seeder', 2500)
  const changes = new SwarmChangeScanner(model.store, 1000)
  changes.scan()
  const watch = new AllSwarmsWatch(model.store, changes, new SwarmFilter(''), formatSwarmRow)
  const client = new Client()
  const first = [watch.nextUpdate()!, watch.nextUpdate()!, watch.nextUpdate()!]
  assert.deepEqual(
    first.map(({ reset, more, swarms }) => [reset, more, swarms.length]),
    [
      [true, true, 1000],
      [false, true, 1000],
      [false, false, 500],
    ],
  )
  for (const update of first) client.apply(update)
  many('gone', 1200)
  changes.scan()
  many('seeder', 1200)
  changes.scan()
  const after = watch.nextUpdate()!
  assert.equal(after.reset, true)
  client.apply(after)
  while (client.rowsByInfoHash.size < 2500) client.apply(watch.nextUpdate()!)
  assert.equal(watch.nextUpdate(), null)
})

// Tests the intervals of browsers, and how the table follows those that join, fall silent and return.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { announceCount } from '../../announce/fixtures/counts.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import { APPLIED, REFUSED } from '../../threads/outcome.ts'
import { answerTo, FakeClient, Fixture, offers } from './fixtures/tracker.ts'
import { SHORT_WEB_INTERVALS_PER_SECOND, ShortIntervalBudget } from './peers/intervals.ts'

function joinMany(w: Fixture, count: number): FakeClient[] {
  return Array.from({ length: count }, (_, i) => {
    const client = new FakeClient(`9.${i >> 8}.${i & 255}.9`)
    w.nowMs += 10
    w.announce(client, `--p${i}`, { event: 'started' })
    return client
  })
}

test('the interval grows with the swarm, and with the time for which a peer stays alone', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  const interval = () => w.announce(ann, 'ann')[0]!.interval
  const lonelyIntervals = [0, 0, 0, 0, 20, 40, 60, 120, 120].map((seconds) => {
    w.nowMs += 1000 * seconds
    return interval()
  })
  assert.deepEqual(lonelyIntervals, [10, 10, 10, 10, 10, 30, 60, 120, 120])
  const intervals = [1, 49, 500].map((others) => joinMany(w, others) && interval())
  assert.deepEqual(intervals, [10, 50, 120])
})

test('a peer that applies a shorter interval one announce late is neither late nor expired', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  w.announce(ann, 'ann')
  w.nowMs += 240_000
  assert.equal(w.announce(ann, 'ann')[0]!.interval, 120)
  w.announce(new FakeClient(), 'bob', { event: 'started' })
  for (let i = 0; i < 3; i++) assert.equal(w.announce(ann, 'ann')[0]!.interval, 10)
  w.advanceSeconds(120)
  const peers = [...w.registry.peers()].map((peer) => [peer.infoHashAndPeerId.slice(20, 23), peer.isLate])
  assert.deepEqual(peers, [['ann', false]])
})

test('a page that reconnects while it waits for a long interval does not expire', (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  // It got this interval on an earlier socket.
  let seconds = 120
  for (let i = 0; i < 5; i++) {
    const responses = w.announce(ann, 'ann')
    w.advanceSeconds(seconds)
    seconds = [...responses, ...ann.takeReceived()].at(-1)!.interval as number
  }
  assert.deepEqual([w.swarmCounts, w.counts.expired], [[0, 1], 0])
})

test("a page's intervals grow with its swarms, and its first ones are taken back when it has very many", (t) => {
  const w = new Fixture(t)
  const ann = new FakeClient()
  const intervals = Array.from({ length: 42 }, (_, i) =>
    w.announce(ann, 'ann', offers(...'12345'), `${i}`.padEnd(20)).map(({ interval }) => interval),
  )
  assert.deepEqual(intervals.slice(0, 7), [[10], [10], [10], [14], [17], [20], [120]])
  assert.deepEqual(intervals.slice(39), [[120], Array(7).fill(120), [120]])
})

test('10,000 peers in small swarms share the budget evenly, and one network cannot use it up', () => {
  const simulate = (addressOf: (peer: number) => number) => {
    const budget = new ShortIntervalBudget()
    const peers = Array.from({ length: 10_000 }, (_, i) => ({ dueSecond: i % 100, interval: 0 }))
    let announceCount = 0
    for (let second = 0; second < 600; second++)
      for (const [i, peer] of peers.entries()) {
        if (peer.dueSecond !== second) continue
        peer.interval = budget.grant(addressOf(i), 10, 120, second * 1000)
        peer.dueSecond += peer.interval
        if (second >= 300) announceCount++
      }
    return { perSecond: announceCount / 300, intervals: peers.map(({ interval }) => interval) }
  }
  const { perSecond, intervals } = simulate((peer) => peer)
  assert.ok(Math.abs(perSecond / SHORT_WEB_INTERVALS_PER_SECOND - 1) < 0.05, `${perSecond} per second`)
  assert.ok(Math.min(...intervals) >= 45 && Math.max(...intervals) <= 55)
  assert.deepEqual(
    simulate((peer) => (peer < 100 ? peer + 1 : 0)).intervals.slice(0, 100),
    Array(100).fill(10),
  )
})

test('offers avoid peers that have missed an announce, and those expire', (t) => {
  const w = new Fixture(t, { storesPeerDetails: true })
  const silent = joinMany(w, 8)
  const [ann, bob] = [new FakeClient(), new FakeClient()]
  w.advanceSeconds(13)
  for (let round = 0; round < 7; round++) {
    w.announce(bob, 'bob')
    w.announce(ann, 'ann', offers('1'))
    assert.equal(bob.takeReceived().length, 1)
    assert.deepEqual(w.swarmCounts, [0, 10])
    w.advanceSeconds(10)
  }
  assert.deepEqual([w.swarmCounts, w.counts.expired], [[0, 2], silent.length])
})

test('a late peer that answers is preferred again, and stays so although it ignores its interval', (t) => {
  const w = new Fixture(t, { storesPeerDetails: true })
  const [slow, ann] = [new FakeClient(), new FakeClient()]
  w.announce(slow, 'slow')
  w.advanceSeconds(13)
  w.announce(ann, 'ann', offers('1'))
  w.announce(slow, 'slow', answerTo(slow.takeReceived()[0]!))
  joinMany(w, 8)
  w.advanceSeconds(60)
  for (let i = 0; i < 5; i++) w.announce(ann, 'ann', offers('1'))
  assert.equal(slow.takeReceived().length, 5)
})

test('an anonymous join waits for its commit only in a small swarm', (t) => {
  const w = new Fixture(t)
  const join = (name: string) => w.announce(new FakeClient(), name, { event: 'started', ...offers('1') })
  joinMany(w, 7)
  w.replica.commitResultToReport = null
  assert.deepEqual(join('ann'), [])
  w.replica.commitResultToReport = APPLIED
  w.commitPeerChangesAndRespondToClients()
  w.replica.commitResultToReport = null
  assert.equal(join('bob')[0]!.incomplete, 9)
  assert.deepEqual([announceCount(w.tracker.pipeline, 'served'), w.counts.offersDelivered], [1, 2])
})

test('a join that was served before its commit is stored although that commit fails at first', (t) => {
  const w = new Fixture(t)
  joinMany(w, 8)
  const [ann, bob] = [new FakeClient(), new FakeClient()]
  w.replica.commitResultToReport = REFUSED
  w.announce(ann, 'ann', offers('1'))
  w.announce(bob, 'bob', offers('1'))
  w.advanceSeconds(2)
  w.tracker.onClientClosed(bob)
  w.replica.commitResultToReport = APPLIED
  w.advanceSeconds(2)
  assert.deepEqual(w.swarmCounts, [0, 9])
})

for (const [change, takeBack] of [
  [{ denyClients: 'ann' }, { denyClients: '' }],
  [{ passkeys: 'required' }, { passkeys: 'off' }],
] as const)
  test(`a browser that ${Object.keys(change)} has removed returns with its next accepted announce`, (t) => {
    const w = new Fixture(t)
    const ann = new FakeClient()
    w.announce(ann, 'ann')
    w.replica.applyEntry(settingsEntry(change))
    w.advanceSeconds(2)
    assert.equal(w.replica.store.peerCount, 0)
    w.replica.applyEntry(settingsEntry(takeBack))
    w.announce(ann, 'ann')
    assert.deepEqual(w.swarmCounts, [0, 1])
  })

test('the upkeep visits no idle peer before it is due, except one for the heartbeat', (t) => {
  const w = new Fixture(t)
  for (const [i, client] of joinMany(w, 1000).entries()) w.announce(client, `--p${i}`)
  w.advanceSeconds(20)
  for (const [i, client] of [...w.registry.peers()].entries())
    w.announce(client.connections[0] as FakeClient, `--p${i}`)
  const admit = t.mock.method(w.tracker.pipeline, 'admit')
  w.advanceSeconds(60)
  assert.ok(admit.mock.callCount() < 150, `${admit.mock.callCount()} checks`)
})

test("another connection cannot shorten a peer's interval, which would make it expire", (t) => {
  const w = new Fixture(t)
  const [ann, impostor] = [new FakeClient(), new FakeClient()]
  for (let i = 0; i < 5; i++) {
    w.advanceSeconds(60)
    w.announce(ann, 'ann')
  }
  w.announce(impostor, 'impostor')
  w.announce(impostor, 'ann')
  w.tracker.onClientClosed(impostor)
  w.advanceSeconds(119)
  assert.deepEqual([w.swarmCounts, w.counts.expired], [[0, 1], 0])
})

test("only connections from a peer's own address lengthen its interval", (t) => {
  const intervalBeside = (address: string) => {
    const w = new Fixture(t)
    const ann = new FakeClient('8.1.1.1')
    w.announce(ann, 'ann', {}, 'o'.repeat(20))
    w.announce(ann, 'ann')
    for (let i = 0; i < 3; i++) w.announce(new FakeClient(address), 'ann')
    return w.announce(ann, 'ann', offers(...'12345'))[0]!.interval
  }
  assert.deepEqual([intervalBeside('8.1.1.1'), intervalBeside('6.6.6.6')], [120, 10])
})

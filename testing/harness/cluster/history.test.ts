// Tests the history checker of the cluster runs: consistent responses pass, and each kind of violation is
// detected.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { EVENT_COMPLETED, EVENT_NONE, EVENT_STARTED, EVENT_STOPPED } from '@skep/wire/tracker/udp-tracker.ts'
import { type ClientRequest, type Counts, History, NUM_WANT_ALL, type Peer } from './history.ts'

const BOUND_MS = 1000
const ADDRESS = '10.0.0.9'

/** Builds a history step by step. */
class HistoryBuilder {
  readonly history = new History(1, BOUND_MS)
  readonly peers: Peer[] = []

  peer(seeder = false): Peer {
    const peer = this.history.newPeer(0, ADDRESS, seeder)!
    this.peers.push(peer)
    return peer
  }

  print(peer: Peer, event: number, sentMs: number, replica = 'r0', numWant = 0): ClientRequest {
    const ask = { kind: 'announce', replica, torrents: [0], peer, event, numWant, sentMs } as const
    this.history.hasAnnounced(ask)
    return ask
  }

  /** Records an announce and its acknowledgement 10 ms later, with `counts` and no peers. */
  said(
    peer: Peer,
    event: number,
    sentMs: number,
    replica = 'r0',
    counts = { seeders: 0, leechers: 0 },
  ): void {
    this.response(this.print(peer, event, sentMs, replica), counts, [], sentMs + 10)
  }

  response(ask: ClientRequest, counts: Counts, shown: readonly Peer[], atMs: number, late = false): void {
    this.history.answered(ask, { kind: 'announce', counts, peers: shown }, atMs, late)
  }

  scraped(sentMs: number, seeders: number, leechers: number, completed = 0, replica = 'r1'): void {
    const ask = { kind: 'scrape', replica, torrents: [0], event: 0, numWant: 0, sentMs } as const
    this.history.answered(
      ask,
      { kind: 'scrape', counts: [{ seeders, leechers, completed }] },
      sentMs + 5,
      false,
    )
  }

  refuse(ask: ClientRequest, message = 'tracker cannot store this now'): void {
    this.history.answered(ask, { kind: 'error', message }, ask.sentMs + 5, false)
  }

  found(pattern?: RegExp): void {
    const { faults } = this.history
    if (pattern === undefined) assert.deepEqual(faults, [])
    else assert.match(faults.join('\n'), pattern)
    faults.length = 0
  }
}

test('an acknowledged join must be visible at once on its replica, and everywhere after the staleness bound', () => {
  const builder = new HistoryBuilder()
  builder.said(builder.peer(), EVENT_STARTED, 0)
  builder.scraped(500, 0, 0)
  builder.found()
  builder.scraped(500, 0, 0, 0, 'r0')
  builder.found(/r0 counts in swarm 0 0 peers, but 1 were acknowledged/)
  builder.scraped(1100, 0, 1)
  builder.found()
  builder.scraped(1100, 0, 0)
  builder.found(/r1 counts in swarm 0 0 peers/)
})

test('a full peer list must hold every other peer exactly once and no unknown peers', () => {
  const builder = new HistoryBuilder()
  const [one, two, requester] = [builder.peer(), builder.peer(), builder.peer()]
  builder.said(one, EVENT_STARTED, 0)
  builder.said(two, EVENT_STARTED, 0, 'r0', { seeders: 0, leechers: 1 })
  const counts = { seeders: 0, leechers: 3 }
  const ask = (): ClientRequest => builder.print(requester, EVENT_STARTED, 2000, 'r1', NUM_WANT_ALL)
  builder.response(ask(), counts, [one, two], 2010)
  builder.found()
  builder.response(ask(), counts, [one], 2010)
  builder.found(/r1 omitted the peer 10.0.0.9:2001 in swarm 0, which r0 acknowledged/)
  builder.response(ask(), counts, [one, two, two], 2010)
  builder.found(/twice/)
  builder.response(ask(), counts, [one, two, requester], 2010)
  builder.found(/returned the requesting peer/)
  builder.response(ask(), counts, [one, two, { ...one, port: 9999 }], 2010)
  builder.found(/which never announced/)
})

test('a stopped peer must not reappear unless one of its earlier announces was unanswered', () => {
  const builder = new HistoryBuilder()
  const [gone, requester] = [builder.peer(), builder.peer()]
  builder.said(gone, EVENT_STARTED, 0)
  builder.said(gone, EVENT_STOPPED, 2000)
  builder.scraped(2500, 0, 1)
  builder.found()
  builder.scraped(4000, 0, 1)
  builder.found(/at most 0 are possible/)
  builder.response(builder.print(requester, EVENT_STARTED, 4000), { seeders: 0, leechers: 1 }, [gone], 4010)
  builder.found(/who left through r0/)

  const other = new HistoryBuilder()
  const peer = other.peer()
  other.history.unanswered(other.print(peer, EVENT_STARTED, 0, 'r2'))
  other.said(peer, EVENT_STARTED, 7000, 'r0', { seeders: 0, leechers: 1 })
  other.said(peer, EVENT_STOPPED, 9000)
  other.scraped(20_000, 0, 1)
  other.scraped(20_000, 0, 0)
  other.found()
})

test('an unanswered stopped announce may or may not take effect', () => {
  const builder = new HistoryBuilder()
  const peer = builder.peer()
  builder.said(peer, EVENT_STARTED, 0)
  builder.history.unanswered(builder.print(peer, EVENT_STOPPED, 2000))
  builder.scraped(9000, 0, 0)
  builder.scraped(9000, 0, 1)
  builder.found()
  builder.scraped(9000, 0, 2)
  builder.found(/at most 1 are possible/)
})

test('a rejected join must not take effect', () => {
  const builder = new HistoryBuilder()
  const peer = builder.peer()
  builder.refuse(builder.print(peer, EVENT_STARTED, 0))
  builder.scraped(5000, 0, 0)
  builder.found()
  builder.scraped(5000, 0, 1)
  builder.found(/at most 0 are possible/)
  const ask = builder.print(builder.peer(), EVENT_STARTED, 6000, 'r0', NUM_WANT_ALL)
  builder.response(ask, { seeders: 0, leechers: 1 }, [peer], 6010)
  builder.found(/was rejected/)
  builder.refuse(builder.print(builder.peer(), EVENT_STARTED, 6000), 'connection ID is not valid')
  builder.found(/a valid connection ID was rejected/)
})

test('checks seeder, leecher and completion counts', () => {
  const builder = new HistoryBuilder()
  const [one, two] = [builder.peer(), builder.peer(true)]
  builder.said(one, EVENT_STARTED, 0)
  builder.said(two, EVENT_STARTED, 0, 'r0', { seeders: 0, leechers: 1 })
  builder.scraped(2000, 1, 1)
  builder.found()
  builder.scraped(2000, 2, 0)
  builder.found(/0 leechers, but 1 are/)
  builder.said(one, EVENT_COMPLETED, 3000, 'r0', { seeders: 2, leechers: 0 })
  builder.scraped(3500, 1, 1, 0)
  builder.scraped(5000, 2, 0, 1)
  builder.found()
  builder.scraped(5000, 1, 1, 1)
  builder.found(/1 seeders, but 2 are/)
  builder.scraped(5000, 2, 0, 0)
  builder.found(/0 completions, but 1 were acknowledged/)
  builder.scraped(5000, 2, 0, 2)
  builder.found(/2 completions, but only 1 were announced/)
})

test('a partitioned replica must not respond after its lease has expired', () => {
  const builder = new HistoryBuilder()
  builder.said(builder.peer(), EVENT_STARTED, 0, 'r1')
  builder.history.requireNoResponses('r1', 3000, 100)
  builder.scraped(2990, 0, 1)
  builder.scraped(4000, 0, 1, 0, 'r0')
  builder.found()
  builder.scraped(3200, 0, 1)
  builder.found(/r1 was partitioned, but responded to a request sent 200 ms after/)
  const early = { kind: 'scrape', replica: 'r1', torrents: [0], event: 0, numWant: 0, sentMs: 2900 } as const
  builder.history.answered(
    early,
    { kind: 'scrape', counts: [{ seeders: 0, leechers: 1, completed: 0 }] },
    3200,
    true,
  )
  builder.found(/responded 200 ms after its lease had expired/)
  builder.history.requireNoResponses('r1', undefined)
  builder.scraped(3300, 0, 1)
  builder.found()
})

test('a late response is checked but does not count as an acknowledgement', () => {
  const builder = new HistoryBuilder()
  const [peer, requester] = [builder.peer(), builder.peer()]
  builder.said(peer, EVENT_STARTED, 0)
  const ask = builder.print(requester, EVENT_NONE, 2000, 'r1', NUM_WANT_ALL)
  builder.history.unanswered(ask)
  builder.response(ask, { seeders: 0, leechers: 0 }, [], 30_000, true)
  builder.found(/omitted the peer/)
  assert.equal(requester.sinceMs, Infinity)
})

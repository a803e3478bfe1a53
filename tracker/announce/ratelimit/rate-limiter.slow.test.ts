// Tests the rate limiter with seeded client populations and simulated time: which clients are limited, and
// how many requests pass.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LIMIT_UPDATE_INTERVAL_MS, RateLimiter } from './rate-limiter.ts'

const RANDOM_SEEDS = [1, 2, 3]
const CAPACITY_PER_SECOND = 10_000

/** A simulated client. It sends requests at a constant average rate. */
type SimulatedClient = {
  readonly ipv4Address: number
  readonly requestsPerSecond: number
  readonly torrentId?: number
}
type RequestCounts = { sentCount: number; rejectedCount: number }

/** Returns an IPv4 address as a word in network order: the first octet is the low byte. */
function ipv4Word(a: number, b: number, c: number, d: number): number {
  return a | (b << 8) | (c << 16) | (d << 24)
}

function createSimulation(seed: number) {
  let state = seed * 2654435761
  const random = (): number => {
    state = (Math.imul(state, 1664525) + 1013904223) | 0
    return (state >>> 0) / 2 ** 32
  }
  const limiter = new RateLimiter(CAPACITY_PER_SECOND, seed)
  let nowMs = 1e6
  /**
   * Simulates `seconds` of traffic in which each group sends at its total rate from randomly chosen members.
   * Returns the request counts by group.
   */
  const play = (
    seconds: number,
    groups: Record<string, readonly SimulatedClient[]>,
  ): Record<string, RequestCounts> => {
    const outcomes: Record<string, RequestCounts> = {}
    const due: Record<string, number> = {}
    for (const name in groups) {
      outcomes[name] = { sentCount: 0, rejectedCount: 0 }
      due[name] =
        groups[name]!.reduce((sum, { requestsPerSecond }) => sum + requestsPerSecond, 0) *
        (LIMIT_UPDATE_INTERVAL_MS / 4000)
    }
    for (const end = nowMs + seconds * 1000; nowMs < end; nowMs += LIMIT_UPDATE_INTERVAL_MS / 4) {
      limiter.recalculateLimitIfDue(nowMs, 0)
      for (const name in groups) {
        const group = groups[name]!
        for (let n = Math.floor(due[name]! + random()); n > 0; n--) {
          const { ipv4Address: from, torrentId = 0 } = group[Math.floor(random() * group.length)]!
          outcomes[name]!.sentCount++
          if (!limiter.admitAddress(from, 0, false, torrentId, false)) outcomes[name]!.rejectedCount++
        }
      }
    }
    return outcomes
  }
  return { limiter, play }
}

function makeClients(count: number, client: (i: number) => SimulatedClient): SimulatedClient[] {
  return Array.from({ length: count }, (_, i) => client(i))
}

const honestClients = makeClients(20_000, (i) => ({
  ipv4Address: ipv4Word(10, i >> 8, i & 255, 7),
  requestsPerSecond: 0.1,
  torrentId: 1 + (i % 5000),
}))
const floodClients = makeClients(1000, (i) => ({
  ipv4Address: ipv4Word(20, i >> 4, i & 255, 9),
  requestsPerSecond: 100,
  torrentId: 1 + (i % 5000),
}))

for (const seed of RANDOM_SEEDS) {
  test(`rate-limits a flood from 1,000 addresses and serves all other clients (seed ${seed})`, () => {
    // A NAT with 500 users, each announcing ten torrents every half hour.
    const nat = [{ ipv4Address: ipv4Word(30, 1, 2, 3), requestsPerSecond: 2.8 }]
    const { play } = createSimulation(seed)
    play(60, { honest: honestClients, nat })
    const { flood: flooded, ...others } = play(30, { honest: honestClients, nat, flood: floodClients })
    for (const name in others) assert.equal(others[name]!.rejectedCount, 0, name)
    const admitted = (flooded!.sentCount - flooded!.rejectedCount) / 30
    assert.ok(admitted < CAPACITY_PER_SECOND / 2, `${admitted} requests per second were admitted`)
  })

  test(`rate-limits a /24 network whose 250 addresses together exceed the capacity (seed ${seed})`, () => {
    const near = makeClients(250, (i) => ({ ipv4Address: ipv4Word(40, 1, 1, i), requestsPerSecond: 80 }))
    const { play } = createSimulation(seed)
    const outcomes = play(20, { honest: honestClients, near })
    assert.equal(outcomes.honest!.rejectedCount, 0)
    assert.ok(outcomes.near!.rejectedCount / outcomes.near!.sentCount > 0.7)
  })

  test(`rate-limits a flash crowd on one torrent and serves other torrents (seed ${seed})`, () => {
    const swarm = makeClients(60_000, (i) => ({
      ipv4Address: ipv4Word(50 + (i >> 16), i >> 8, i & 255, 1),
      requestsPerSecond: 0.5,
      torrentId: 77_777,
    }))
    const { play } = createSimulation(seed)
    const outcomes = play(20, { honest: honestClients, swarm })
    assert.equal(outcomes.honest!.rejectedCount, 0)
    assert.ok(outcomes.swarm!.rejectedCount / outcomes.swarm!.sentCount > 0.5)
  })
}

test('lets one address use all spare capacity, and lifts limits after a flood ends', () => {
  const { play, limiter } = createSimulation(1)
  const one = [{ ipv4Address: ipv4Word(60, 0, 0, 1), requestsPerSecond: CAPACITY_PER_SECOND * 0.9 }]
  assert.equal(play(10, { one }).one!.rejectedCount, 0)
  play(5, { one, flood: floodClients })
  assert.ok(limiter.isLimiting)
  play(30, { honest: honestClients })
  assert.ok(!limiter.isLimiting)
  assert.equal(play(1, { one }).one!.rejectedCount, 0)
})

test('limits a flood in its first second, before its addresses have accumulated high request counts', () => {
  const { play } = createSimulation(1)
  play(10, { honest: honestClients })
  const outcomes = play(1, { honest: honestClients, flood: floodClients })
  const each = (outcomes.flood!.sentCount - outcomes.flood!.rejectedCount) / floodClients.length
  assert.ok(each < 6, `${each} requests per address were admitted`)
  assert.equal(outcomes.honest!.rejectedCount, 0)
})

test('rejects almost all of a flood that only slightly exceeds capacity', () => {
  const { play } = createSimulation(1)
  const slight = floodClients.map((client) => ({ ...client, requestsPerSecond: 12 }))
  play(10, { honest: honestClients, slight })
  const { sentCount, rejectedCount } = play(10, { honest: honestClients, slight }).slight!
  assert.ok(rejectedCount / sentCount > 0.9, `${rejectedCount} of ${sentCount} requests were rate-limited`)
})

test('in a reconnect storm of clients with ten torrents each, no request is rate-limited after the first 1.2 s', () => {
  const limiter = new RateLimiter(CAPACITY_PER_SECOND, 1)
  for (let ms = 0, client = 0; ms < 5000; ms++) {
    limiter.recalculateLimitIfDue(ms, 0)
    for (const end = client + 2; client < end; client++)
      for (let i = 0; i < 10; i++) {
        const admitted = limiter.admitAddress(
          ipv4Word(70, client >> 8, client & 255, 1),
          0,
          false,
          client * 10 + i,
          false,
        )
        assert.ok(admitted || ms < 1200, `rate-limited after ${ms} ms`)
      }
  }
})

// Tests the rate limiter with seeded client populations and simulated time: which clients are limited, and
// how many requests pass.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LIMIT_UPDATE_MS, RateLimiter } from './rate-limiter.ts'

const SEEDS = [1, 2, 3]
const CHANGES_PER_SECOND = 10_000

/** A simulated client. `rate` is in requests per second. */
type Client = { readonly address: number; readonly rate: number; readonly torrent?: number }
type Outcome = { requests: number; rejectedCount: number }

/** Returns an IPv4 address as a word in network order: the first octet is the low byte. */
const ipv4Word = (a: number, b: number, c: number, d: number): number => a | (b << 8) | (c << 16) | (d << 24)

function createSimulation(seed: number) {
  let state = seed * 2654435761
  const random = (): number => {
    state = (Math.imul(state, 1664525) + 1013904223) | 0
    return (state >>> 0) / 2 ** 32
  }
  const limiter = new RateLimiter(CHANGES_PER_SECOND, seed)
  let nowMs = 1e6
  /**
   * Simulates `seconds` of traffic in which each group sends at its total rate from randomly chosen members.
   * Returns the request counts by group.
   */
  const play = (seconds: number, groups: Record<string, readonly Client[]>): Record<string, Outcome> => {
    const outcomes: Record<string, Outcome> = {}
    const due: Record<string, number> = {}
    for (const name in groups) {
      outcomes[name] = { requests: 0, rejectedCount: 0 }
      due[name] = groups[name]!.reduce((sum, { rate }) => sum + rate, 0) * (LIMIT_UPDATE_MS / 4000)
    }
    for (const end = nowMs + seconds * 1000; nowMs < end; nowMs += LIMIT_UPDATE_MS / 4) {
      limiter.update(nowMs, 0)
      for (const name in groups) {
        const group = groups[name]!
        for (let n = Math.floor(due[name]! + random()); n > 0; n--) {
          const { address: from, torrent = 0 } = group[Math.floor(random() * group.length)]!
          outcomes[name]!.requests++
          if (!limiter.admit(from, 0, false, torrent, 1)) outcomes[name]!.rejectedCount++
        }
      }
    }
    return outcomes
  }
  return { budget: limiter, play }
}

const makeClients = (count: number, client: (i: number) => Client): Client[] =>
  Array.from({ length: count }, (_, i) => client(i))
const honestClients = makeClients(20_000, (i) => ({
  address: ipv4Word(10, i >> 8, i & 255, 7),
  rate: 0.1,
  torrent: 1 + (i % 5000),
}))
const floodClients = makeClients(1000, (i) => ({
  address: ipv4Word(20, i >> 4, i & 255, 9),
  rate: 100,
  torrent: 1 + (i % 5000),
}))

for (const seed of SEEDS) {
  test(`rate-limits a flood from 1,000 addresses and serves all other clients (seed ${seed})`, () => {
    // A NAT with 500 users, each announcing ten torrents every half hour.
    const nat = [{ address: ipv4Word(30, 1, 2, 3), rate: 2.8 }]
    const { play } = createSimulation(seed)
    play(60, { honest: honestClients, nat })
    const { flood: flooded, ...others } = play(30, { honest: honestClients, nat, flood: floodClients })
    for (const name in others) assert.equal(others[name]!.rejectedCount, 0, name)
    const admitted = (flooded!.requests - flooded!.rejectedCount) / 30
    assert.ok(admitted < CHANGES_PER_SECOND / 2, `${admitted} requests per second were admitted`)
  })

  test(`rate-limits a /24 in which every address sends a moderate excess (seed ${seed})`, () => {
    const near = makeClients(250, (i) => ({ address: ipv4Word(40, 1, 1, i), rate: 80 }))
    const { play } = createSimulation(seed)
    const outcomes = play(20, { honest: honestClients, near })
    assert.equal(outcomes.honest!.rejectedCount, 0)
    assert.ok(outcomes.near!.rejectedCount / outcomes.near!.requests > 0.7)
  })

  test(`rate-limits a flash crowd on one torrent and serves other torrents (seed ${seed})`, () => {
    const swarm = makeClients(60_000, (i) => ({
      address: ipv4Word(50 + (i >> 16), i >> 8, i & 255, 1),
      rate: 0.5,
      torrent: 77_777,
    }))
    const { play } = createSimulation(seed)
    const outcomes = play(20, { honest: honestClients, swarm })
    assert.equal(outcomes.honest!.rejectedCount, 0)
    assert.ok(outcomes.swarm!.rejectedCount / outcomes.swarm!.requests > 0.5)
  })
}

test('keeps admitting some retries from an address that stays over the per-swarm limit', () => {
  const limiter = new RateLimiter(Number.POSITIVE_INFINITY, 1)
  let admitted = 0
  for (let second = 0; second < 12 * 3600; second++) {
    limiter.update(second * 1000, 0)
    for (let i = 0; i < 2; i++)
      if (limiter.admit(0x05060708, 0, false, 77, 1) && second > 11 * 3600) admitted++
  }
  assert.ok(admitted > 2000, `${admitted} of 7,200 in the last hour`)
})

test('enforces the per-address peer limit when the table is nearly full', () => {
  const { play, budget: limiter } = createSimulation(1)
  const one = makeClients(10, (torrent) => ({
    address: ipv4Word(60, 0, 0, 1),
    rate: 20,
    torrent: 1 + torrent,
  }))
  assert.equal(play(20, { one, honest: honestClients }).one!.rejectedCount, 0)
  limiter.maxChangesPerAddress = 5000
  const outcomes = play(20, { one, honest: honestClients })
  assert.equal(outcomes.honest!.rejectedCount, 0)
  assert.ok(Math.abs(outcomes.one!.requests - outcomes.one!.rejectedCount - 1000) < 100)
})

test('lets one address use all spare capacity, and lifts limits after a flood ends', () => {
  const { play, budget: limiter } = createSimulation(1)
  const one = [{ address: ipv4Word(60, 0, 0, 1), rate: CHANGES_PER_SECOND * 0.9 }]
  assert.equal(play(10, { one }).one!.rejectedCount, 0)
  play(5, { one, flood: floodClients })
  assert.ok(limiter.isLimiting)
  play(30, { honest: honestClients })
  assert.ok(!limiter.isLimiting)
  assert.equal(play(1, { one }).one!.rejectedCount, 0)
})

test("caps one public address's share of a swarm without limiting a NAT with 500 users", () => {
  const { play } = createSimulation(1)
  const attacker = [{ address: ipv4Word(60, 0, 0, 1), rate: 100, torrent: 5 }]
  // Each user starts, completes, stops and starts again within the hour.
  const nat = [{ address: ipv4Word(60, 0, 0, 2), rate: 20, torrent: 5 }]
  const lab = [{ address: ipv4Word(192, 168, 0, 2), rate: 100, torrent: 5 }]
  const outcomes = play(100, { thief: attacker, nat, lab, honest: honestClients })
  assert.ok(Math.abs(outcomes.thief!.requests - outcomes.thief!.rejectedCount - 4096) < 50)
  assert.deepEqual(
    [outcomes.nat!.rejectedCount, outcomes.lab!.rejectedCount, outcomes.honest!.rejectedCount],
    [0, 0, 0],
  )
})

test('limits a flood from its onset, before its addresses have high counts', () => {
  const { play } = createSimulation(1)
  play(10, { honest: honestClients })
  const outcomes = play(1, { honest: honestClients, flood: floodClients })
  const each = (outcomes.flood!.requests - outcomes.flood!.rejectedCount) / floodClients.length
  assert.ok(each < 6, `${each} requests per address were admitted`)
  assert.equal(outcomes.honest!.rejectedCount, 0)
})

test('rejects almost all of a flood that only slightly exceeds capacity', () => {
  const { play } = createSimulation(1)
  const slight = floodClients.map((client) => ({ ...client, rate: 12 }))
  play(10, { honest: honestClients, slight })
  const { requests, rejectedCount } = play(10, { honest: honestClients, slight }).slight!
  assert.ok(rejectedCount / requests > 0.9, `${rejectedCount} of ${requests} requests were rate-limited`)
})

test('stops limiting a reconnect storm of clients with ten torrents each after 1.2 s', () => {
  const limiter = new RateLimiter(CHANGES_PER_SECOND, 1)
  for (let ms = 0, client = 0; ms < 5000; ms++) {
    limiter.update(ms, 0)
    for (const end = client + 2; client < end; client++)
      for (let i = 0; i < 10; i++) {
        const admitted = limiter.admit(
          ipv4Word(70, client >> 8, client & 255, 1),
          0,
          false,
          client * 10 + i,
          1,
        )
        assert.ok(admitted || ms < 1200, `rate-limited after ${ms} ms`)
      }
  }
})

// Crowds with seeds against the budget: who is refused, and how much gets through. Time is a number.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Budget, LOOK_MS } from './budget.ts'

const SEEDS = [1, 2, 3]
const PER_SECOND = 10_000

/** Somebody's rate, requests a second, and who it is. */
type Asker = { readonly address: number; readonly rate: number; readonly torrent?: number }
type Fate = { asked: number; refused: number }

/** A network-order word: its first byte is the low one. */
const address = (a: number, b: number, c: number, d: number): number => a | (b << 8) | (c << 16) | (d << 24)

function crowd(seed: number) {
  let state = seed * 2654435761
  const chance = (): number => {
    state = (Math.imul(state, 1664525) + 1013904223) | 0
    return (state >>> 0) / 2 ** 32
  }
  const budget = new Budget(PER_SECOND, seed)
  let nowMs = 1e6
  /** Everybody asks at their rates, in chance order, for so long. */
  const play = (seconds: number, groups: Record<string, readonly Asker[]>): Record<string, Fate> => {
    const fates: Record<string, Fate> = {}
    const due: Record<string, number> = {}
    for (const name in groups) {
      fates[name] = { asked: 0, refused: 0 }
      due[name] = groups[name]!.reduce((sum, { rate }) => sum + rate, 0) * (LOOK_MS / 4000)
    }
    for (const end = nowMs + seconds * 1000; nowMs < end; nowMs += LOOK_MS / 4) {
      budget.look(nowMs, 0)
      for (const name in groups) {
        const group = groups[name]!
        for (let n = Math.floor(due[name]! + chance()); n > 0; n--) {
          const { address: from, torrent = 0 } = group[Math.floor(chance() * group.length)]!
          fates[name]!.asked++
          if (!budget.grants(from, 0, false, torrent, 1)) fates[name]!.refused++
        }
      }
    }
    return fates
  }
  return { budget, play }
}

const many = (count: number, asker: (i: number) => Asker): Asker[] =>
  Array.from({ length: count }, (_, i) => asker(i))
const honest = many(20_000, (i) => ({
  address: address(10, i >> 8, i & 255, 7),
  rate: 0.1,
  torrent: 1 + (i % 5000),
}))
const flood = many(1000, (i) => ({
  address: address(20, i >> 4, i & 255, 9),
  rate: 100,
  torrent: 1 + (i % 5000),
}))

for (const seed of SEEDS) {
  test(`a flood from a thousand addresses is refused, nobody else is (seed ${seed})`, () => {
    // 500 people behind one address, ten torrents each, every half hour; and an evening begins there.
    const nat = [{ address: address(30, 1, 2, 3), rate: 2.8 }]
    const { play } = crowd(seed)
    play(60, { honest, nat })
    const { flood: flooded, ...others } = play(30, { honest, nat, flood })
    for (const name in others) assert.equal(others[name]!.refused, 0, name)
    const through = (flooded!.asked - flooded!.refused) / 30
    assert.ok(through < PER_SECOND / 2, `${through} a second get through`)
  })

  test(`a network whose addresses all ask for a little too much (seed ${seed})`, () => {
    const near = many(250, (i) => ({ address: address(40, 1, 1, i), rate: 80 }))
    const { play } = crowd(seed)
    const fates = play(20, { honest, near })
    assert.equal(fates.honest!.refused, 0)
    assert.ok(fates.near!.refused / fates.near!.asked > 0.7)
  })

  test(`half the world joins one torrent: others go on (seed ${seed})`, () => {
    const swarm = many(60_000, (i) => ({
      address: address(50 + (i >> 16), i >> 8, i & 255, 1),
      rate: 0.5,
      torrent: 77_777,
    }))
    const { play } = crowd(seed)
    const fates = play(20, { honest, swarm })
    assert.equal(fates.honest!.refused, 0)
    assert.ok(fates.swarm!.refused / fates.swarm!.asked > 0.5)
  })
}

test('people behind one address who are refused come again, and a share of them is let in for ever', () => {
  const budget = new Budget(Number.POSITIVE_INFINITY, 1)
  let granted = 0
  for (let second = 0; second < 12 * 3600; second++) {
    budget.look(second * 1000, 0)
    for (let i = 0; i < 2; i++)
      if (budget.grants(0x05060708, 0, false, 77, 1) && second > 11 * 3600) granted++
  }
  assert.ok(granted > 2000, `${granted} of 7,200 in the last hour`)
})

test('of a table that is nearly full nobody gets more than a share', () => {
  const { play, budget } = crowd(1)
  const one = many(10, (torrent) => ({ address: address(60, 0, 0, 1), rate: 20, torrent: 1 + torrent }))
  assert.equal(play(20, { one, honest }).one!.refused, 0)
  budget.ownedMost = 5000
  const fates = play(20, { one, honest })
  assert.equal(fates.honest!.refused, 0)
  assert.ok(Math.abs(fates.one!.asked - fates.one!.refused - 1000) < 100)
})

test('while there is enough, one address may have it all; afterwards all is forgiven', () => {
  const { play, budget } = crowd(1)
  const one = [{ address: address(60, 0, 0, 1), rate: PER_SECOND * 0.9 }]
  assert.equal(play(10, { one }).one!.refused, 0)
  play(5, { one, flood })
  assert.ok(budget.scarce)
  play(30, { honest })
  assert.ok(!budget.scarce)
  assert.equal(play(1, { one }).one!.refused, 0)
})

test('one address has a share of a swarm at most; 500 people behind one have theirs', () => {
  const { play } = crowd(1)
  const thief = [{ address: address(60, 0, 0, 1), rate: 100, torrent: 5 }]
  // Each comes, completes, leaves and comes again within the hour.
  const nat = [{ address: address(60, 0, 0, 2), rate: 20, torrent: 5 }]
  const lab = [{ address: address(192, 168, 0, 2), rate: 100, torrent: 5 }]
  const fates = play(100, { thief, nat, lab, honest })
  assert.ok(Math.abs(fates.thief!.asked - fates.thief!.refused - 4096) < 50)
  assert.deepEqual([fates.nat!.refused, fates.lab!.refused, fates.honest!.refused], [0, 0, 0])
})

test('a flood that has just begun does not get all that each of its addresses has free', () => {
  const { play } = crowd(1)
  play(10, { honest })
  const fates = play(1, { honest, flood })
  const each = (fates.flood!.asked - fates.flood!.refused) / flood.length
  assert.ok(each < 6, `${each} of each address get through`)
  assert.equal(fates.honest!.refused, 0)
})

test('a flood of little more than there is room for is held whole', () => {
  const { play } = crowd(1)
  const slight = flood.map((asker) => ({ ...asker, rate: 12 }))
  play(10, { honest, slight })
  const { asked, refused } = play(10, { honest, slight }).slight!
  assert.ok(refused / asked > 0.9, `${refused} of ${asked} are held`)
})

test('clients that all come back at once, with ten torrents each, are no flood for long', () => {
  const budget = new Budget(PER_SECOND, 1)
  for (let ms = 0, client = 0; ms < 5000; ms++) {
    budget.look(ms, 0)
    for (const end = client + 2; client < end; client++)
      for (let i = 0; i < 10; i++) {
        const granted = budget.grants(address(70, client >> 8, client & 255, 1), 0, false, client * 10 + i, 1)
        assert.ok(granted || ms < 1200, `refused after ${ms} ms`)
      }
  }
})

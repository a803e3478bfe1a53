// Tests the detection of stale and duplicate incarnations: contradictions, whose rejection is final, and
// persistence.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import { decodeHello, encodeHello, type IncarnationInfo } from '../transport/frames/frame-body.ts'
import {
  checkHeartbeatCommit,
  type IncarnationContext,
  IncarnationRegistry,
  IncarnationRejected,
  type KnownIncarnation,
  parseIncarnations,
} from './incarnations.ts'

const life = (nonce: string, incarnation: number, began: number, lastIndex = 10): IncarnationInfo => ({
  ...{ nonce, incarnation, began, lastIndex },
})
const facts = (change: Partial<IncarnationContext> = {}): IncarnationContext => ({
  ...{ name: 'r2', leads: true, leader: false, match: 0, other: null },
  ...change,
})
const SELF = 1
const newRegistry = (stored: Uint8Array | null = null): IncarnationRegistry =>
  new IncarnationRegistry(SELF, life('self', 1, 0), stored)
/** Returns a registry that knows incarnation 4 of member 2, with 50 synced batches. */
const registryWithMember = (): IncarnationRegistry => {
  const lives = newRegistry()
  assert.equal(lives.judge(2, life('a', 4, 40), facts()), null)
  lives.told([{ id: 2, nonce: 'a', incarnation: 4, batch: 50 }], null)
  return lives
}

const CASES: readonly (readonly [string, IncarnationInfo | null, Partial<IncarnationContext>, string])[] = [
  ['the same incarnation reconnects', life('a', 4, 40), {}, 'in'],
  ['the same incarnation, which has acknowledged more entries than it started with', life('a', 4, 40), { match: 90 }, 'in'],
  ['the next incarnation, with all synced batches', life('b', 5, 50), {}, 'in'],
  ['a later incarnation, where the intermediate ones connected to other members', life('b', 9, 77), {}, 'in'],
  ['an older release, which sends no incarnation details', null, { match: 90 }, 'in'],
  ['a copy that lacks one synced batch', life('b', 5, 49), {}, 'older life, final'],
  ['an old copy that kept running on its own', life('b', 3, 60), {}, 'older life, final'],
  ['a second incarnation 4, from a copied directory', life('b', 4, 60), {}, 'older life, final'],
  [
    'a log that ends before the acknowledged index',
    life('b', 5, 50, 10),
    { match: 11 },
    'older life, final',
  ],
  ['a log that reaches the acknowledged index', life('b', 5, 50, 11), { match: 11 }, 'in'],
  ['a copy that connects to a follower', life('b', 5, 49), { leads: false }, 'older life'],
  [
    'a copy of the connected leader',
    life('b', 5, 49),
    { leads: false, leader: true, other: { alive: false } },
    'older life, final',
  ],
  ['a duplicate whose original may have exited', life('b', 5, 50), { other: { alive: false } }, 'held'],
  ['a duplicate whose original responds', life('b', 5, 50), { other: { alive: true } }, 'doubled, final'],
  [
    'a duplicate whose original responds to a follower',
    life('b', 5, 50),
    { leads: false, other: { alive: true } },
    'doubled',
  ],
  [
    'a duplicate of the leader',
    life('b', 5, 50),
    { leads: false, leader: true, other: { alive: true } },
    'doubled, final',
  ],
]

for (const [what, dials, change, expected] of CASES)
  test(`${what}: ${expected}`, () => {
    const rejection = registryWithMember().judge(2, dials, facts(change))
    const verdict =
      rejection === null ? 'in' : `${rejection.code}${rejection.final === true ? ', final' : ''}`
    assert.equal(verdict, expected)
    if (rejection !== null && rejection.code !== 'held')
      assert.match(rejection.sentence, /^"r2" \(member 2\) is running .*will not vote or serve requests.*--join/)
  })

test('a follower admits a new incarnation provisionally, and the leader decides which one is current', () => {
  const lives = registryWithMember()
  const follows = facts({ leads: false })
  assert.equal(lives.judge(2, life('b', 5, 50), follows), null)
  assert.equal(lives.of(2)!.nonce, 'a')
  // The recorded incarnation is still admitted if it reconnects.
  assert.equal(lives.judge(2, life('a', 4, 40), follows), null)
  // Only the leader's report can change the current incarnation.
  const report: KnownIncarnation = { id: 2, nonce: 'b', incarnation: 5, batch: 60 }
  assert.deepEqual(lives.told([report], null), [])
  assert.equal(lives.of(2)!.nonce, 'a')
  assert.deepEqual(lives.told([report], { id: 1, term: 3 }), [2])
  assert.deepEqual(lives.of(2), report)
  assert.equal(lives.judge(2, life('a', 4, 40), follows)!.code, 'older life')
})

test('a new leader adopts the incarnations that it admitted as a follower', () => {
  const lives = registryWithMember()
  lives.judge(2, life('b', 5, 50), facts({ leads: false }))
  lives.onLeadershipChange(true, () => true)
  assert.deepEqual(lives.of(2), { id: 2, nonce: 'b', incarnation: 5, batch: 50 })
  assert.equal(lives.unsaved, 'now')
})

test('a new leader does not adopt a provisionally admitted copy that has disconnected', () => {
  const lives = registryWithMember()
  lives.judge(2, life('copy', 5, 50), facts({ leads: false }))
  lives.onLeadershipChange(true, (id, nonce) => id === 2 && nonce !== 'copy')
  assert.equal(lives.of(2)!.nonce, 'a')
  assert.equal(lives.judge(2, life('a', 4, 40), facts()), null, 'the original is still admitted')
})

test('a report from a copy of the leader is ignored within the same term', () => {
  const lives = registryWithMember()
  const report = (nonce: string): KnownIncarnation => ({
    id: 2,
    nonce,
    incarnation: nonce === 'a' ? 4 : 5,
    batch: 60,
  })
  lives.told([report('a')], { id: 2, term: 3 })
  assert.deepEqual(lives.told([report('copy')], { id: 2, term: 3 }), [])
  assert.equal(lives.of(2)!.nonce, 'a')
  // The member restarted and was elected in a later term.
  lives.told([report('b')], { id: 2, term: 4 })
  assert.equal(lives.of(2)!.nonce, 'b')
})

test('recorded incarnations survive a restart, and a corrupt record is ignored', () => {
  const stored = registryWithMember().encode()
  assert.equal(newRegistry(stored).judge(2, life('b', 5, 49), facts())!.code, 'older life')
  for (let at = 0; at < stored.length; at++) {
    const corrupt = Uint8Array.from(stored)
    corrupt[at]! ^= 1
    assert.equal(newRegistry(corrupt).of(2), null)
  }
  assert.equal(newRegistry(new Uint8Array()).of(2), null)
})

test('a permanently rejected data directory fails at the next start', () => {
  const lives = newRegistry()
  lives.condemn('because')
  assert.throws(() => newRegistry(lives.encode()), new IncarnationRejected('because'))
})

test('a heartbeat with a commit index beyond the log yields an error message instead of a panic', () => {
  // raftpb.Message: type 8, term 3, commit 9.
  const heartbeat = Uint8Array.of(0x08, 8, 0x10, 1, 0x18, 2, 0x20, 3, 0x40, 9)
  assert.equal(checkHeartbeatCommit(heartbeat, { term: 3, lastIndex: 9 }), '')
  assert.equal(checkHeartbeatCommit(heartbeat, { term: 4, lastIndex: 8 }), '')
  assert.match(
    checkHeartbeatCommit(heartbeat, { term: 3, lastIndex: 8 }),
    /ends at entry 8, .*acknowledged entry 9/,
  )
})

test('hello frames with and without incarnation details decode in both versions', () => {
  const old = { clusterId: 'c', from: 2, to: 1, name: 'r2', channel: 0, level: 1, incarnation: 3, dial: 4 }
  assert.deepEqual(decodeHello(encodeHello(old)), old)
  const told = { ...old, life: life('ab', 3, 7) }
  assert.deepEqual(decodeHello(encodeHello(told)), told)
  // Version 0.1.0 accepts any object that has the fields it knows.
  assert.deepEqual(JSON.parse(new TextDecoder().decode(encodeHello(told))), told)
  const odd = { ...old, life: { nonce: 7 } as unknown as IncarnationInfo }
  assert.deepEqual(decodeHello(encodeHello(odd)), old)
})

test('a data directory that is never rolled back is never rejected, across restarts and leader changes', () => {
  const step = fc.record({
    writes: fc.nat(20),
    restarts: fc.boolean(),
    leads: fc.boolean(),
    heard: fc.boolean(),
  })
  fc.assert(
    fc.property(fc.array(step, { maxLength: 40 }), (steps) => {
      const lives = newRegistry()
      let [batch, incarnation, nonce] = [0, 0, '']
      let began = 0
      for (const { writes, restarts, leads, heard } of [
        { writes: 1, restarts: true, leads: true, heard: false },
        ...steps,
      ]) {
        if (restarts) {
          began = batch
          nonce = `n${++incarnation}`
          batch += 2
          lives.onLeadershipChange(leads, () => true)
        }
        assert.equal(lives.judge(2, life(nonce, incarnation, began, batch), facts({ leads })), null)
        batch += writes
        if (heard) lives.told([{ id: 2, nonce, incarnation, batch }], null)
      }
    }),
  )
})

test('malformed incarnation records are dropped', () => {
  const good = { id: 2, nonce: 'a', incarnation: 1, batch: 3 }
  assert.deepEqual(parseIncarnations([good, null, 7, { ...good, batch: -1 }, { ...good, nonce: 5 }]), [good])
  assert.deepEqual(parseIncarnations('x'), [])
})

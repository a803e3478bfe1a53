// Tests advertised addresses: the current incarnation's address wins, and only differences from the directory
// are reported.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { IncarnationInfo } from '../transport/frames/frame-body.ts'
import { directoryOf } from './directory.ts'
import { IncarnationRegistry } from './incarnations.ts'
import { type AdvertisedAddress, AdvertisedAddresses } from './advertised-addresses.ts'

const HERE = directoryOf([
  { id: 1, name: 'r0', address: '10.0.0.1:5560' },
  { id: 2, name: 'r1', address: '10.0.0.2:5560' },
])
const SELF = 2
const LEADER = 3

const info = (nonce: string, incarnation: number): IncarnationInfo => ({
  nonce,
  incarnation,
  began: 0,
  lastIndex: 0,
})
const advertised = (nonce: string, incarnation: number, address: string): AdvertisedAddress => ({
  id: 1,
  nonce,
  incarnation,
  address,
})
const setUp = () => {
  const registry = new IncarnationRegistry(SELF, info('self', 1), null)
  const counts = (nonce: string, incarnation: number): void => {
    registry.mergeReport([{ id: 1, nonce, incarnation, batch: 0 }], { id: 3, term: 1 })
  }
  return { counts, w: new AdvertisedAddresses((s) => registry.incarnationState(s)) }
}

test("a member's new address is reported until the directory has it", () => {
  const { w, counts } = setUp()
  counts('a', 4)
  w.record(HERE, advertised('a', 4, '10.0.0.1:5560'))
  assert.deepEqual(w.changed(HERE, LEADER), [])
  const moved = advertised('b', 5, '10.0.0.1:5570')
  w.record(HERE, moved)
  counts('b', 5)
  assert.deepEqual(w.changed(HERE, LEADER), [moved])
  // An incarnation's first address is kept, and earlier incarnations are ignored.
  w.record(HERE, advertised('b', 5, '10.0.0.9:1'))
  w.record(HERE, advertised('a', 4, '10.0.0.9:1'))
  assert.deepEqual(w.changed(HERE, LEADER), [moved])
  const agreed = directoryOf([{ id: 1, name: 'r0', address: '10.0.0.1:5570' }])
  assert.deepEqual(w.changed(agreed, LEADER), [])
  w.record(HERE, advertised('c', 6, '10.0.0.1:5560'))
  counts('c', 6)
  assert.deepEqual(w.changed(HERE, LEADER), [])
})

test("a copy admitted by a follower does not override the member's address", () => {
  const { w, counts } = setUp()
  counts('a', 4)
  const own = advertised('a', 4, '10.0.0.1:5570')
  w.record(HERE, own)
  for (let n = 5; n < 12; n++) w.record(HERE, advertised(`copy ${n}`, n, `10.0.0.${n}:5560`))
  assert.deepEqual(w.changed(HERE, LEADER), [own])
  assert.deepEqual(w.changed(HERE, 0), [own, advertised('copy 11', 11, '10.0.0.11:5560')])
})

test("an unconfirmed incarnation's address is used if there is no leader or it is the leader", () => {
  const { w, counts } = setUp()
  counts('a', 4)
  w.record(HERE, advertised('a', 4, '10.0.0.1:5560'))
  const moved = advertised('b', 5, '10.0.0.1:5570')
  w.record(HERE, moved)
  assert.deepEqual(w.changed(HERE, LEADER), [])
  assert.deepEqual(w.changed(HERE, 0), [moved])
  assert.deepEqual(w.changed(HERE, moved.id), [moved])
  counts('c', 5)
  assert.deepEqual(w.changed(HERE, 0), [])
})

test('a directly connected incarnation is dialed, but not reported before it is confirmed', () => {
  const { w, counts } = setUp()
  counts('a', 4)
  const reported = advertised('b', 5, '10.0.0.1:5570')
  w.record(HERE, reported)
  assert.deepEqual(w.toDial(HERE, LEADER), [])
  const seen = { ...reported, seen: true }
  w.record(HERE, seen)
  w.record(HERE, reported)
  assert.deepEqual(w.toDial(HERE, LEADER), [seen])
  assert.deepEqual(w.changed(HERE, LEADER), [])
  counts('c', 5)
  assert.deepEqual(w.toDial(HERE, LEADER), [])
})

test('for version 0.1.0, which sends no nonce, the highest incarnation wins', () => {
  const { w } = setUp()
  const moved: AdvertisedAddress = { id: 1, incarnation: 5, address: '10.0.0.1:5570' }
  w.record(HERE, moved)
  w.record(HERE, { ...moved, incarnation: 4, address: '10.0.0.9:1' })
  assert.deepEqual(w.changed(HERE, LEADER), [moved])
})

test('unknown members and invalid addresses are ignored', () => {
  const { w } = setUp()
  w.record(HERE, { id: 7, address: '10.0.0.7:5560', incarnation: 1 })
  for (const address of ['', 'r0', 'r0:0', 'a b:1']) w.record(HERE, { id: 1, address, incarnation: 1 })
  assert.deepEqual(w.changed(HERE, 0), [])
})

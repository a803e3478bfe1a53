// Tests advertised addresses: the current incarnation's address wins, and only differences from the directory
// are reported.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { IncarnationInfo } from '../transport/frames/frame-body.ts'
import { type AdvertisedAddress, AdvertisedAddresses } from './advertised-addresses.ts'
import { directoryOf } from './directory.ts'
import { IncarnationRegistry } from './incarnations.ts'

const LOCAL_DIRECTORY = directoryOf([
  { id: 1, name: 'r0', address: '10.0.0.1:5560' },
  { id: 2, name: 'r1', address: '10.0.0.2:5560' },
])
const SELF_ID = 2
const LEADER_ID = 3

function incarnationInfoOf(nonce: string, incarnation: number): IncarnationInfo {
  return {
    nonce,
    incarnation,
    writeBatchCount: 0,
    lastIndex: 0,
  }
}

function advertisedAddressOf(nonce: string, incarnation: number, address: string): AdvertisedAddress {
  return {
    id: 1,
    nonce,
    incarnation,
    address,
  }
}

function createAddressTracker() {
  const registry = new IncarnationRegistry(SELF_ID, incarnationInfoOf('self', 1), null)
  const confirmProcess = (nonce: string, incarnation: number): void => {
    registry.mergeStatusReport([{ id: 1, nonce, incarnation, batch: 0 }], { id: 3, term: 1 })
  }
  return { confirmProcess, w: new AdvertisedAddresses((s) => registry.incarnationState(s)) }
}

test("a member's new address is reported as changed until the member directory records it", () => {
  const { w, confirmProcess } = createAddressTracker()
  confirmProcess('a', 4)
  w.recordAddress(LOCAL_DIRECTORY, advertisedAddressOf('a', 4, '10.0.0.1:5560'))
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [])
  const moved = advertisedAddressOf('b', 5, '10.0.0.1:5570')
  w.recordAddress(LOCAL_DIRECTORY, moved)
  confirmProcess('b', 5)
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [moved])
  // The first address that a process advertises is kept, and the member's earlier processes are ignored.
  w.recordAddress(LOCAL_DIRECTORY, advertisedAddressOf('b', 5, '10.0.0.9:1'))
  w.recordAddress(LOCAL_DIRECTORY, advertisedAddressOf('a', 4, '10.0.0.9:1'))
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [moved])
  const agreed = directoryOf([{ id: 1, name: 'r0', address: '10.0.0.1:5570' }])
  assert.deepEqual(w.changedAddressesToReport(agreed, LEADER_ID), [])
  w.recordAddress(LOCAL_DIRECTORY, advertisedAddressOf('c', 6, '10.0.0.1:5560'))
  confirmProcess('c', 6)
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [])
})

test("a copy of a member that only a follower has admitted does not override the member's address", () => {
  const { w, confirmProcess } = createAddressTracker()
  confirmProcess('a', 4)
  const own = advertisedAddressOf('a', 4, '10.0.0.1:5570')
  w.recordAddress(LOCAL_DIRECTORY, own)
  for (let n = 5; n < 12; n++)
    w.recordAddress(LOCAL_DIRECTORY, advertisedAddressOf(`copy ${n}`, n, `10.0.0.${n}:5560`))
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [own])
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, 0), [
    own,
    advertisedAddressOf('copy 11', 11, '10.0.0.11:5560'),
  ])
})

test("a restarted member's unconfirmed address is used if there is no leader or that member is the leader", () => {
  const { w, confirmProcess } = createAddressTracker()
  confirmProcess('a', 4)
  w.recordAddress(LOCAL_DIRECTORY, advertisedAddressOf('a', 4, '10.0.0.1:5560'))
  const moved = advertisedAddressOf('b', 5, '10.0.0.1:5570')
  w.recordAddress(LOCAL_DIRECTORY, moved)
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [])
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, 0), [moved])
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, moved.id), [moved])
  confirmProcess('c', 5)
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, 0), [])
})

test('the address of a member that connected directly is dialed, but not passed on until the leader confirms it', () => {
  const { w, confirmProcess } = createAddressTracker()
  confirmProcess('a', 4)
  const reported = advertisedAddressOf('b', 5, '10.0.0.1:5570')
  w.recordAddress(LOCAL_DIRECTORY, reported)
  assert.deepEqual(w.addressesToDial(LOCAL_DIRECTORY, LEADER_ID), [])
  const seen = { ...reported, seen: true }
  w.recordAddress(LOCAL_DIRECTORY, seen)
  w.recordAddress(LOCAL_DIRECTORY, reported)
  assert.deepEqual(w.addressesToDial(LOCAL_DIRECTORY, LEADER_ID), [seen])
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [])
  confirmProcess('c', 5)
  assert.deepEqual(w.addressesToDial(LOCAL_DIRECTORY, LEADER_ID), [])
})

test('without a nonce, the address from the latest process start is used', () => {
  const { w } = createAddressTracker()
  const moved: AdvertisedAddress = { id: 1, incarnation: 5, address: '10.0.0.1:5570' }
  w.recordAddress(LOCAL_DIRECTORY, moved)
  w.recordAddress(LOCAL_DIRECTORY, { ...moved, incarnation: 4, address: '10.0.0.9:1' })
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, LEADER_ID), [moved])
})

test('unknown members and invalid addresses are ignored', () => {
  const { w } = createAddressTracker()
  w.recordAddress(LOCAL_DIRECTORY, { id: 7, address: '10.0.0.7:5560', incarnation: 1 })
  for (const address of ['', 'r0', 'r0:0', 'a b:1'])
    w.recordAddress(LOCAL_DIRECTORY, { id: 1, address, incarnation: 1 })
  assert.deepEqual(w.changedAddressesToReport(LOCAL_DIRECTORY, 0), [])
})

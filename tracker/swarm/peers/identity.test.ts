// Tests that colliding tags of passkey clients evict no peer. testdata/moves.txt covers the other clients.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hashPeerId, identityTagForPasskey } from '../accounting/announce.ts'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../accounting/fixtures/site.ts'
import { findCredentialByName } from '../credentials/credentials.ts'

test("another user's announce with a colliding tag neither replaces nor removes a peer", () => {
  const site = new TestSite(bootstrappedStore({ ...SMALL_LIMITS, details: true }))
  const [ada, solo] = ['ada', 'solo'].map((name) => findCredentialByName(site.store, 'passkey', name)!.number)
  const tagOf = (passkey: number, peerId: number): number =>
    identityTagForPasskey(hashPeerId(Int32Array.of(peerId, 0, 0, 0, 0), 0), passkey)
  const adaIdsByTag = new Map(Array.from({ length: 1 << 16 }, (_, id) => [tagOf(ada!, id), id]))
  let peerId = 1 << 16
  while (!adaIdsByTag.has(tagOf(solo!, peerId))) peerId++

  site.announce({ peerId: adaIdsByTag.get(tagOf(solo!, peerId))!, event: 'started' })
  site.announce({ user: 'solo', peerId, address: '9.0.0.1' }, { event: 'started' }, { event: 'stopped' })
  assert.deepEqual([site.store.peerCount, site.store.readCounter('tag_collisions')], [1, 2])
})

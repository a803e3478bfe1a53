// Tests the denied networks list, and compares its optimized lookup with a linear scan on seeded random
// networks.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { deniedNetworksChangeEntry } from '../entries/entry.ts'
import { EntryApplier } from '../machine/apply.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { tableLimitsForMemory } from './layout.ts'
import { DeniedNetworks, deniedNetworks, deniedNetworksStatus } from './networks.ts'
import { allocateTableBuffers, Store } from './store.ts'

function setUp() {
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(1 << 20, false), true))
  const apply = new EntryApplier(store, { onChangesApplied: () => {}, onBatch: () => {} })
  let revision = 0
  return {
    store,
    change: (operation: 'replace' | 'add' | 'remove' | 'clear', ...networks: Uint8Array[]) =>
      apply.apply(deniedNetworksChangeEntry(operation, ++revision, Buffer.concat(networks))),
  }
}

function ipv4WordOf(text: string): number {
  return new Int32Array(parseNetwork(text)!.slice(16).buffer)[0]!
}

test('the list of denied networks can be replaced, added to, removed from and turned off', () => {
  const { store, change } = setUp()
  const denied = new DeniedNetworks(store)
  const denies = (text: string): boolean => {
    denied.reloadIfChanged()
    return denied.hasIpv4(ipv4WordOf(text))
  }
  const [near, far] = ['192.0.2.0/24', '198.51.100.0/24'].map((text) => parseNetwork(text)!)
  assert.equal(denied.hasEntries, false)
  change('add', near!)
  assert.deepEqual([denies('192.0.2.9'), denies('198.51.100.9'), denied.hasEntries], [true, false, true])
  change('add', far!, near!)
  assert.deepEqual([denies('192.0.2.9'), denies('198.51.100.9')], [true, true])
  change('remove', near!)
  assert.deepEqual([denies('192.0.2.9'), denies('198.51.100.9')], [false, true])
  change('replace', near!)
  assert.deepEqual([denies('192.0.2.9'), denies('198.51.100.9')], [true, false])
  change('clear')
  assert.deepEqual([denies('192.0.2.9'), denied.hasEntries], [false, false])
  assert.deepEqual(deniedNetworksStatus(store), { active: false, entries: 0, revision: 5 })
})

for (const seed of [1, 2, 3])
  test(`matches a linear scan for nested, adjacent and single-address networks of both families (seed ${seed})`, () => {
    let state = seed
    const random = (below: number): number => {
      state = (Math.imul(state, 1664525) + 1013904223) | 0
      return Math.floor(((state >>> 0) / 2 ** 32) * below)
    }
    // Use few distinct byte values, so that networks overlap.
    const byte = (): number => [0, 1, 127, 128, 255][random(5)]!
    const v4 = (): string => [byte(), byte(), byte(), byte()].join('.')
    const v6 = (): string => Array.from({ length: 8 }, () => ((byte() << 8) | byte()).toString(16)).join(':')
    const { store, change } = setUp()
    const networks = Array.from({ length: 200 }, () =>
      random(2) === 0 ? `${v4()}/${4 + random(29)}` : `${v6()}/${4 + random(125)}`,
    ).map((text) => parseNetwork(text)!)
    change('replace', ...networks)
    const denied = new DeniedNetworks(store)
    const rows = deniedNetworks(store)
    const covers = (row: Uint8Array, address: Uint8Array): boolean => {
      for (let bit = 0; bit < row[3]!; bit++) {
        const [at, mask] = [4 + (bit >> 3), 0x80 >> (bit & 7)]
        if ((row[at]! & mask) !== (address[at]! & mask)) return false
      }
      return true
    }
    const found = { yes: 0, no: 0 }
    for (let n = 0; n < 5000; n++) {
      const text = n % 2 === 0 ? v4() : v6()
      const address = parseNetwork(text)!
      const [, a0, a1, a2, a3] = new Int32Array(address.slice().buffer)
      // An IPv6 network never covers an IPv4 client, even if it contains the IPv4-mapped range.
      const candidates = rows.filter((row) => n % 2 !== 0 || row[3]! > 96)
      const expected = candidates.some((row) => covers(row, address))
      const actual = n % 2 === 0 ? denied.hasIpv4(a3!) : denied.hasIpv6(a0!, a1!, a2!, a3!)
      assert.equal(actual, expected, text)
      found[expected ? 'yes' : 'no']++
    }
    assert.ok(found.yes > 100 && found.no > 100)
  })

test('a front end that looks at any moment of a snapshot installation ends with the whole list', async () => {
  const [source, target] = [setUp(), setUp()]
  source.change('add', parseNetwork('192.0.2.0/24')!)
  const denied = new DeniedNetworks(target.store)
  const restorer = new SnapshotRestorer(target.store)
  for await (const chunk of takeSnapshot(source.store).chunks()) {
    restorer.addChunk(chunk)
    denied.reloadIfChanged()
    assert.equal(denied.hasIpv6(0x120, 0, 0, 1), false)
  }
  restorer.finish()
  denied.reloadIfChanged()
  assert.equal(denied.hasIpv4(ipv4WordOf('192.0.2.9')), true)
})

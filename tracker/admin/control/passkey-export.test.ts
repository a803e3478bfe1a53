// Tests the sorted stream of all passkeys against a plain sort.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PasskeyOrder } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { runAtOnce } from '@skep/wire/steps.ts'
import { passkeyImportEntry, revokeCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { bootstrappedTable } from '../../swarm/fixtures/bootstrap.ts'
import { tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { PasskeyExports } from './passkey-export.ts'
import { PasskeySorter } from './passkey-order.ts'

/** Several pages. */
const COUNT = 8500
const names = Array.from({ length: COUNT }, (_, i) => `user${(i * 7919) % COUNT}`)
const { store, apply } = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
const hashes = Buffer.from(Int32Array.from({ length: 8 * COUNT }, (_, i) => i + 1).buffer).toString('base64')
const wholeImport = { action: 'stage', id: 1, isFirst: true, isLast: true, createdAtSeconds: 1 }
apply.apply(passkeyImportEntry({ ...wholeImport, names, hashes }))

function idOf(name) {
  return Number(name.slice(4))
}

function uploadOf(name) {
  return idOf(name) % 7
}

async function withTotals(page) {
  return page.map((passkey) => ({ ...passkey, uploadedBytes: uploadOf(passkey.name) }))
}

function sortedNames(passkeys, order) {
  const sorter = new PasskeySorter(order, passkeys.length)
  for (let i = passkeys.length - 1; i >= 0; i--) sorter.add(i, passkeys[i])
  return Array.from(runAtOnce(sorter.sort()), (i) => passkeys[i].name)
}

test('names sort without regard to case and accents, and by the value of their numbers', () => {
  const sorted = [
    '9',
    '10',
    'ada',
    'Bob',
    'Émile',
    'eve',
    'user',
    'user0',
    'user9',
    'user010',
    'user11a',
    'user99999999',
    'user100000000',
    'user9000000000',
    'user10000000000',
    'userx',
  ]
  assert.deepEqual(
    sortedNames(
      sorted.map((name) => ({ name })),
      PasskeyOrder.UNSPECIFIED,
    ),
    sorted,
  )
})

test('ranks sort by their value, and the longest names by their last character', () => {
  const ratios = [0, 0.001, 0.5, 1, 300, 2 ** 53]
  const byRatio = ratios.map((uploadedBytes, i) => ({ name: `${9 - i}`, uploadedBytes, downloadedBytes: 1 }))
  const withoutRatio = ['1', '2'].map((last) => ({ name: `${'a1'.repeat(15)}a${last}`, downloadedBytes: 0 }))
  assert.equal(sortedNames(byRatio, PasskeyOrder.UP).join(''), '456789')
  const all = [...byRatio, ...withoutRatio]
  assert.deepEqual(
    sortedNames(all, PasskeyOrder.RATIO),
    all.map(({ name }) => name),
  )
})

test('sorts by the totals of all shards and then by name, and skips a revoked passkey', async () => {
  const expected = names.toSorted((a, b) => uploadOf(b) - uploadOf(a) || idOf(a) - idOf(b))
  const [revoked] = expected.splice(5000, 1)
  const listed = []
  for await (const page of new PasskeyExports(withTotals).pagesOf(
    store,
    PasskeyOrder.UP,
    new AbortController().signal,
  )) {
    if (listed.length === 0) apply.apply(revokeCredentialEntry({ kind: 'passkey', name: revoked }))
    listed.push(...page.map(({ name }) => name))
  }
  assert.deepEqual(listed, expected)
})

test('a new listing takes the memory of the one that has been stalled longest, or of one that ended', async () => {
  const passkeyExports = new PasskeyExports(withTotals, 3 * COUNT)
  const start = async () => {
    const call = new AbortController()
    const pages = passkeyExports.pagesOf(store, PasskeyOrder.UNSPECIFIED, call.signal)
    await pages.next()
    return { call, pages }
  }
  const [active, stalled, ended] = [await start(), await start(), await start()]
  await active.pages.next()
  const fourth = await start()
  await assert.rejects(stalled.pages.next(), /listing is incomplete: it was not read/)
  await ended.pages.next()
  ended.call.abort()
  for (const { pages } of [await start(), active, fourth]) await Array.fromAsync(pages)
})

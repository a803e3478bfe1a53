// Tests the DNS cache for tracker host names.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createDnsCache } from './resolver.ts'

test('refreshes cached addresses, and serves saved or stale ones for a day while DNS fails', async () => {
  let nowMs = 0
  let servers: (() => string[]) | null = null
  const saved: Record<string, readonly string[]> = { 'tracker.lan': ['10.0.0.1'] }
  const names = createDnsCache({
    now: () => nowMs,
    savedAddressesByHost: { ...saved },
    lookup: async () => {
      if (servers === null) throw new Error('no name server')
      return servers()
    },
    onAddressesChanged: (host, addresses) => {
      saved[host] = addresses
    },
  })
  assert.deepEqual(await names('tracker.lan'), ['10.0.0.1'])
  servers = () => ['10.0.0.2', '10.0.0.3']
  assert.deepEqual(await names('tracker.lan'), ['10.0.0.1'], 'the last lookup was too recent to repeat')
  nowMs += 61_000
  assert.deepEqual(await names('tracker.lan'), ['10.0.0.2', '10.0.0.3'])
  assert.deepEqual(saved, { 'tracker.lan': ['10.0.0.2', '10.0.0.3'] })
  servers = null
  nowMs += 3_600_000
  assert.deepEqual(await names('tracker.lan'), ['10.0.0.2', '10.0.0.3'])
  nowMs += 25 * 3_600_000
  assert.deepEqual(await names('tracker.lan'), [])
})

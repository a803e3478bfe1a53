// Tests the faults that need very many clients. tracker/test/health.slow.test.ts has the others.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sumRequestCounts } from '../../announce/counts.ts'
import { sumCounters } from '../../frontend/udp/socket/counters.ts'
import type { ReplicaStatus } from '../../replica-thread/status.ts'
import { TestSite } from '../../swarm/accounting/fixtures/site.ts'
import { addCredentialEntry } from '../../swarm/credentials/credential-entry.ts'
import { ResultMeter } from './results.ts'

const IDLE_STATUS = {
  changeWaitMs: 0,
  diskWaitMs: 0,
  requestTimeoutMs: 3500,
  totalLogSyncSeconds: 0,
  logSyncCount: 0,
  serving: true,
  members: [],
} as Partial<ReplicaStatus> as ReplicaStatus

/** Returns a function that updates a new meter this many times, and returns its fault. */
function meterOf({ store }: TestSite, webSocket = { refusedFull: 0 }) {
  const meter = new ResultMeter()
  const counters = { ...sumRequestCounts([]), udp: sumCounters([]), http: undefined, webSocket }
  return (seconds = 1) => {
    for (let i = 0; i < seconds; i++) meter.measure(counters, store, IDLE_STATUS, true)
    assert.equal(meter.isStalled, false)
    return meter.fault
  }
}

test('reports browsers that a full replica refuses, for ten seconds', () => {
  const webSocket = { refusedFull: 0 }
  const faultAfter = meterOf(new TestSite(), webSocket)
  assert.equal(faultAfter(), '')
  webSocket.refusedFull++
  assert.deepEqual([faultAfter(10), faultAfter()], ['webtorrent_full', ''])
})

test('reports full accounting tables, but not one passkey that exceeds its share', () => {
  const site = new TestSite()
  const faultAfter = meterOf(site)
  const refusedCount = () => site.store.readCounter('accounts_refused_full')
  const useShareOfNewPasskey = (name: string): void => {
    const credential = { kind: 'passkey', name, maxPeers: 0, createdAtSeconds: 0, proposalId: 0 } as const
    site.applier.apply(addCredentialEntry({ ...credential, initialSigningKeyBytes: new Uint8Array(64) }))
    for (let peerId = 1, before = refusedCount(); refusedCount() === before; peerId++)
      site.announce({ user: name, peerId, event: 'started' })
  }
  assert.equal(faultAfter(), '')
  useShareOfNewPasskey('greedy')
  assert.equal(faultAfter(), '')
  for (let user = 0; ; user++) {
    useShareOfNewPasskey(`user${user}`)
    if (site.totalsOf(`user${user}`).peers === 0) break
  }
  assert.deepEqual([faultAfter(10), faultAfter()], ['accounting_full', ''])
})

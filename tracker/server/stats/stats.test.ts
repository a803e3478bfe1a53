// Tests readiness timing, peer counts, startup warnings and the age of the connection ID key.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { mergeLayers, type Source } from '@skep/cli/options/layers.ts'
import { OPTIONS } from '../../config/options.ts'
import { OPTION_TABLE } from '../../config/table.ts'
import type { ConfigKey, TrackerConfig } from '../../config/types.ts'
import { batchEntry, bootstrapEntry, idKeyEntry } from '../../swarm/entries/entry.ts'
import { EntryApplier, MAX_CLOCK_STEP_MS } from '../../swarm/machine/apply.ts'
import { PUT, SEEDER } from '../../swarm/table/change.ts'
import { allocate, limitsFor } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { Store } from '../../swarm/table/store.ts'
import { bootstrapWarnings, udpWarnings } from '../components.ts'
import { createPeerTotals } from './table-scan.ts'
import { ID_KEY_MAX_AGE_MS, isIdKeyExpired, readyGraceMsOf } from './tick.ts'

function setUp() {
  const limits = limitsFor(16 * 1024 * 1024, false)
  const store = new Store(allocate(limits, true))
  const log = new EntryApplier(store, { onPart() {}, onBatch() {} })
  const bootstrap = {
    clusterId: 'c'.repeat(32),
    hashSeed: 5,
    idKey: [1, 2] as const,
    limits,
    settings: DEFAULT_SETTINGS,
    level: 1,
  }
  log.apply(bootstrapEntry(bootstrap))
  return { store, log }
}

const config = (
  environment: Record<string, string> = {},
): { config: TrackerConfig; sources: ReadonlyMap<ConfigKey, Source> } => {
  const layered = mergeLayers(OPTION_TABLE, { flags: new Map(), environment, file: null })
  assert.ok(layered.ok)
  return layered
}

test('a replica stays ready through an election, but becomes unready sooner when partitioned', () => {
  const self = { self: true, msSinceContact: null }
  const membersSeen = (...ago: (number | null)[]) => [
    self,
    ...ago.map((msSinceContact) => ({ self: false, msSinceContact })),
  ]
  assert.equal(readyGraceMsOf(membersSeen(9000, 400), 1000), 10_000)
  assert.equal(readyGraceMsOf(membersSeen(4000, null), 1000), 3000)
  assert.equal(
    readyGraceMsOf(membersSeen(4000, 4000), 2000),
    10_000,
    'a longer heartbeat interval tolerates longer silence',
  )
  assert.equal(readyGraceMsOf([self], 1000), 10_000, 'a single replica is never partitioned')
})

test('the table scan counts seeders, leechers and torrents without a seeder', () => {
  const { store, log } = setUp()
  for (let torrent = 0; torrent < 300; torrent++)
    for (let peer = 0; peer < 3; peer++) {
      const words = new Int32Array(24)
      words[0] = PUT | (peer === 0 && torrent >= 10 ? SEEDER : 0) | (((1000 + peer) << 16) >> 0)
      words.fill(torrent + 1, 2, 7)
      words[1] = 0x04030201 + (peer << 24)
      log.table.put(words, 0)
    }
  assert.equal(store.torrentCount, 300)
  const peerTotals = createPeerTotals(store)
  peerTotals.step()
  assert.deepEqual([peerTotals.seeders, peerTotals.leechers, peerTotals.unseededTorrents], [290, 610, 10])
})

test('warns when a replicated setting overrides an explicit option, but not when it overrides a default', () => {
  const { store } = setUp()
  const warningsFor = (environment: Record<string, string>) => {
    const parsed = config(environment)
    return bootstrapWarnings(parsed.config, parsed.sources, store)
  }
  assert.deepEqual(warningsFor({}), [])
  assert.match(warningsFor({ SKEP_INTERVAL: '20m' })[0]!, /--interval is 1200, but the cluster setting 1800/)
  assert.match(warningsFor({ SKEP_PEER_DETAILS: 'on' })[0]!, /--peer-details/)
})

test('a UDP receive buffer that is smaller than requested produces a warning with a suggested fix', () => {
  const { config: defaults } = config()
  const udp = {
    xdp: { queues: 0, errors: [] },
    receiveBufferBytes: [defaults.udpReceiveBufferBytes],
    ports: { proxiedUdp: defaults.proxiedUdpPort },
  }
  assert.deepEqual(udpWarnings(defaults, udp), [])
  assert.match(
    udpWarnings(defaults, { ...udp, receiveBufferBytes: [212_992] })[0]!,
    /208KiB.*rmem_max=16777216/,
  )
  assert.match(
    udpWarnings(defaults, { ...udp, ports: { proxiedUdp: 0 } })[0]!,
    /port 5557 is already in use.*--proxied-udp-port/,
  )
  assert.equal(OPTIONS.udpReceiveBufferBytes.default, defaults.udpReceiveBufferBytes)
})

test('the connection ID key expires after a day of cluster time, and renewal resets its age', () => {
  const { store, log } = setUp()
  assert.equal(isIdKeyExpired(store), false)
  for (let ms = 0; ms <= ID_KEY_MAX_AGE_MS; ms += MAX_CLOCK_STEP_MS) log.apply(batchEntry(ms, []))
  assert.equal(isIdKeyExpired(store), true)
  log.apply(idKeyEntry([3, 4]))
  assert.equal(isIdKeyExpired(store), false)
})

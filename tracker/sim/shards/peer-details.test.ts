// Tests shards with different --peer-details.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedStore, SMALL_LIMITS, TestSite } from '../../swarm/accounting/fixtures/site.ts'
import { shardEntry } from '../../swarm/slots/commands.ts'
import { exportSlots, importChunk } from '../../swarm/slots/slot-data.ts'
import { Scenario } from './fixtures/scenario.ts'

test('credits a client whose peer has come from a shard without peer details', () => {
  const [from, to] = [false, true].map(
    (details) => new TestSite(bootstrappedStore({ ...SMALL_LIMITS, details })),
  )
  from!.announce({}, { event: 'started' }, { up: 68 })
  for (const chunk of exportSlots(from!.applier.tableWriter, () => true))
    if (chunk !== null) importChunk(to!.applier.tableWriter, chunk.kind, chunk.words)
  to!.announce({ up: 100 })
  assert.equal(from!.totalsOf().up + to!.totalsOf().up, 100)
})

test('warns of a shard with other peer details, and does not carry out an earlier plan for it', async () => {
  const scenario = new Scenario()
  const { first, routes, clock, logLines } = scenario
  const second = scenario.startShard(1, false)
  await scenario.until(() => second.learner.routes.unavailableReason === '')
  assert.match(logLines.join(), /shard 0 has --peer-details on and shard 1 has it off/)
  await assert.rejects(scenario.request({ action: 'add', shards: [1] }), /--peer-details/)
  const { version, shards, ...rest } = routes.topology()!
  const active = shards.map((shard) => ({ ...shard, phase: 'active' as const }))
  const topology = { ...rest, version: version + 1, shards: active, plan: [{ to: 1, slots: [0] }] }
  first.commit(shardEntry({ action: 'merge', topology }))
  await scenario.runUntil(() => false, clock.now() + 10_000)
  assert.equal(routes.ownerOf(0), 0)
  assert.match(logLines.join(), /migration failed and will be retried: shard 0 has --peer-details on/)
})

// Tests that the shards agree again after `skep ctl recover` has discarded entries of one of them, and that
// only the current leader of shard 0 grants configuration leases.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { readOwnTransfers } from '../../admin/control/accounting.ts'
import { AWAIT_COMMIT, CONFIG_OUTDATED } from '../../announce/outcomes.ts'
import { AnnounceRequest } from '../../announce/request.ts'
import { findCredentialByName } from '../../swarm/credentials/credentials.ts'
import { findShard } from '../../swarm/slots/ring/topology.ts'
import { KIND_PUT_PEER } from '../../swarm/table/change.ts'
import { hasSettled } from './checkers.ts'
import type { SimShard } from './deployment.ts'
import { Scenario } from './fixtures/scenario.ts'
import { addPasskeyEntry, changeRecordOf } from './workload.ts'

/** Adds shard 1, cuts it off, and recovers shard 0 to the time before shard 1 registered. */
async function forgetShard1(scenario: Scenario): Promise<SimShard> {
  const entryCount = scenario.first.log.length
  const forgotten = await scenario.add(1)
  scenario.cut(forgotten)
  scenario.first.recover(entryCount)
  return forgotten
}

async function startAndAwaitRegistration(scenario: Scenario, id: number): Promise<SimShard> {
  const shard = scenario.startShard(id)
  await scenario.until(() => shard.learner.routes.unavailableReason === '')
  return shard
}

function clusterIdsOf({ routes }: Scenario): string[] {
  return routes.shards().map(({ clusterId }) => clusterId)
}

test('an import ends although its source was recovered to the time before the migration', async () => {
  const scenario = new Scenario()
  const source = await scenario.add(1)
  const entryCount = source.log.length
  await scenario.request({ action: 'remove', shards: [1], force: false })
  await scenario.until(() => scenario.routes.state().incoming !== null)
  source.recover(entryCount)
  await scenario.until(() => hasSettled(scenario))
  assert.ok(scenario.routes.owners().every((owner) => owner === 0))
})

test('a slot gets one owner although its recovered source gave it to two shards in one epoch', async () => {
  const scenario = new Scenario()
  const [one, two] = [await scenario.register(1), await scenario.register(2)]
  const entryCount = scenario.first.log.length
  await scenario.change({ action: 'add', shards: [1] })
  scenario.cut(one)
  scenario.cut(two)
  scenario.first.recover(entryCount)
  // Shard 2 must not tell shard 0 of the first migration either.
  two.recover(1)
  await scenario.until(() => two.learner.routes.unavailableReason === '')
  await scenario.request({ action: 'add', shards: [2] })
  await scenario.until(() => scenario.routes.pendingMoves().length === 0)
  assert.ok(two.learner.routes.owners().some((owner, slot) => owner === 2 && one.learner.routes.serves(slot)))
  scenario.cut(one, false)
  await scenario.until(() => hasSettled(scenario))
})

test('the shards learn a topology whose version a recovered shard 0 has used twice', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const entryCount = scenario.first.log.length
  for (const reason of 'lost') await scenario.change({ action: 'cancel', reason })
  scenario.cut(second)
  scenario.first.recover(entryCount)
  await scenario.runUntil(() => false, scenario.clock.now() + 10_000)
  for (let i = 0; scenario.routes.topology()!.version < second.learner.routes.topology()!.version; i++)
    await scenario.request({ action: 'cancel', reason: `${i}` })
  scenario.cut(second, false)
  await scenario.until(() => hasSettled(scenario))
})

test('a shard that registers with a recovered shard 0 and a forgotten shard both stay', async () => {
  const scenario = new Scenario()
  const forgotten = await forgetShard1(scenario)
  const added = await startAndAwaitRegistration(scenario, 2)
  scenario.cut(forgotten, false)
  await scenario.until(() => hasSettled(scenario))
  assert.deepEqual(
    clusterIdsOf(scenario),
    [scenario.first, forgotten, added].map(({ clusterId }) => clusterId),
  )
  assert.equal(scenario.routes.owners().filter((owner) => owner === 1).length, 512)
})

test('a forgotten shard keeps its number if a new cluster has registered with it', async () => {
  const scenario = new Scenario()
  const forgotten = await forgetShard1(scenario)
  const duplicate = await startAndAwaitRegistration(scenario, 1)
  scenario.cut(forgotten, false)
  await scenario.until(() => hasSettled(scenario))
  assert.equal(findShard(scenario.routes.topology(), 1)!.clusterId, forgotten.clusterId)
  assert.match(duplicate.learner.routes.unavailableReason, /was removed/)
})

test('a shard 0 that was recovered to the time before it had shards chooses the same ring again', async () => {
  const scenario = new Scenario()
  const forgotten = await forgetShard1(scenario)
  await startAndAwaitRegistration(scenario, 2)
  assert.deepEqual(scenario.routes.topology()!.ringKey, forgotten.learner.routes.topology()!.ringKey)
})

test('a shard that owns slots is active, even if a recovered shard 0 has forgotten that it was added', async () => {
  const scenario = new Scenario()
  const second = await scenario.register(1)
  const entryCount = scenario.first.log.length
  await scenario.change({ action: 'add', shards: [1] })
  scenario.cut(second)
  scenario.first.recover(entryCount)
  await scenario.until(() => scenario.first.leader !== null)
  for (const reason of ['a', 'b', 'c', '']) await scenario.request({ action: 'cancel', reason })
  scenario.cut(second, false)
  await scenario.until(() => hasSettled(scenario))
  assert.equal(findShard(scenario.routes.topology(), 1)!.phase, 'active')
})

test('a feed cursor fails after a second recovery that has discarded the first', async () => {
  const scenario = new Scenario()
  const { first, clock } = scenario
  const read = (cursor: string) => readOwnTransfers(first.learner.store, cursor, 1)
  const entryCount = first.log.length
  first.recover(entryCount)
  const { startCursor } = read('')
  await scenario.runUntil(() => false, clock.now() + 1000)
  first.recover(entryCount)
  assert.match(read(startCursor).gap?.reason ?? '', /may be lost/)
})

test('a feed cursor fails after a recovery of a shard that has been removed since', async () => {
  const scenario = new Scenario()
  const second = await scenario.add(1)
  const read = (cursor: string) => readOwnTransfers(scenario.first.learner.store, cursor, 1)
  const { startCursor } = read('')
  second.recover(second.log.length)
  await scenario.runUntil(() => false, scenario.clock.now() + 10_000)
  await scenario.change({ action: 'remove', shards: [1], force: false })
  assert.match(read(startCursor).gap?.reason ?? '', /may be lost/)
})

test('a deposed leader of shard 0 does not extend configuration leases', async () => {
  const scenario = new Scenario()
  const { first, clock } = scenario
  const { servingState } = (await scenario.add(1)).leader!
  await scenario.until(() => servingState.hasConfigLease(clock.now()))
  // Shard 1 reaches only the former leader, which has not stepped down yet.
  const deposed = first.leader!
  scenario.cut(first)
  Object.assign(deposed, { isCutFromOwnShard: true, isCutFromOtherShards: false })
  first.leader = null
  await scenario.runUntil(() => false, clock.now() + 3500)
  assert.equal(servingState.hasConfigLease(clock.now()), false)
})

test('a recovered shard credits no bytes until each shard has told it which slots have moved', async () => {
  const scenario = new Scenario()
  const { first, clock } = scenario
  first.commit(addPasskeyEntry('ada'))
  const [, two] = [await scenario.add(1), await scenario.add(2)]
  const announce = (): number => {
    const client = { number: 1, isSeeder: false, uploadedBytes: 1 }
    const { number } = findCredentialByName(first.learner.store, 'passkey', 'ada')!
    const words = changeRecordOf(client, scenario.infoHashIn(0), KIND_PUT_PEER, number)
    const request = Object.assign(new AnnounceRequest(words, new Uint16Array(0), 0), {
      arrivedMs: clock.now(),
    })
    return first.leader!.beginRequest().announce(request)
  }
  scenario.cut(two)
  first.recover(first.log.length)
  await scenario.runUntil(() => false, clock.now() + 20_000)
  assert.equal(announce(), CONFIG_OUTDATED)
  scenario.cut(two, false)
  await scenario.until(() => hasSettled(scenario))
  await scenario.runUntil(() => false, clock.now() + 1000)
  assert.equal(announce(), AWAIT_COMMIT)
})

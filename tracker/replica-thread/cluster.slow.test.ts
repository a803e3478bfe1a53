// Tests a cluster of three replicas: bootstrap, leadership transfer, partitions, draining and removal.

import assert from 'node:assert/strict'
import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import type { MembershipReply } from '../consensus/membership/controller.ts'
import { settingsEntry } from '../swarm/entries/entry.ts'
import { Store } from '../swarm/table/store.ts'
import { APPLIED } from '../threads/outcome.ts'
import { monotonicMs } from '../threads/state.ts'
import { openBackup } from './backup-file.ts'
import { countSeeders } from './fixtures/front-end.ts'
import { addPeersAndAssertApplied, type TestReplica, withTestCluster } from './fixtures/group.ts'

test('three replicas bootstrap a cluster, each serves its own clients, and leadership transfers on request', () =>
  withTestCluster(4, async (group, dir) => {
    const all = await Promise.all([0, 1, 2].map((i) => group.startReplica(i, 3)))
    await Promise.all(all.map((one) => one.handle.whenFirstServing))
    for (let round = 0; round < 10; round++)
      await Promise.all(all.map((one, i) => addPeersAndAssertApplied(one, 7, (i * 10 + round) * 20, 20)))
    const statuses = await Promise.all(all.map((one) => one.handle.status()))
    assert.equal(new Set(statuses.map((s) => s.clusterId)).size, 1)
    const leader = all[statuses.findIndex((s) => s.role === 'leader')]!
    assert.equal(countSeeders(leader.handle, 7), 600)
    const followers = all.filter((one) => one !== leader)
    assert.equal(await leader.handle.propose(settingsEntry({ numwantDefault: 33 })), 'committed')

    const reply = await leader.handle.changeMembership({ kind: 'transfer', to: followers[0]!.name })
    assert.ok(reply.ok, reply.message)
    await Promise.all(all.map((one, i) => addPeersAndAssertApplied(one, 8, i * 20, 20)))
    assert.equal((await followers[0]!.handle.status()).role, 'leader')
    const no = await leader.handle.changeMembership({ kind: 'transfer', to: leader.name })
    assert.match(no.message, /is not the leader: send the request to/)
    const events = await followers[0]!.handle.clusterEventsAfter(0)
    assert.ok(events.some((e) => e.kind === 'elected'))

    // A fourth replica joins and catches up.
    const late = await group.startReplica(3, 0, {
      joinAddresses: [`127.0.0.1:${group.replicaPorts[0]}`],
      initialMembers: [],
    })
    await late.handle.whenFirstServing
    await addPeersAndAssertApplied(late, 9, 0, 20)
    assert.equal(countSeeders(late.handle, 7), 600)
    assert.equal(new Store(late.handle.swarmTableBuffers).settings.numwantDefault, 33)
    // Stopped with `purge`, the fourth replica leaves the cluster and then deletes its data.
    await late.handle.stop({ purge: true })
    assert.deepEqual(await readdir(join(dir, 'r3', 'replica')), [])
    assert.equal((await followers[0]!.handle.status()).members.length, 3)

    // The leader stops gracefully, and the others keep serving.
    await followers[0]!.handle.stop({ purge: false })
    await Promise.all([leader, followers[1]!].map((one, i) => addPeersAndAssertApplied(one, 10, i * 20, 20)))
    await Promise.all([leader, followers[1]!].map((one) => one.handle.stop({ purge: false })))
  }))

test('a partitioned leader loses its lease, the others continue, and its pending changes commit after healing', () =>
  withTestCluster(3, async (group) => {
    const quick = { keepaliveMs: 100 }
    const all = await Promise.all([0, 1, 2].map((i) => group.startReplica(i, 3, quick)))
    await Promise.all(all.map((one) => one.handle.whenFirstServing))
    await Promise.all(all.map((one, i) => addPeersAndAssertApplied(one, 7, i * 20, 20)))
    const statuses = await Promise.all(all.map((one) => one.handle.status()))
    const old = all[statuses.findIndex((s) => s.role === 'leader')]!
    const others = all.filter((one) => one !== old)
    const cut = { cut: 'both', untilMs: monotonicMs() + 600_000 } as const
    const injectFault = async (fault: typeof cut | null): Promise<void> => {
      for (const m of statuses[0]!.members)
        if (m.name !== old.name) assert.ok(await old.handle.injectNetworkFault(m.id, fault))
    }
    await injectFault(cut)
    const pendingOutcomes = old.frontEnd.addPeers(8, 0, 5)
    // The other replicas' changes commit through a new leader, possibly before the old leader notices.
    await Promise.all(others.map((one, i) => addPeersAndAssertApplied(one, 9, i * 20, 20)))
    const terms = await Promise.all(others.map(async (one) => (await one.handle.status()).term))
    assert.ok(terms[0]! > statuses[0]!.term)
    assert.equal(old.frontEnd.control.canServeReads(monotonicMs()), false)
    await injectFault(null)
    for (const [, , outcome] of await pendingOutcomes) assert.equal(outcome, APPLIED)
    for (const one of all) assert.equal(countSeeders(one.handle, 9), 40)
    await Promise.all(all.map((one) => one.handle.stop({ purge: false })))
  }))

test('a drained leader transfers leadership and keeps serving; status reports, backup and removal work', () =>
  withTestCluster(3, async (group) => {
    const all = await Promise.all(
      [0, 1, 2].map((i) => group.startReplica(i, 3, { preferHighest: true, keepaliveMs: 100 })),
    )
    await Promise.all(all.map((one) => one.handle.whenFirstServing))
    await Promise.all(all.map((one, i) => addPeersAndAssertApplied(one, 7, i * 20, 20)))
    const leading = async (): Promise<TestReplica> => {
      for (;;) {
        const statuses = await Promise.all(all.map((one) => one.handle.status()))
        const found = all[statuses.findIndex((s) => s.role === 'leader')]
        if (found !== undefined) return found
      }
    }
    const first = await leading()
    assert.match(await first.handle.setDraining(true), /^r\d is the leader$/)
    const next = await leading()
    assert.notEqual(next, first)
    await addPeersAndAssertApplied(first, 8, 0, 20)
    // Draining is idempotent, and the other members learn about it.
    assert.match(await first.handle.setDraining(true), new RegExp(`^${next.name} is the leader$`))
    const seen = async () => (await next.handle.status()).members
    for (let m = await seen(); ; m = await seen())
      if (m.every((one) => one.softwareVersion !== '' && one.draining === (one.name === first.name))) {
        for (const { name, softwareVersion, controlAddress, appliedIndex: index, diskUsageBytes } of m) {
          assert.deepEqual([softwareVersion, controlAddress], [`1.2.${name[1]}`, `127.0.0.1:${name[1]}`])
          assert.ok(index !== null && index > 0 && diskUsageBytes !== null && diskUsageBytes > 0)
        }
        break
      }
    assert.match(await first.handle.setDraining(false), /drain was canceled/)

    const { totalBytes, chunks } = await next.handle.startBackup()
    const backup = await openBackup(chunks)
    assert.equal(backup.header.clusterId, (await next.handle.status()).clusterId)
    assert.ok(totalBytes > 0 && (await Array.fromAsync(backup.chunks)).some(({ kind }) => kind === 'swarms'))

    const leader = await leading()
    const gone = all.find((one) => one !== leader)!
    // On a busy machine, the leader may have changed by now.
    const remove = async (): Promise<MembershipReply> => {
      const reply = await (await leading()).handle.changeMembership({ kind: 'remove', target: gone.name })
      return !reply.ok && (reply.retryable || /is not the leader/.test(reply.message))
        ? await remove()
        : reply
    }
    const other = await remove()
    assert.ok(other.ok, other.message)
    // Repeat the removal request, as a client would after a lost response.
    assert.match((await remove()).message, /was already removed/)
    while (gone.handle.removalReason() === '') await gone.handle.status()
    assert.match(gone.handle.removalReason(), /removed from its cluster/)
    await Promise.all(all.map((one) => one.handle.stop({ purge: false })))
  }))

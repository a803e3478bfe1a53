// Tests injected network faults and their expiry.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MSG_APP, MSG_HEARTBEAT } from '@skep/raft/message.ts'
import { raftMessageOf, type TestMember, withMembers } from './fixtures/tcp.ts'

function injectPartition(m: TestMember, member: number, direction: 'in' | 'out' | 'both', ms: number): void {
  assert.equal(m.transport.setFault(member, { cut: direction, untilMs: performance.now() + ms }), true)
}

test('a partition drops frames in the chosen directions and then heals', () =>
  withMembers([{}, {}], async (a, b) => {
    injectPartition(a!, 2, 'out', 1e9)
    assert.equal(a!.peerStatusOf(2)!.state, 'cut')
    a!.transport.send(2, raftMessageOf(MSG_APP, 1))
    assert.equal(a!.transport.sendBatch(2, 1, 1, new Uint8Array(4)), false)
    assert.equal(a!.peerStatusOf(2)!.droppedFrames, 1)
    b!.transport.send(1, raftMessageOf(MSG_APP, 2))
    await a!.waitUntil(() => a!.receivedFrames.length === 1)
    assert.deepEqual(b!.receivedFrames, [])
    // Replace the partition with one that expires immediately, so that the link heals.
    injectPartition(a!, 2, 'both', 0)
    await b!.waitUntil(() => b!.callbackEvents.includes('down 1 appends'))
    await a!.waitForConnection(2)
    await b!.waitForConnection(1)
    a!.transport.send(2, raftMessageOf(MSG_APP, 3))
    await b!.waitUntil(() => b!.receivedFrames.length === 1)
    assert.deepEqual(b!.receivedFrames, ['1: raft 3/3'])
    assert.equal(a!.transport.setFault(9, null), false)
  }))

test('delayed frames keep their order, and none is lost when the delay ends', () =>
  withMembers([{}, {}], async (a, b) => {
    a!.transport.setFault(2, { delayMs: 30, untilMs: performance.now() + 5 })
    for (let i = 0; i < 10; i++) {
      a!.transport.send(2, raftMessageOf(MSG_APP, i))
      a!.transport.flush()
    }
    a!.transport.setFault(2, null)
    for (let i = 10; i < 20; i++) {
      a!.transport.send(2, raftMessageOf(MSG_APP, i))
      a!.transport.flush()
    }
    await b!.waitUntil(() => b!.receivedFrames.length === 20)
    assert.deepEqual(
      b!.receivedFrames,
      Array.from({ length: 20 }, (_, i) => `1: raft 3/${i}`),
    )
  }))

test('injected loss drops Raft messages at the given rate, but never batches', () => {
  let n = 0
  // Every second random number causes a loss.
  return withMembers([{ random: () => (n++ % 2 === 0 ? 0.2 : 0.9) }, {}], async (a, b) => {
    n = 0
    a!.transport.setFault(2, { loss: 0.5, untilMs: performance.now() + 1e9 })
    for (let i = 0; i < 10; i++) a!.transport.send(2, raftMessageOf(MSG_HEARTBEAT, i))
    for (let i = 0; i < 10; i++) assert.equal(a!.transport.sendBatch(2, 1, i, new Uint8Array(4)), true)
    await b!.waitUntil(() => b!.receivedFrames.length === 15)
    assert.equal(b!.receivedFrames.filter((h) => h.includes('batch')).length, 10)
    assert.equal(a!.peerStatusOf(2)!.droppedFrames, 5)
  })
})

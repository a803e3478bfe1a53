// Tests which frames count as timestamp echoes. Lease safety depends on this.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadCore } from '@skep/raft'
import { MSG_APP, MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, MSG_VOTE, messageInfo } from '@skep/raft/message.ts'
import { Echoes, raftType, WireClock } from './echo.ts'
import { BATCH, type Frame, KEEPALIVE, newFrame, RAFT } from './frame.ts'

/** Encodes a raftpb.Message from member 1 to member 2. Type and term must be below 128. */
const raftMessageOf = (type: number, term: number): Uint8Array =>
  Uint8Array.of(8, type, 16, 2, 24, 1, 32, term)

const frameWith = (change: Partial<Frame>): Frame => ({
  ...newFrame(),
  kind: RAFT,
  from: 1,
  isLeader: true,
  ...change,
})

test('a follower echoes only frames that reset its election timer', () => {
  const cases: [Partial<Frame>, boolean][] = [
    [{ body: raftMessageOf(MSG_APP, 5) }, true],
    [{ body: raftMessageOf(MSG_HEARTBEAT, 5) }, true],
    [{ body: raftMessageOf(MSG_VOTE, 5) }, false],
    [{ body: raftMessageOf(MSG_HEARTBEAT_RESP, 5) }, false],
    [{ kind: KEEPALIVE }, false],
    [{ kind: BATCH, body: raftMessageOf(MSG_APP, 5) }, false],
    // A message from an older term in a frame of the current one.
    [{ body: raftMessageOf(MSG_APP, 4) }, false],
    [{ body: raftMessageOf(MSG_APP, 5), isLeader: false }, false],
    [{ body: raftMessageOf(MSG_APP, 5), term: 4 }, false],
    [{ body: raftMessageOf(MSG_APP, 5).subarray(0, 7) }, false],
  ]
  for (const [change, counts] of cases) {
    const echoes = new Echoes()
    echoes.setTerm(5)
    echoes.recordFrame(frameWith({ term: 5, sentUs: 77, ...change }), false)
    assert.equal(echoes.echoFor(1), counts ? 77 : -1, JSON.stringify(change))
  }
})

test('a leader echoes the newest timestamp of any frame in its term', () => {
  const echoes = new Echoes()
  echoes.setTerm(5)
  echoes.recordFrame(frameWith({ kind: KEEPALIVE, isLeader: false, term: 5, sentUs: 20, echoMs: 3 }), true)
  echoes.recordFrame(frameWith({ kind: KEEPALIVE, isLeader: false, term: 5, sentUs: 10, echoMs: 2 }), true)
  echoes.recordFrame(frameWith({ kind: KEEPALIVE, isLeader: false, term: 4, sentUs: 30, echoMs: 9 }), true)
  assert.equal(echoes.echoFor(1), 20)
  assert.equal(echoes.echoed.get(1), 3)
  assert.equal(echoes.echoFor(2), -1)
})

test('a new term or a restart of the member clears its timestamps', () => {
  const echoes = new Echoes()
  echoes.setTerm(5)
  echoes.recordFrame(frameWith({ term: 5, sentUs: 20, echoMs: 3 }), true)
  echoes.setTerm(5)
  assert.equal(echoes.echoFor(1), 20)
  echoes.forget(1)
  assert.deepEqual([echoes.echoFor(1), echoes.echoed.get(1)], [-1, undefined])
  echoes.recordFrame(frameWith({ term: 5, sentUs: 20, echoMs: 3 }), true)
  echoes.setTerm(6)
  assert.deepEqual([echoes.echoFor(1), echoes.echoed.get(1)], [-1, undefined])
})

test('a frame without an echo records nothing', () => {
  const echoes = new Echoes()
  echoes.setTerm(1)
  echoes.recordFrame(frameWith({ term: 1, sentUs: 1 }), true)
  assert.equal(echoes.echoed.has(1), false)
})

test('the wire clock accepts only timestamps from this process', () => {
  const clock = new WireClock(1000, 0.5)
  const us = clock.toWire(1234.5678)
  const back = clock.fromWire(us, 1300)
  assert.ok(back <= 1234.5678 && back > 1234.5667)
  assert.equal(clock.fromWire(us, 1234), Number.NEGATIVE_INFINITY, 'a timestamp in the future')
  const earlierProcess = new WireClock(1000, 0.4999)
  assert.equal(clock.fromWire(earlierProcess.toWire(1200), 1300), Number.NEGATIVE_INFINITY)
  const otherProcess = new WireClock(1000, 0.5001)
  assert.equal(clock.fromWire(otherProcess.toWire(1200), 1300), Number.NEGATIVE_INFINITY)
})

test('heartbeats and appends encoded by the core are recognized', async () => {
  const core = await loadCore({ random: () => 0.5, now: () => 1 })
  const confState = { voters: [1, 2], learners: [], votersOutgoing: [], learnersNext: [], autoLeave: false }
  const open = (id: number): number =>
    core.create({
      id,
      electionTicks: 10,
      heartbeatTicks: 1,
      maxSizePerMessageBytes: 1024,
      maxUncommittedBytes: 1024,
      maxInflightMessages: 8,
      maxInflightBytes: 8192,
      hardState: { term: 300, vote: 0, commit: 1 },
      snapshot: { index: 1, term: 1, confState, data: new Uint8Array(0) },
      entries: [],
      applied: 1,
    })
  const groups = new Map([1, 2].map((id) => [id, open(id)]))
  const counted: number[] = []
  core.campaign(groups.get(1)!)
  for (let round = 0; round < 12; round++) {
    for (const [id, group] of groups) {
      const ready = core.ready(group)
      if (ready === null) continue
      const messages = ready.messages.map((m) => ({ to: m.to, data: Uint8Array.from(m.data) }))
      core.advance(group)
      const { term } = core.status(group)
      for (const { to, data } of messages) {
        assert.equal(raftType(data), messageInfo(data)!.type)
        const echoes = new Echoes()
        echoes.setTerm(term)
        echoes.recordFrame(frameWith({ term, from: id, sentUs: 1, body: data }), false)
        if (echoes.echoFor(id) === 1) counted.push(raftType(data))
        core.step(groups.get(to)!, data)
      }
    }
    core.tick(groups.get(1)!)
  }
  assert.deepEqual([...new Set(counted)].sort(), [MSG_APP, MSG_HEARTBEAT])
})

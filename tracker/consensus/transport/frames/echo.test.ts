// Tests which frames count as timestamp echoes. Lease safety depends on this.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { loadCore } from '@skep/raft'
import { MSG_APP, MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, MSG_VOTE, messageInfo } from '@skep/raft/message.ts'
import { raftMessageType, TimestampEchoes, WireClock } from './echo.ts'
import { BATCH_FRAME, type Frame, KEEPALIVE_FRAME, newFrame, RAFT_MESSAGE_FRAME } from './frame.ts'

/** Encodes a raftpb.Message from member 1 to member 2. Type and term must be below 128. */
function raftMessageOf(type: number, term: number): Uint8Array {
  return Uint8Array.of(8, type, 16, 2, 24, 1, 32, term)
}

function frameWith(change: Partial<Frame>): Frame {
  return {
    ...newFrame(),
    kind: RAFT_MESSAGE_FRAME,
    from: 1,
    isLeader: true,
    ...change,
  }
}

test('a follower echoes the timestamps only of frames that reset its election timer', () => {
  const cases: [Partial<Frame>, boolean][] = [
    [{ body: raftMessageOf(MSG_APP, 5) }, true],
    [{ body: raftMessageOf(MSG_HEARTBEAT, 5) }, true],
    [{ body: raftMessageOf(MSG_VOTE, 5) }, false],
    [{ body: raftMessageOf(MSG_HEARTBEAT_RESP, 5) }, false],
    [{ kind: KEEPALIVE_FRAME }, false],
    [{ kind: BATCH_FRAME, body: raftMessageOf(MSG_APP, 5) }, false],
    // The Raft message has an older term than its frame header, so its timestamp is not echoed.
    [{ body: raftMessageOf(MSG_APP, 4) }, false],
    [{ body: raftMessageOf(MSG_APP, 5), isLeader: false }, false],
    [{ body: raftMessageOf(MSG_APP, 5), term: 4 }, false],
    [{ body: raftMessageOf(MSG_APP, 5).subarray(0, 7) }, false],
  ]
  for (const [change, counts] of cases) {
    const echoes = new TimestampEchoes()
    echoes.setTerm(5)
    echoes.recordFrameTimestamps(frameWith({ term: 5, senderTimestampUs: 77, ...change }), false)
    assert.equal(echoes.timestampToEchoTo(1), counts ? 77 : -1, JSON.stringify(change))
  }
})

test('a leader echoes the newest timestamp of any frame in its term', () => {
  const echoes = new TimestampEchoes()
  echoes.setTerm(5)
  echoes.recordFrameTimestamps(
    frameWith({
      kind: KEEPALIVE_FRAME,
      isLeader: false,
      term: 5,
      senderTimestampUs: 20,
      echoedLocalTimeMs: 3,
    }),
    true,
  )
  echoes.recordFrameTimestamps(
    frameWith({
      kind: KEEPALIVE_FRAME,
      isLeader: false,
      term: 5,
      senderTimestampUs: 10,
      echoedLocalTimeMs: 2,
    }),
    true,
  )
  echoes.recordFrameTimestamps(
    frameWith({
      kind: KEEPALIVE_FRAME,
      isLeader: false,
      term: 4,
      senderTimestampUs: 30,
      echoedLocalTimeMs: 9,
    }),
    true,
  )
  assert.equal(echoes.timestampToEchoTo(1), 20)
  assert.equal(echoes.echoedTimeMsByMember.get(1), 3)
  assert.equal(echoes.timestampToEchoTo(2), -1)
})

test('a new term or a restart of the member clears its timestamps', () => {
  const echoes = new TimestampEchoes()
  echoes.setTerm(5)
  echoes.recordFrameTimestamps(frameWith({ term: 5, senderTimestampUs: 20, echoedLocalTimeMs: 3 }), true)
  echoes.setTerm(5)
  assert.equal(echoes.timestampToEchoTo(1), 20)
  echoes.forgetMemberTimestamps(1)
  assert.deepEqual([echoes.timestampToEchoTo(1), echoes.echoedTimeMsByMember.get(1)], [-1, undefined])
  echoes.recordFrameTimestamps(frameWith({ term: 5, senderTimestampUs: 20, echoedLocalTimeMs: 3 }), true)
  echoes.setTerm(6)
  assert.deepEqual([echoes.timestampToEchoTo(1), echoes.echoedTimeMsByMember.get(1)], [-1, undefined])
})

test('a frame without an echoed timestamp does not count as an echo from its sender', () => {
  const echoes = new TimestampEchoes()
  echoes.setTerm(1)
  echoes.recordFrameTimestamps(frameWith({ term: 1, senderTimestampUs: 1 }), true)
  assert.equal(echoes.echoedTimeMsByMember.has(1), false)
})

test('the wire clock accepts only timestamps from this process', () => {
  const clock = new WireClock(1000, 0.5)
  const us = clock.toWireTimestampUs(1234.5678)
  const back = clock.toLocalTimeMs(us, 1300)
  assert.ok(back <= 1234.5678 && back > 1234.5667)
  assert.equal(clock.toLocalTimeMs(us, 1234), Number.NEGATIVE_INFINITY, 'a timestamp in the future')
  const earlierProcess = new WireClock(1000, 0.4999)
  assert.equal(clock.toLocalTimeMs(earlierProcess.toWireTimestampUs(1200), 1300), Number.NEGATIVE_INFINITY)
  const otherProcess = new WireClock(1000, 0.5001)
  assert.equal(clock.toLocalTimeMs(otherProcess.toWireTimestampUs(1200), 1300), Number.NEGATIVE_INFINITY)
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
        assert.equal(raftMessageType(data), messageInfo(data)!.type)
        const echoes = new TimestampEchoes()
        echoes.setTerm(term)
        echoes.recordFrameTimestamps(frameWith({ term, from: id, senderTimestampUs: 1, body: data }), false)
        if (echoes.timestampToEchoTo(id) === 1) counted.push(raftMessageType(data))
        core.step(groups.get(to)!, data)
      }
    }
    core.tick(groups.get(1)!)
  }
  assert.deepEqual([...new Set(counted)].sort(), [MSG_APP, MSG_HEARTBEAT])
})

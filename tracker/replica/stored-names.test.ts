// Replicas store these JSON documents or send them to each other. Their keys must stay those of release
// 0.4.0.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { IncarnationRegistry, IncarnationRejected } from './directory/incarnations.ts'
import { decodeMembershipQuery, decodeMembershipResponse } from './membership/bootstrap/messages.ts'
import { MemberReports } from './thread/common/status-report.ts'
import { decodeHello, decodeRejection, encodeRejection } from './transport/frames/frame-body.ts'
import { identityResponse } from './transport/identity.ts'

const encode = (value: unknown): Uint8Array => Buffer.from(JSON.stringify(value))
const decode = (bytes: Uint8Array): unknown => JSON.parse(Buffer.from(bytes).toString())
const SAMPLE_INCARNATION_INFO = { nonce: 'n', incarnation: 2, began: 3, lastIndex: 4 }

test('an encoded connection rejection has its message under the key `sentence`', () => {
  const rejection = { code: 'older life', message: 'stale', final: true } as const
  const sent = { code: 'older life', sentence: 'stale', final: true }
  assert.deepEqual(decode(encodeRejection(rejection)), sent)
  assert.deepEqual(decodeRejection(encode(sent)), rejection)
})

test('the handshake carries the supported cluster version as `level` and the incarnation as `life`', () => {
  const self = { clusterId: 'c', name: 'r1', incarnation: 2 }
  const hello = { ...self, from: 1, to: 2, channel: 0, level: 4, dial: 1, life: SAMPLE_INCARNATION_INFO }
  assert.deepEqual(decodeHello(encode(hello)), hello)
  const response = identityResponse({ ...self, id: 1, maxClusterVersion: 4 })
  assert.deepEqual(decode(response), { clusterId: 'c', id: 1, name: 'r1', level: 4 })
})

test('every membership query and response of release 0.4.0 is accepted', () => {
  const member = { clusterId: 'c', id: 1, name: 'r1' }
  for (const query of [
    { ask: 'who' },
    { ask: 'pledge', pledge: { clusterId: 'c', initialMembers: [member], birth: {}, level: 4 } },
    { ask: 'record', clusterId: 'c' },
    { ask: 'join', ...member, address: 'r1:1', learner: false, level: 4 },
    { ask: 'leave', clusterId: 'c', id: 1 },
  ])
    assert.notEqual(decodeMembershipQuery(encode({ v: 1, ...query })), null, query.ask)
  for (const response of [
    { is: 'empty', name: 'r1', initialMembers: [], level: 4 },
    { is: 'forming', name: 'r1', clusterId: 'c', initialMembers: [] },
    { is: 'member', ...member },
    { is: 'record', clusterId: 'c', birth: {}, members: [] },
    { is: 'done', sentence: '', members: [] },
    { is: 'elsewhere', name: 'r1', address: 'r1:1', sentence: '' },
    { is: 'later', sentence: '' },
    { is: 'refused', sentence: '', final: true },
  ])
    assert.notEqual(decodeMembershipResponse(encode({ v: 1, ...response })), null, response.is)
})

test('the JSON keys of a member status report do not change', () => {
  const status = { version: '1', applied: 1, diskBytes: 2, control: '', agrees: 4, number: 0, met: [] }
  const sent: unknown[] = []
  const reports = new MemberReports({
    localMemberId: 1,
    otherMemberIds: () => [2],
    send: (_to, body) => sent.push(decode(body)),
    ownReport: () => ({ ...status, lives: [{ id: 1, nonce: 'n', incarnation: 2, batch: 3 }] }),
  })
  reports.announceLeadershipTransfer(5, 2, 0)
  const lives = [[1, 'n', 2, 3]]
  assert.deepEqual(sent, [{ v: 1, ...status, lives, draining: false, movedTerm: 5, movedTo: 2 }])
})

test('the incarnation registry stores a permanent rejection as `verdict`', () => {
  const registry = new IncarnationRegistry(1, SAMPLE_INCARNATION_INFO, null)
  registry.markDataDirectoryRejected('stale')
  assert.deepEqual(decode(registry.encode().subarray(4)), { v: 1, verdict: 'stale', known: [] })
  assert.throws(
    () => new IncarnationRegistry(1, SAMPLE_INCARNATION_INFO, registry.encode()),
    IncarnationRejected,
  )
})

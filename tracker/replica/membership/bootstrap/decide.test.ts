// Tests the bootstrap decisions for empty and initialized data directories.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import fc from 'fast-check'
import {
  acceptClusterProposal,
  decodeIdentity,
  encodeIdentity,
  type Identity,
  memberIdOf,
  nextBootstrapStep,
  type ProbeResult,
} from './decide.ts'

const identity: Identity = {
  version: 1,
  clusterId: 'c1',
  memberId: 5,
  name: 'r0',
  initialMembers: [{ name: 'r0', id: 5 }],
  birth: { any: 'thing' },
}
const EMPTY: ProbeResult = { kind: 'empty' }
const SILENT: ProbeResult = { kind: 'silent' }
const of = (clusterId: string): ProbeResult => ({ kind: 'member', clusterId })

const step = (
  name: string,
  probeResults: Record<string, ProbeResult>,
  initialMembers = ['r0', 'r1', 'r2'],
  more: { identity?: Identity; joinOnly?: boolean } = {},
): string => {
  const s = nextBootstrapStep({
    identity: more.identity ?? null,
    name,
    initialMembers,
    joinOnly: more.joinOnly ?? false,
    level: 2,
    probeResults: new Map(Object.entries(probeResults)),
  })
  if (s.kind === 'create') return `create ${s.members.join(' ')}`
  if (s.kind === 'join') return `join ${s.clusterId} through ${s.contact}`
  return 'reason' in s ? `${s.kind}: ${s.reason}` : `${s.kind} ${s.identity.clusterId}`
}

test('an empty standalone replica creates a cluster', () => {
  assert.equal(step('r0', {}, []), 'create r0')
  assert.equal(step('r0', {}, ['r0']), 'create r0')
})

test('an initialized directory resumes only under its own name', () => {
  assert.equal(step('r0', {}, [], { identity }), 'resume c1')
  assert.match(step('r1', {}, [], { identity }), /^fail: .*belongs to "r0"/)
})

test('the lowest name creates the cluster once all initial members are reachable and empty', () => {
  assert.equal(step('r0', { r1: EMPTY, r2: EMPTY }), 'create r0 r1 r2')
  assert.match(step('r1', { r0: EMPTY, r2: EMPTY }), /^wait: "r0" will create/)
  assert.match(step('r0', { r1: EMPTY, r2: SILENT }), /^wait: .*no response from r2/)
  assert.match(step('r0', {}), /^wait: .*r1, r2/)
})

test('an existing cluster is joined, even by the lowest name after it lost its disk', () => {
  assert.equal(step('r0', { r1: of('c1'), r2: SILENT }), 'join c1 through r1')
  assert.equal(step('r9', { r1: of('c1') }, [], { joinOnly: true }), 'join c1 through r1')
  assert.match(step('r9', { r1: EMPTY }, [], { joinOnly: true }), /^wait/)
})

test('rejects two different clusters, and a member list without this replica', () => {
  assert.match(step('r0', { r1: of('c1'), r2: of('c2') }), /^fail: .*c1.*c2/)
  assert.match(step('r7', {}), /^fail: .*"r7"/)
})

test('names misconfigured replicas and says what to correct', () => {
  const r2: ProbeResult = { kind: 'empty', name: 'r2', initialMembers: ['r1', 'r2'] }
  assert.match(
    step('r0', { r1: EMPTY, r2 }),
    /^wait: "r2" was started with different --initial-members \(r1, r2\)/,
  )
  assert.match(
    step('r0', { r1: EMPTY, r2: { kind: 'empty', name: 'r7' } }),
    /^wait: the replica at the address of "r2" is named "r7"/,
  )
  assert.match(step('r0', { r1: { kind: 'wrong key' }, r2 }), /^wait: "r1": different network key/)
  assert.match(step('r0', { r1: { kind: 'certificate', reason: 'too old' }, r2 }), /^wait: "r1": too old/)
})

test('the creator distributes the record and starts once all members have it', () => {
  const initialMembers = ['r0', 'r1', 'r2'].map((name, i) => ({ name, id: i + 5 }))
  const forming: Identity = { ...identity, initialMembers, phase: 'forming' }
  const has: ProbeResult = { kind: 'forming', clusterId: 'c1' }
  const next = (
    name: string,
    probeResults: Record<string, ProbeResult>,
  ): ReturnType<typeof nextBootstrapStep> =>
    nextBootstrapStep({
      identity: { ...forming, name },
      name,
      initialMembers: ['r0', 'r1', 'r2'],
      joinOnly: false,
      level: 2,
      probeResults: new Map(Object.entries(probeResults)),
    })
  const received = next('r0', { r1: EMPTY, r2: SILENT })
  assert.ok(received.kind === 'propose')
  assert.deepEqual([received.to, /no response from r2$/.test(received.reason)], [['r1'], true])
  assert.equal(next('r0', { r1: has, r2: has }).kind, 'start')
  assert.equal(next('r0', { r1: has, r2: { kind: 'forming', clusterId: 'older' } }).kind, 'propose')
  assert.equal(next('r1', { r0: has, r2: has }).kind, 'wait')
  assert.equal(next('r1', { r0: of('c1'), r2: SILENT }).kind, 'start')
  assert.equal(next('r1', { r0: of('c9'), r2: has }).kind, 'fail')
})

test('a record is accepted only by a listed member that is empty or has one from the same creator', () => {
  const initialMembers = ['r0', 'r1', 'r2'].map((name, i) => ({ name, id: i + 5 }))
  const record = { clusterId: 'c1', initialMembers, birth: {} }
  const take = (name: string, has: Identity | null, mine = ['r0', 'r1', 'r2'], joinOnly = false): string => {
    const taken = acceptClusterProposal({ identity: has, name, initialMembers: mine, joinOnly }, record)
    return typeof taken === 'string' ? taken : `${taken.memberId} ${taken.phase}`
  }
  const mine = (clusterId: string, first: string, phase?: 'forming'): Identity => ({
    ...identity,
    name: 'r1',
    clusterId,
    initialMembers: [{ name: first, id: 1 }],
    ...(phase === undefined ? {} : { phase }),
  })
  assert.equal(take('r1', null), '6 forming')
  assert.equal(take('r1', mine('older', 'r0', 'forming')), '6 forming')
  assert.match(take('r1', mine('older', 'a0', 'forming')), /another cluster, created by "a0"/)
  assert.match(take('r1', mine('older', 'r0')), /already belongs to cluster older/)
  assert.match(take('r9', null), /"r9" is not an initial member/)
  assert.match(take('r1', null, ['r1', 'r2']), /different --initial-members \(r1, r2\) than "r0"/)
  assert.match(take('r1', null, ['r0', 'r1', 'r2'], true), /--join, so it cannot bootstrap a new cluster/)
})

test('at most one replica creates the cluster, whichever replicas respond', () => {
  const response = fc.constantFrom<ProbeResult>(EMPTY, SILENT)
  const names = ['r0', 'r1', 'r2']
  fc.assert(
    fc.property(fc.array(response, { minLength: 6, maxLength: 6 }), (responses) => {
      const creators = names.filter((name, i) => {
        const others = names.filter((n) => n !== name)
        const s = step(name, { [others[0]!]: responses[i * 2]!, [others[1]!]: responses[i * 2 + 1]! })
        return s.startsWith('create')
      })
      assert.ok(creators.length <= 1)
    }),
  )
})

test('identities round-trip; member IDs have 52 bits and are never 0', () => {
  assert.deepEqual(decodeIdentity(encodeIdentity(identity), 1), identity)
  assert.throws(
    () => decodeIdentity(Buffer.from('{"version":2}'), 1),
    /has cluster version 2.* up to 1: install/,
  )
  fc.assert(
    fc.property(fc.integer(), fc.integer(), (high, low) => {
      const id = memberIdOf(high, low)
      assert.ok(Number.isSafeInteger(id) && id > 0 && id < 2 ** 52)
    }),
  )
  assert.equal(memberIdOf(0, 0), 1)
})

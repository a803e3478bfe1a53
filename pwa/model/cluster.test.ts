// Tests building the cluster view from replica statuses, and leadership terms from their events.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type Instance,
  instancesFromStatuses,
  memberNameAtEndpoint,
  type ReceivedStatus,
  type Status,
  sourceOf,
  webUiLinksOf,
  withPageHost,
} from './cluster.ts'
import { type ClusterEvent, leaderTermAt, leaderTermsOf, mergeLeaderTerms } from './leader-terms.ts'

function makeMember(i: number, more: object = {}) {
  return {
    id: `${i}00`,
    name: `r${i}`,
    number: i + 1,
    voter: true,
    reachable: true,
    serving: true,
    ...more,
  }
}

test('asks a replica that serves about the cluster, however calls are routed or delayed', () => {
  const memberOf = (states: string[], gateway: string, current: string) => {
    const received = states.map((state, i) => ({
      status: {
        name: `r${i}`,
        state: state.includes('serving') ? 'STATE_SERVING' : 'STATE_WAITING',
        raft: {},
      },
      isLate: state.includes('late'),
    }))
    return sourceOf(received as ReceivedStatus[], gateway, current)?.member
  }
  assert.equal(memberOf(['serving', 'serving', 'serving'], 'r1', 'r0'), '')
  assert.equal(memberOf(['waiting', 'serving', 'serving'], 'r0', 'r0'), 'r1')
  // The next call may reach r0 instead of r1.
  assert.equal(memberOf(['waiting', 'serving', 'serving'], 'r1', 'r1'), 'r1')
  assert.equal(memberOf(['waiting', 'serving late', 'serving late'], 'r0', 'r2'), 'r2')
  assert.equal(memberOf(['waiting', 'serving late', 'serving'], 'r0', 'r1'), 'r2')
  // r1 and r2 are frozen.
  assert.equal(memberOf(['waiting', 'serving late', 'serving late'], 'r0', 'r0'), 'r0')
  assert.equal(memberOf(['waiting', 'waiting', 'waiting'], 'r0', 'r2'), '')
})

test('marks an unresponsive replica as lost and takes lag from the leader', () => {
  const r0: Status = {
    raft: {
      role: 'ROLE_FOLLOWER',
      term: '7',
      members: [makeMember(0, { self: true }), makeMember(1), makeMember(2)],
    },
  }
  const r1: Status = {
    raft: {
      role: 'ROLE_LEADER',
      term: '7',
      members: [
        makeMember(2, { lag: '12', lastContactMsAgo: 3400, reachable: false }),
        makeMember(0, { lag: '0' }),
        makeMember(1, { self: true }),
      ],
    },
  }
  const statuses = new Map([
    ['r0', r0],
    ['r1', r1],
    ['r2', null],
  ])
  assert.deepEqual(
    instancesFromStatuses(statuses).map(({ name, role, term, lag, lastContactSeconds }) => [
      name,
      role,
      term,
      lag,
      lastContactSeconds,
    ]),
    [
      ['r0', 'follower', 7, 0, null],
      ['r1', 'leader', 7, null, null],
      ['r2', 'lost', null, 12, 3.4],
    ],
  )
})

test('takes the leader that the others name if its own status is late or missing', () => {
  const members = [0, 1, 2].map((i) => makeMember(i))
  const r0: Status = { raft: { role: 'ROLE_FOLLOWER', term: '8', leaderName: 'r2', members } }
  const r1: Status = { raft: { role: 'ROLE_LEADER', term: '7', leaderName: 'r1', members } }
  for (const r2 of [null, { raft: { ...r1.raft, role: 'ROLE_FOLLOWER' } } as Status])
    assert.deepEqual(
      instancesFromStatuses(new Map(Object.entries({ r0, r1, r2 }))).map(({ role }) => role),
      ['follower', 'follower', 'leader'],
    )
})

test('identifies a member by address and port, and returns null if that is ambiguous', () => {
  const at = (name: string, udpPort: number, host: string): Status => ({
    name,
    udpPort,
    httpPort: 8168,
    hosts: [host],
  })
  const pods = [at('r0', 6969, '10.0.0.1'), at('r1', 6969, '10.0.0.2'), null]
  assert.equal(memberNameAtEndpoint('10.0.0.2:6969', pods), 'r1')
  assert.equal(memberNameAtEndpoint('192.0.2.7:6969', pods), null)
  const here = [at('r0', 6969, '0.0.0.0'), at('r1', 6970, '0.0.0.0')]
  assert.equal(memberNameAtEndpoint('127.0.0.1:6970', here), 'r1')
  assert.equal(memberNameAtEndpoint('127.0.0.1:8168', here), null)
  assert.equal(memberNameAtEndpoint('[::1]:7000', here), null)
})

function makeEvent(
  seconds: number,
  kind: string,
  memberName: string,
  term: number,
  detail = '',
): ClusterEvent {
  return {
    number: '1',
    at: new Date(seconds * 1000).toISOString(),
    kind,
    memberName,
    term: String(term),
    detail,
  }
}

test("measures a leaderless gap from the lost leader's last message", () => {
  const terms = leaderTermsOf([
    makeEvent(1, 'started', 'r1', 0),
    makeEvent(2, 'leader', 'r0', 1),
    makeEvent(60, 'leader lost', 'r0', 1, 'silent for 900 ms'),
    makeEvent(60.2, 'campaign', 'r1', 1),
    makeEvent(60.5, 'elected', 'r1', 2),
    makeEvent(90, 'leader', 'r2', 3),
  ])
  assert.deepEqual(
    terms.map(({ leader, gapMs }) => [leader, gapMs]),
    [
      ['r0', null],
      ['r1', 1400],
      ['r2', null],
    ],
  )
  assert.equal(leaderTermAt(terms, 59_000)?.leader, 'r0')
  assert.equal(leaderTermAt(terms, 60_000), null)
  assert.equal(leaderTermAt(terms, 95_000)?.leader, 'r2')
})

test('a planned transfer has its reason, even if only one replica has learned it', () => {
  const termsAfter = (...events: ClusterEvent[]) =>
    leaderTermsOf([makeEvent(2, 'leader', 'r0', 1), ...events])
  const handOver = makeEvent(60, 'handed over', 'r0', 1, 'requested by an administrator')
  const informed = termsAfter(handOver, makeEvent(60.02, 'leader', 'r1', 2), makeEvent(90, 'leader', 'r2', 3))
  const uninformed = termsAfter(makeEvent(60.01, 'leader', 'r1', 2))
  for (const seen of [[informed], [informed, uninformed], [uninformed, informed]])
    assert.deepEqual(
      mergeLeaderTerms(seen).map(({ gapMs, transferReason }) => [gapMs, transferReason]),
      [
        [null, ''],
        [null, 'requested by an administrator'],
        [null, ''],
      ],
    )
})

test('a failed transfer leaves a gap, and its reason does not go to the next leader', () => {
  for (const next of [makeEvent(63, 'leader', 'r0', 2), makeEvent(63, 'leader', 'r2', 3)]) {
    const events = [makeEvent(2, 'leader', 'r0', 1), makeEvent(60, 'handed over', 'r0', 2, 'draining'), next]
    const { gapMs, transferReason } = leaderTermsOf(events)[1]!
    assert.deepEqual([gapMs, transferReason], [3000, ''])
  }
})

test("a partitioned former leader's late view does not lengthen the gap", () => {
  const others = leaderTermsOf([
    makeEvent(2, 'leader', 'r2', 1),
    makeEvent(61, 'leader lost', 'r2', 1, 'silent for 1000 ms'),
    makeEvent(61.5, 'elected', 'r1', 2),
    makeEvent(92, 'leader', 'r2', 3),
  ])
  const cutOff = leaderTermsOf([
    makeEvent(2, 'elected', 'r2', 1),
    makeEvent(62, 'leader lost', 'r2', 1, 'silent for 0 ms'),
    makeEvent(90, 'leader', 'r1', 2),
    makeEvent(92, 'elected', 'r2', 3),
  ])
  assert.deepEqual(
    mergeLeaderTerms([cutOff, others]).map(({ leader, from, to, gapMs }) => [leader, from, to, gapMs]),
    [
      ['r2', 2000, 60_000, null],
      ['r1', 61_500, 92_000, 1500],
      ['r2', 92_000, null, null],
    ],
  )
})

test('remembers the number of a stopped replica, which does not report it', () => {
  const running: Status = { raft: { members: [makeMember(0, { self: true })] } }
  const earlier = instancesFromStatuses(new Map([['r0', running]]))
  assert.equal(instancesFromStatuses(new Map([['r0', { state: 'STATE_STOPPED' }]]), earlier)[0]!.number, 1)
})

test('shows a stopped replica as stopped, even if it is the only one', () => {
  const running: Status = { raft: { role: 'ROLE_LEADER', members: [makeMember(0), makeMember(1)] } }
  const rolesOf = (statuses: Record<string, Status>) =>
    instancesFromStatuses(new Map(Object.entries(statuses))).map(({ role }) => role)
  assert.deepEqual(rolesOf({ r0: running, r1: { state: 'STATE_STOPPED' } }), ['leader', 'stopped'])
  assert.deepEqual(rolesOf({ r0: { state: 'STATE_STOPPED' } }), ['stopped'])
})

test('computes the commit time from the latest changes, and keeps it while there are none', () => {
  let instances: Instance[] = []
  const poll = (batches: number, commitWaitSeconds: number) => {
    const status = { load: { committedBatches: String(batches), commitWaitSeconds } }
    instances = instancesFromStatuses(new Map([['r0', status]]), instances)
    return instances[0]!.commitMs
  }
  assert.deepEqual([poll(0, 0), poll(4, 1), poll(104, 1.5), poll(104, 1.5)], [null, 250, 5, 5])
})

test("replaces a URL's loopback host only on a remote page", () => {
  assert.equal(withPageHost('udp://127.0.0.1:6969/announce', 'nas.lan'), 'udp://nas.lan:6969/announce')
  assert.equal(withPageHost('http://[::1]:8168/app', 'localhost'), 'http://[::1]:8168/app')
  assert.equal(withPageHost('http://10.0.0.1:8168/app', 'nas.lan'), 'http://10.0.0.1:8168/app')
})

test('links only to web UIs that may get a token', () => {
  const linksAt = (page: string, ...origins: string[]) => {
    const urls = new Map(origins.map((origin, i) => [`r${i}`, `${origin}/app`]))
    const { isDirect, links } = webUiLinksOf(urls, 'r0', new URL(page))
    return [isDirect ? 'direct' : 'forwarded', ...links.map(({ href }) => href)].join(' ')
  }
  const local = ['http://127.0.0.1:8168', 'http://127.0.0.1:8178', 'http://127.0.0.1:70000']
  const pods = ['http://r0.svc:8168', 'http://r1.svc:8168']
  const withTls = (origins: string[]) => origins.map((origin) => origin.replace('http', 'https'))
  assert.equal(linksAt('http://localhost:8168', ...local), 'direct http://127.0.0.1:8178/app')
  assert.equal(linksAt('https://nas.lan:8168', ...withTls(local)), 'direct https://nas.lan:8178/app')
  assert.equal(linksAt('http://localhost:9000', ...local), 'forwarded')
  assert.equal(linksAt('https://proxy.example', ...withTls(local)), 'forwarded')
  assert.equal(linksAt('http://localhost:8168', ...pods), 'forwarded')
  assert.equal(linksAt('https://proxy.example', ...withTls(pods)), 'forwarded https://r1.svc:8168/app')
})

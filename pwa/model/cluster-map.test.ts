// Tests the layout of the map, and what it shows about links, announces and the log.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { LinkJson, MemberJson } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type Instance, instancesFromStatuses, type Status } from './cluster.ts'
import { entriesBehindOf, layoutOf, mapLinksOf } from './cluster-map.ts'

const GOOD = { state: 'good', roundTripMs: 1 }

/** Returns the members as r0 reports them. Each differs from a healthy voter in the given fields. */
function membersOf(changes: readonly MemberJson[], status: Status = {}, earlier: Instance[] = []) {
  const members = changes.map((change, i) => ({
    id: `${i}`,
    name: `r${i}`,
    self: i === 0,
    voter: true,
    reachable: true,
    serving: true,
    ...change,
  }))
  return instancesFromStatuses(
    new Map([['r0', { raft: { role: 'ROLE_LEADER', members }, ...status }]]),
    earlier,
  )
}

/** Returns the field `links` of a member, from its links by the ID of the other end. */
function linksTo(links: Record<number, LinkJson>): MemberJson {
  return { links: Object.entries(links).map(([id, link]) => ({ id, ...link })) }
}

function describeLinks(...changes: MemberJson[]): string[] {
  return mapLinksOf(membersOf(changes)).map(
    (link) => `${link.ends.join('-')} ${link.state} ${link.roundTripMs}`,
  )
}

test('keeps the cards of any number of members inside the map and apart', () => {
  for (let count = 1; count <= 30; count++) {
    const { positions, rowCount, maxCardWidth } = layoutOf(count)
    const rows = Map.groupBy(positions, ({ y }) => y)
    assert.equal(rows.size, rowCount)
    for (const { x, y } of positions) assert.ok(Math.min(x, y) > -1e-9 && Math.max(x, y) < 1 + 1e-9)
    for (const [one, other, third] of rows.values()) {
      assert.equal(third, undefined)
      if (other) assert.ok(Math.abs(one!.x - other.x) * (1 - maxCardWidth) > maxCardWidth, `${count} members`)
    }
  }
})

test('centers a single member, and draws three as a triangle', () => {
  const rounded = (count: number) =>
    layoutOf(count).positions.map(({ x, y }) => `${Math.round(100 * x)} ${100 * y}`)
  assert.deepEqual([rounded(1), rounded(3)], [['50 50'], ['50 0', '100 100', '0 100']])
})

test('shows the worse state and the longer round trip of the two ends of a link', () => {
  const slow = { state: 'bad', cause: 'slow', roundTripMs: 500 }
  assert.deepEqual(describeLinks(linksTo({ 1: GOOD }), linksTo({ 0: slow })), ['0-1 bad 500'])
})

test('shows a link as silent as soon as one end gets no probe back', () => {
  const late = { state: 'unsteady', cause: 'intermittent' }
  assert.deepEqual(describeLinks(linksTo({ 1: late }), linksTo({ 0: GOOD })), ['0-1 silent null'])
})

test('does not show a new link as silent before its first probe is due', () => {
  const unproven = { state: 'unsteady' }
  assert.deepEqual(describeLinks(linksTo({ 1: unproven }), linksTo({ 0: unproven })), ['0-1 unsteady null'])
})

test('does not show the link between two unreachable members as good', () => {
  const silent = { state: 'bad', cause: 'silent' }
  const lost = (other: number) => ({ reachable: false, ...linksTo({ 0: GOOD, [other]: GOOD }) })
  assert.deepEqual(describeLinks(linksTo({ 1: silent, 2: silent }), lost(2), lost(1)), [
    '0-1 silent null',
    '0-2 silent null',
    '1-2 unknown null',
  ])
})

test('has no link between two learners that do not report one', () => {
  const links = describeLinks(linksTo({ 1: GOOD, 2: GOOD }), { voter: false }, { voter: false })
  assert.deepEqual(links, ['0-1 good 1', '0-2 good 1'])
})

test('counts the missing entries of a member that is down or lags, but not those in flight', () => {
  const members = membersOf([
    { appliedIndex: '500' },
    { appliedIndex: '480', lag: '2' },
    { appliedIndex: '400', reachable: false, serving: false },
    { appliedIndex: '300', lag: '190' },
    { serving: false },
  ])
  assert.deepEqual(
    members.map((member) => entriesBehindOf(member, members)),
    [0, 0, 100, 200, 0],
  )
})

test("measures the rate of announces by the replica's clock, and starts again after a restart", () => {
  let members: Instance[] = []
  const rateAt = (uptimeSeconds: number, announces: number) => {
    members = membersOf([{}], { uptimeSeconds, load: { announces: `${announces}` } }, members)
    return members[0]!.announcesPerSecond
  }
  assert.deepEqual([rateAt(10, 100), rateAt(11, 130), rateAt(11, 130), rateAt(12, 140)], [null, 30, 30, 20])
  assert.deepEqual([rateAt(14, 160), rateAt(17, 160)], [10, 0])
  assert.deepEqual([rateAt(1, 5), rateAt(2, 12)], [null, 7])
})

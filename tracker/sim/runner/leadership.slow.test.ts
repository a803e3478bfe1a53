// Runs the cases in testdata/leadership.txt on simulated replicas. The file explains its commands.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Case, integerOption, integersOption, runCases } from '@skep/testing/datadriven.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { APPENDS_CHANNEL, BULK_CHANNEL } from '../../consensus/transport/frames/types.ts'
import type { Cluster } from '../cluster.ts'
import { startCluster } from '../fixtures/cluster.ts'
import { type MemberFault, MemberFaults, repeat } from './member-faults.ts'
import { runUntil } from './run.ts'

const SHOWN_EVENTS = /^(leader ignored|election delayed|transfer.*|elected)$/
/** The time for the links to become good, and the longer one for `--prefer-highest` to have its effect. */
const [START_MS, START_WITH_PREFERENCE_MS] = [7000, 15_000]
/** Joins cause much of a run's cost. */
const MEAN_CLIENT_PAUSE_MS = 500
/** A member counts as unserved without a join for this long. */
const UNSERVED_MS = 3000

function faultOf(cluster: Cluster, c: Case, node: number): MemberFault {
  const faults = new MemberFaults(cluster, new Random(1), node)
  const to = c.options.has('to') ? integersOption(c, 'to') : undefined
  const kinds: Record<string, () => MemberFault> = {
    slow: () => faults.delay(integerOption(c, 'ms', 900), 'to and from', to),
    cut: () => faults.isolation(to),
    'large-packets': () => faults.largePacketLoss(integerOption(c, 'mtu', 1400), 'to and from', to),
    'stuck-appends': () => faults.stuckConnection(APPENDS_CHANNEL, 'to', to),
    'stuck-bulk': () => faults.stuckConnection(BULK_CHANNEL, 'to', to),
    disk: () => faults.slowDisk(integerOption(c, 'ms')),
    'failed-disk': () => faults.failingDisk(),
    crash: () => faults.crash(),
  }
  return kinds[c.args[0]!]!()
}

/** Runs the cluster, and describes its events and its final state. */
async function run(cluster: Cluster, ms: number): Promise<string> {
  const { clock, nodes, clients } = cluster
  const endMs = clock.now() + ms
  const lines = new Set<string>()
  const stops = nodes.map(({ member }) =>
    member?.onClusterEvent((kind, name, detail) => {
      if (SHOWN_EVENTS.test(kind)) lines.add(`${kind}: ${name}${detail && ` (${detail})`}`)
    }),
  )
  await runUntil(cluster, () => clock.now() > endMs)
  for (const stop of stops) stop?.()
  assert.equal(cluster.checkers.firstViolation, null)
  const unserved = nodes.filter((_, i) => clock.now() - clients[i]!.lastJoinAtMs > UNSERVED_MS)
  const served =
    unserved.length === 0 ? 'all serve' : `not serving: ${unserved.map(({ name }) => name).join(' ')}`
  return [...lines, `=> r${cluster.leaderNodeNumber()} leads; ${served}`].join('\n')
}

test('the leadership rules match the cases in testdata/leadership.txt', async (t) => {
  let cluster!: Cluster
  let ends: (() => void)[] = []
  t.after(() => cluster.destroyRaftGroups())
  await runCases(new URL('testdata/leadership.txt', import.meta.url), async (c) => {
    if (c.command === 'start') {
      const count = integerOption(c, 'voters', 3)
      const preferHighest = c.args.includes('prefer-highest')
      cluster?.destroyRaftGroups()
      cluster = await startCluster(count, count, { preferHighest, meanClientPauseMs: MEAN_CLIENT_PAUSE_MS })
      ends = []
      cluster.makeClientNetworkLossless()
      for (const [i, client] of cluster.clients.entries()) client.joinRepeatedlyAt(i + 1)
      await run(cluster, preferHighest ? START_WITH_PREFERENCE_MS : START_MS)
    }
    if (c.command === 'heal' || c.command === 'fault') for (const end of ends.splice(0)) end()
    if (c.command === 'fault' || c.command === 'also')
      for (const node of c.options.has('at') ? integersOption(c, 'at') : [cluster.leaderNodeNumber()]) {
        const { start } = faultOf(cluster, c, node)
        const rhythm = { onMs: integerOption(c, 'on-ms', 0), offMs: integerOption(c, 'off-ms', 0) }
        ends.push(rhythm.onMs > 0 ? repeat(cluster, start, rhythm) : start())
      }
    if (c.command === 'restart') cluster.stopGracefully(Number(c.args[0]))
    if (c.command === 'transfer') cluster.requestMembershipChange({ kind: 'transfer', to: `r${c.args[0]}` })
    return run(cluster, 1000 * integerOption(c, 'for', 0))
  })
})

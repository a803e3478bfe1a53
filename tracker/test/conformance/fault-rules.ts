// The conformance rules about routing, faults and overload. The last two restart the trackers.

import assert from 'node:assert/strict'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fillDisk } from '@skep/testing/harness/disk.ts'
import type { Client, Rule } from './cell.ts'
import { PAST_DEADLINE_MS } from './deployment.ts'
import { assertInterval, peerIdOf } from './swarm-rules.ts'

export const MULTICAST_NOT_FORWARDED =
  'Every shard receives a multicast announce, so only the owner handles it.'
/** Enough changes from one address to exceed `--flood-threshold=1` and its allowance for bursts. */
const FLOOD_SIZE = 60

export const ROUTING_RULE: Rule = {
  name: 'stores a peer at the shard that owns its torrent',
  async check(cell) {
    const isIgnored = cell.differs(cell.name === 'multicast' && cell.isForwarded, MULTICAST_NOT_FORWARDED)
    if (isIgnored) await (await cell.connect()).isIgnored()
    else await cell.join()
    await cell.assertPeerCount(isIgnored ? 0 : 1)
  },
}

export const FAULT_RULES: readonly Rule[] = [
  {
    name: 'drops an announce that waited at a frozen owner past its deadline',
    async *check(cell) {
      const client = await cell.connect()
      // This opens the connection between the shards.
      await client.succeeds('committed', { event: 'stopped' })
      yield async ({ owner }) => {
        owner.program.kill('SIGSTOP')
        await sleep(200)
      }
      const waits = cell.differs(
        cell.isForwarded && cell.name === 'WebSocket',
        "A browser's forwarded announce fails only when the owner resumes, and as expired.",
      )
      const failed = client.fails(cell.isForwarded && !waits ? 'commit_unknown' : 'expired')
      failed.catch(() => {})
      yield async ({ owner }) => {
        await sleep(PAST_DEADLINE_MS)
        owner.program.kill('SIGCONT')
      }
      await failed
      // Requests that arrive right after the freeze count as old too.
      yield () => sleep(1500)
      await cell.join()
      await cell.assertPeerCount(1)
    },
  },
  {
    name: 'does not acknowledge a change before its commit',
    async *check(cell) {
      const client = await cell.connect()
      const fault = { own: 'OWN_FAULT_SLOW_DISK', delayMs: PAST_DEADLINE_MS, durationMs: PAST_DEADLINE_MS }
      yield ({ owner }) => owner.control('InjectFault', fault)
      await Promise.all([client.fails('commit_unknown'), sleep(PAST_DEADLINE_MS)])
    },
  },
  {
    name: 'on a full disk, rejects changes and serves unchanged announces',
    needsSmallDisk: true,
    async *check(cell) {
      const [stored, added] = [await cell.join(), await cell.connect()]
      const ballast = join(cell.deployment.ownerDisk, 'ballast')
      yield async (deployment) => {
        fillDisk(ballast)
        await deployment.announceUntil(/cannot store/, await deployment.newTorrent())
      }
      await added.fails('cannot_store')
      await stored.succeeds('served')
      yield async (deployment) => {
        rmSync(ballast)
        await deployment.announceUntil(/^$/, await deployment.newTorrent())
      }
      await added.succeeds('committed', { event: 'started' })
    },
  },
  {
    name: 'gives a lonely peer the normal interval if --interval-min says so',
    async *check(cell) {
      yield (deployment) => deployment.restartWith('--interval-min=1h')
      const client = await cell.connect({ peerId: peerIdOf('-TR4060-') })
      const response = await client.succeeds('committed', { event: 'started' })
      assertInterval(cell, response, 1800)
      assert.ok(response.interval >= 120)
    },
  },
  {
    name: 'sheds the joins of a flood, and acknowledges only the leaves that it commits',
    async *check(cell) {
      yield (deployment) => deployment.restartWith('--flood-threshold=1')
      const stored = new Set<Client>()
      const clients: Client[] = []
      for (let i = 0; i < FLOOD_SIZE; i++) clients.push(await cell.connect({ address: '8.8.8.8' }))
      const isRejected = cell.differs(
        cell.name === 'WebSocket',
        'A browser would not repeat a shed join, so it gets a failure.',
      )
      for (const client of clients) {
        const response = (await client.announce({ event: 'started' }))!
        const outcome =
          'failure' in response
            ? 'rate_limited'
            : !isRejected && response.interval <= 300
              ? 'shed'
              : 'committed'
        cell.count(outcome)
        if (outcome === 'committed') stored.add(client)
        else if (isRejected) cell.assertFailure('rate_limited', response)
        else assert.ok(!('failure' in response) && response.interval >= 270, JSON.stringify(response))
      }
      assert.ok(stored.size < FLOOD_SIZE, 'no join was limited')
      await cell.assertPeerCount(stored.size)
      const leave = async (client: Client, i: number): Promise<boolean> => {
        await sleep(i * 10)
        const response = await client.announce({ event: 'stopped' }, PAST_DEADLINE_MS)
        const isCommitted = response !== undefined && !('failure' in response)
        cell.count(isCommitted ? 'committed' : 'rate_limited')
        if (isCommitted) stored.delete(client)
        else cell.assertFailure('rate_limited', response)
        return isCommitted
      }
      assert.ok((await Promise.all(clients.map(leave))).includes(false), 'no leave was limited')
      if (
        !cell.differs(
          isRejected,
          'A browser whose leave fails is removed later, as if its socket had closed.',
        )
      )
        await cell.assertPeerCount(stored.size)
    },
  },
]

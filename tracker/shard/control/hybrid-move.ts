// Registers and removes hybrid torrents in a sharded deployment. That gives a v2 info_hash another slot, so
// its swarm, sessions and runs must follow it. The coordinator takes these steps:
//   1. It lists the info_hashes in the topology. Shards then neither serve them nor begin migrations.
//      A shard that is applying a restore takes the list only afterward.
//   2. Their owners copy them to the owners of their new slots. A chunk may arrive any number of times.
//   3. It commits the pairs.
//   4. Once those shards have the pairs, it clears the list. Each shard deletes what it does not own.
//
// After a failure at any step, the last one leaves each swarm with its old owner or with its new one.

import { hybridPairsEntry } from '../../swarm/entries/entry.ts'
import { shardEntry } from '../../swarm/slots/commands.ts'
import { configProgressOf, isConfigBehind } from '../../swarm/slots/config.ts'
import type { HybridMove, Topology } from '../../swarm/slots/ring/topology.ts'
import { exportSlots } from '../../swarm/slots/slot-data.ts'
import type { HybridCopy, HybridRequest } from './calls.ts'
import type { ShardNode } from './node.ts'
import { ShardRequestError } from './plan.ts'

const PAIR_WORDS = 10
const V2_HASH_OFFSET = 5
const POLL_INTERVAL_MS = 25
const MAX_WAIT_MS = 10_000

/** Commits a topology. No other change of the topology may run at the same time as these functions. */
type CommitTopology = (change: (topology: Topology) => Topology) => Promise<void>

/** Resolves once the pairs are committed. After a rejection, they may be committed or not. */
export async function changeHybrids(
  node: ShardNode,
  commit: CommitTopology,
  { isRemoval, pairs }: HybridRequest,
): Promise<void> {
  const { routes, host } = node
  const [term, id, words] = [host.leaderTerm(), host.randomKey()[0]!, Int32Array.from(pairs)]
  const readMoves = () =>
    Array.from({ length: words.length / PAIR_WORDS }, (_, i) => {
      const [v1, v2] = [i * PAIR_WORDS, i * PAIR_WORDS + V2_HASH_OFFSET]
      const slots = [routes.slotOf(words, v2), routes.unpairedSlotOf(words, isRemoval ? v2 : v1)]
      return { prefix: words[v2]!, ends: slots.map((slot) => routes.ownerOf(slot)) }
    })
  await endHybridMove(node, commit)
  await until(node, async () => {
    const moves = readMoves()
    const shards = [...new Set(moves.flatMap(({ ends }) => ends))]
    const hybridMove: HybridMove = { id, shards, prefixes: moves.map(({ prefix }) => prefix) }
    // Only these shards can end the move, so it must not begin while one of them is down.
    await Promise.all(shards.map((shard) => node.gossipWith(shard)))
    if (routes.isRestoring) return false
    await commit((topology) => ({ ...topology, hybridMove }))
    const gossips = await Promise.all(shards.map((shard) => node.gossipWith(shard)))
    return (
      gossips.every(({ report, isMigrating }) => report?.topology.hybridMove?.id === id && !isMigrating) &&
      JSON.stringify(readMoves()) === JSON.stringify(moves)
    )
  })
  for (const moves of Map.groupBy(readMoves(), ({ ends }) => ends.join()).values()) {
    const [from, to] = moves[0]!.ends as [number, number]
    const copy = { id, to, prefixes: moves.map(({ prefix }) => prefix) }
    if (from !== to) await until(node, () => node.callLeader(from, 'copy hybrids', copy).then(() => true))
  }
  node.assertLeader(term)
  await node.commitEntry(hybridPairsEntry(isRemoval, new Uint8Array(words.buffer)))
}

/** Ends the current move, if there is one. Rejects if one of its shards does not get the configuration. */
export async function endHybridMove(node: ShardNode, commit: CommitTopology): Promise<void> {
  const { routes, host } = node
  const { hybridMove } = routes
  if (hybridMove === undefined) return
  // This entry changes nothing. Once it is applied, so are the pairs, if they were committed.
  await node.commit({ action: 'merge' })
  const wanted = configProgressOf(host.table.store)
  for (const { id } of routes.shards())
    if (hybridMove.shards.includes(id))
      await until(node, async () => !isConfigBehind((await node.gossipWith(id)).config, wanted))
  await commit(({ hybridMove: _, hybridMoveCount = 0, ...topology }) => ({
    ...topology,
    hybridMoveCount: hybridMoveCount + 1,
  }))
}

/** Copies this shard's records of the moving info_hashes to their new owner. */
export async function copyHybrids(node: ShardNode, { id, to, prefixes }: HybridCopy): Promise<void> {
  const { host } = node
  const [term, selected] = [host.leaderTerm(), new Set(prefixes)]
  await node.gossipWith(to)
  // A leader whose table lags may not have applied the last changes of these swarms.
  await node.commit({ action: 'merge' })
  for (const chunk of exportSlots(host.table, (words, at) => selected.has(words[at]!))) {
    await (chunk === null
      ? host.pause(0)
      : node.callLeader(
          to,
          'commit',
          null,
          shardEntry({ action: 'import hybrids', id, kind: chunk.kind }, chunk.words),
        ))
    node.assertLeader(term)
  }
}

/** Repeats `isDone` until it returns true, also after a shard was unreachable, as in an election. */
async function until({ host }: ShardNode, isDone: () => Promise<boolean>): Promise<void> {
  const endMs = host.nowMs() + MAX_WAIT_MS
  const retry = (error: Error): boolean => {
    if (error instanceof ShardRequestError || host.nowMs() > endMs) throw error
    return false
  }
  for (; !(await isDone().catch(retry)); await host.pause(POLL_INTERVAL_MS))
    retry(
      new Error(
        'a shard is moving slots, restoring or lacks the configuration; check skep ctl shards and try again',
      ),
    )
}

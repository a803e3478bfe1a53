// The work of a shard's leader that moves data to other shards: its part of the plan, and the hand-over of
// its accounting when it retires. tracker/swarm/slots/applier.ts describes the entries of a migration.

import type { BulkProgress } from '../../consensus/bulk/pacer.ts'
import { isSameAttempt } from '../../swarm/slots/applier.ts'
import { NO_PAYLOAD, shardEntry } from '../../swarm/slots/commands.ts'
import { configProgressOf, isConfigBehind } from '../../swarm/slots/config.ts'
import { HAND_OVER_DONE, readHandOverChunk } from '../../swarm/slots/hand-over.ts'
import { CONFIG_SHARD } from '../../swarm/slots/ring/ring.ts'
import { findShard, type Migration, type SlotMove } from '../../swarm/slots/ring/topology.ts'
import { exportSlots, type SlotChunk } from '../../swarm/slots/slot-data.ts'
import { MAX_CHUNK_WORDS } from '../../swarm/snapshot/restore-chunks.ts'
import type { Gossip } from './calls.ts'
import type { ShardNode } from './node.ts'
import { assertSameSettings } from './plan.ts'

/** Above this many requests per second on the leader, migrations are small and leave pauses. */
const BUSY_REQUEST_RATE = 100
const MAX_SLOTS_PER_MIGRATION = { busy: 8, idle: 256 }
const MAX_PEERS_PER_MIGRATION = 20_000
/** A migration has only the data that can be copied in this time, because requests for its slots wait. */
const MAX_COPY_MS = 1800
/** The line's rate is unknown at first. Later migrations follow the rate of the earlier ones. */
const FIRST_MIGRATION_BYTES = 32_768
/** About the size of an exported torrent, peer, session or run. */
const BYTES_PER_RECORD = 64
/** Together they stay below Raft's limit on uncommitted data. */
const MAX_IMPORTS_IN_FLIGHT = 24
/** The gossip that ends one migration also serves the next, because the line is idle while it is repeated. */
const MAX_READINESS_AGE_MS = 200
/** A busy shard pauses after a migration for this multiple of the time for which its slots were frozen. */
const PAUSE_FACTOR = 4
const MAX_PAUSE_MS = 1000

/**
 * Returns the move that this shard should work on, or null. One migration runs at a time: the first of the
 * plan whose two shards are reachable. Shards that disagree about this merely waste an attempt.
 */
export function nextOwnMove(node: ShardNode): SlotMove | null {
  const { routes } = node
  const isReachable = (shard: number): boolean =>
    shard === routes.localShard || node.recentGossipOf(shard) !== null
  const next = routes.pendingMoves().find(({ from, to }) => isReachable(from) && isReachable(to))
  return next?.from === routes.localShard ? next : null
}

export async function isReadyToImport(node: ShardNode, shard: number): Promise<boolean> {
  const isReady = (gossip: Gossip | null): boolean =>
    gossip?.importBlocker === '' && !isConfigBehind(gossip.config, configProgressOf(node.host.table.store))
  return isReady(node.recentGossipOf(shard, MAX_READINESS_AGE_MS)) || isReady(await node.gossipWith(shard))
}

/**
 * Moves the first slots of `move` to a target that is ready. Resolves with false if they cannot be frozen.
 * After a rejection the slots may still be frozen, and the caller must abort the migration.
 */
export async function migrateSlots(
  node: ShardNode,
  move: SlotMove,
  requestRate: number,
  progress: BulkProgress,
): Promise<boolean> {
  const { routes, host } = node
  const term = host.leaderTerm()
  const { peerCount, torrentCount, sessions, runs } = host.table.store
  const slotCount = routes.owners().filter((owner) => owner === move.from).length
  const recordCount = peerCount + torrentCount + sessions.state.highWater + runs.state.highWater
  const bytesPerSlot = (BYTES_PER_RECORD * recordCount) / slotCount
  progress.totalBytes = progress.bytes + Math.round(bytesPerSlot * move.slots.length)
  const maxCount = Math.min(
    MAX_SLOTS_PER_MIGRATION.idle,
    Math.ceil((MAX_PEERS_PER_MIGRATION * slotCount) / peerCount),
  )
  const pacedCount = Math.ceil((MAX_COPY_MS * host.bulkPacer.bytesPerMs) / bytesPerSlot)
  // A narrow line already keeps the work small.
  const isBusy = requestRate > BUSY_REQUEST_RATE && pacedCount >= maxCount
  const provenBytes = progress.bytes * Math.min(1, MAX_COPY_MS / progress.copyMs)
  const provenCount = Math.ceil(Math.max(FIRST_MIGRATION_BYTES, provenBytes) / bytesPerSlot)
  const count = Math.min(maxCount, provenCount, isBusy ? MAX_SLOTS_PER_MIGRATION.busy : Infinity)
  const { topology, lastAttempt } = routes.state()
  // The plan may come from a forced removal.
  assertSameSettings(topology!, [move.from, move.to])
  const serials = {
    fromSerial: findShard(topology, move.from)!.serial,
    toSerial: findShard(topology, move.to)!.serial,
  }
  const frozenAtMs = host.nowMs()
  await node.commit({
    action: 'freeze',
    migration: { ...move, ...serials, slots: move.slots.slice(0, count), attempt: lastAttempt + 1, term },
  })
  const migration = routes.state().outgoing
  if (migration?.term !== term) return false
  const copyStartMs = host.nowMs()
  await copySlots(node, migration, progress)
  progress.copyMs += host.nowMs() - copyStartMs
  node.assertLeader(term)
  const planned = new Set(routes.topology()!.plan.find(({ to }) => to === migration.to)?.slots)
  const isStillPlanned = migration.slots.every((slot) => planned.has(slot))
  await node.commit({ action: isStillPlanned ? 'release' : 'abort', attempt: migration.attempt })
  // The target learns first, because requests for the slots wait until it has.
  await node.gossipWith(migration.to)
  const frozenMs = host.nowMs() - frozenAtMs
  for (const { id } of routes.shards())
    if (id !== migration.from && id !== migration.to) node.gossipWith(id).catch(() => {})
  if (isBusy) await host.pause(Math.min(MAX_PAUSE_MS, frozenMs * PAUSE_FACTOR))
  return true
}

/** Resolves once the target has committed all data of the frozen slots. */
async function copySlots(node: ShardNode, migration: Migration, progress: BulkProgress): Promise<void> {
  const { routes, host } = node
  const { configVersion } = routes
  const slots = new Set(migration.slots)
  const { bulkPacer } = host
  const imports: Promise<unknown>[] = []
  let failure: Error | undefined
  const commit = async (entry: Uint8Array, index: number): Promise<void> => {
    const { incoming } = await node.callLeader(migration.to, 'commit', null, entry)
    const isBegun = incoming !== null && isSameAttempt(incoming, migration)
    if (isBegun && incoming.isOverCapacity)
      throw new TargetFull(`shard ${migration.to} has no room for more slots`)
    if (!isBegun || incoming.chunks <= index)
      throw new Error(`shard ${migration.to} was not ready to import slots`)
  }
  // The calls overlap, because small chunks would otherwise leave the line idle.
  const send = async ({ kind, words }: SlotChunk): Promise<void> => {
    const index = imports.length
    const entry = shardEntry({ action: 'import', migration, index, kind, configVersion }, words)
    await imports[index - MAX_IMPORTS_IN_FLIGHT]
    await bulkPacer.admitCall(progress, entry.length, () => {
      return (imports[index] = commit(entry, index).catch((error: Error) => (failure ??= error)))
    })
    if (failure) throw failure
  }
  const chunkWords = Math.min(MAX_CHUNK_WORDS, Math.floor(bulkPacer.pieceBytes / 4))
  for (const chunk of exportSlots(
    host.table,
    (words, at) => slots.has(routes.slotOf(words, at)),
    chunkWords,
  )) {
    await (chunk === null ? host.pause(0) : send(chunk))
    // A former leader's table may be in the middle of loading a snapshot.
    node.assertLeader(migration.term)
  }
  // Even empty slots need an import, because a shard with an import in progress is not removed.
  if (imports.length === 0) await send({ kind: 'swarms', words: NO_PAYLOAD })
  await Promise.all(imports)
  if (failure) throw failure
}

export class TargetFull extends Error {}

/** Hands this retiring shard's accounting over to shard 0, from the position that shard 0 has reached. */
export async function handOverAccounting(node: ShardNode): Promise<void> {
  const { routes, host } = node
  const term = host.leaderTerm()
  const { serial } = findShard(routes.topology(), routes.localShard)!
  // The handed-over transfers overwrite at most half of shard 0's feed, which is as large as its hybrid
  // table.
  const maxTransfers = findShard(routes.topology(), CONFIG_SHARD)!.hybridCapacity / 2
  const hadLoss = host.table.accounting.feed.lossNumber > 0
  await node.gossipWith(CONFIG_SHARD)
  for (let from: number | undefined = 0; from !== undefined && from !== HAND_OVER_DONE; ) {
    node.assertLeader(term)
    const { payload, ...chunk } = readHandOverChunk(host.table.store, from, maxTransfers)
    const entry = shardEntry({ action: 'hand over', serial, from, ...chunk, hadLoss }, payload)
    from = (await node.callLeader(CONFIG_SHARD, 'commit', null, entry)).handOvers[serial]
  }
}

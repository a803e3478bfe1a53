// The part of the state machine that applies shard entries (commands.ts). It decides which slots a shard
// serves. Every command checks its own preconditions and is otherwise ignored, so entries may be repeated,
// delayed or proposed by a former leader.
//
// A migration takes these entries, and only the source's log decides its outcome:
//   source   freeze     stops serving the slots
//   target   import...  stores their data without serving it
//   source   release    makes the target their owner in a new epoch, or `abort` serves them again
//   target   merge      learns the new epoch, from any shard, and serves the slots

import type { TableWriter } from '../../swarm/peers/table-writer.ts'
import { CONTROL, MAX_SHARD_STATE_BYTES } from '../records/control.ts'
import { int32 } from '../records/fields.ts'
import { defineRecord } from '../records/record.ts'
import { beginAllowListGrace } from '../table/allow-list-grace.ts'
import type {
  ChunkKind,
  HandOverCommand,
  ImportCommand,
  MergeCommand,
  NewEpochCommand,
  ShardCommand,
} from './commands.ts'
import { applyConfigCommand, startConfigEpoch } from './config.ts'
import { applyHandOver } from './hand-over.ts'
import { ALL_SLOTS, CONFIG_SHARD } from './ring/ring.ts'
import { EPOCH_SHIFT, FROZEN_FLAG, type ShardRoutes } from './ring/routes.ts'
import {
  findShard,
  importsOf,
  incomingOf,
  isCurrentShard,
  type Migration,
  supersedes,
} from './ring/topology.ts'
import { importChunk, purgeRecords } from './slot-data.ts'

/** Maximum size of a topology as JSON. The rest of the space is for the other parts of a shard's state. */
export const MAX_TOPOLOGY_BYTES = MAX_SHARD_STATE_BYTES - 8192

/** Maximum number of unfinished imports. They fit into the rest of that space. */
const MAX_IMPORTS = 4

/** An item of a `merge` command's payload: a slot and its word (ring/routes.ts). */
const MERGED_SLOT = defineRecord({ slot: int32, word: int32 })

export class ShardApplier {
  private readonly table: TableWriter
  private readonly routes: ShardRoutes
  private readonly slotWords: Int32Array

  constructor(table: TableWriter, routes: ShardRoutes) {
    this.table = table
    this.routes = routes
    this.slotWords = table.store.control.slots
  }

  /** Makes a newly bootstrapped cluster a shard that owns no slots. */
  bootstrapAsShard(shard: number): void {
    this.table.store.control.localShard = shard
    this.table.store.control.isSharded = 1
  }

  apply(command: ShardCommand, payload: Int32Array): void {
    if (command.action === 'merge') this.merge(command, payload)
    else if (command.action === 'new epoch') this.startEpoch(command)
    else if (this.routes.topology() === null) return
    else if (command.action === 'freeze') this.freeze(command.migration)
    else if (command.action === 'release') this.finishOutgoing(command.attempt, true)
    else if (command.action === 'abort') this.finishOutgoing(command.attempt, false)
    else if (command.action === 'import') this.import(command, payload)
    else if (command.action === 'import hybrids') this.importHybrids(command.id, command.kind, payload)
    else if (command.action === 'purge') this.purge()
    else if (command.action === 'hand over') this.handOver(command, payload)
    else applyConfigCommand(this.table.store, command, payload)
  }

  private startEpoch(command: NewEpochCommand): void {
    const { store, accounting } = this.table
    startConfigEpoch(store, command)
    // Only a forced recovery starts an epoch without a shard that is ahead.
    if (command.ahead !== undefined) return
    accounting.ledger.recordRollback()
    beginAllowListGrace(store)
    accounting.feed.recordLoss(command.recoveredAtSeconds)
    const state = this.routes.state()
    if (this.routes.shards().length > 1)
      this.routes.update(() => ({ ...state, heardShards: [this.routes.localShard] }))
  }

  private merge(news: MergeCommand, slots: Int32Array): void {
    const { routes, slotWords } = this
    const { store, accounting } = this.table
    const state = routes.state()
    // A restore relies on which torrents are served. Gossip repeats the news after it.
    if (routes.isRestoring && news.topology && news.topology.hybridMove?.id !== routes.hybridMove?.id) return
    const topology =
      news.topology && supersedes(news.topology, state.topology) ? news.topology : state.topology
    const self = findShard(topology, routes.localShard)
    const isMember = self?.clusterId === store.clusterId && self.phase !== 'removed'
    if (!isMember && state.topology === null) return
    if (state.topology !== null && topology!.lostShardCount! > (state.topology.lostShardCount ?? 0)) {
      accounting.ledger.recordLostRuns()
      if (routes.localShard === CONFIG_SHARD) accounting.feed.recordLoss()
    }
    if ((news.sharedTimeMs ?? 0) > store.sharedTimeMs)
      store.control.sharedClockLeadMs = news.sharedTimeMs! - store.timeMs
    const shardsBefore = routes.shards()
    routes.update(() => {
      let hasLostSlots = false
      // The slots of a later shard with the same number are not this shard's.
      if (!isMember) for (const slot of ALL_SLOTS) Atomics.or(slotWords, slot, FROZEN_FLAG)
      for (const { slot, word } of isMember ? MERGED_SLOT.decodeAll(slots) : []) {
        // The higher epoch wins. After a recovery, an epoch can have two owners, and the higher one wins.
        if (word <= (slotWords[slot]! & ~FROZEN_FLAG)) continue
        hasLostSlots ||= routes.ownerOf(slot) === routes.localShard
        Atomics.store(slotWords, slot, word)
      }
      const { over = [], open = [] } = Object.groupBy(importsOf(state), (each) =>
        isSameAttempt(each, news.finishedImport) || !isCurrentShard(topology, each.from, each.fromSerial)
          ? 'over'
          : 'open',
      )
      const hasLeftovers =
        over.some((each) => !each.slots.every((slot) => routes.serves(slot))) ||
        topology!.hybridMove?.id !== state.topology?.hybridMove?.id
      const heard = state.heardShards?.concat(news.heardShard ?? [])
      const hasHeardAll = topology!.shards.every(
        ({ id, phase }) => phase === 'removed' || heard?.includes(id),
      )
      return {
        ...state,
        topology,
        heardShards: hasHeardAll ? undefined : heard,
        isRemoved: !isMember,
        lastAttempt: Math.max(state.lastAttempt, news.lastAttempt ?? 0),
        incoming: incomingOf(open),
        outgoing: isMember ? state.outgoing : null,
        purgeCursor: hasLostSlots || hasLeftovers ? 0 : state.purgeCursor,
      }
    })
    // A removed shard does not hand its presence lines over, so a reader may have missed some.
    if (shardsBefore.some(({ id, serial }) => !isCurrentShard(topology, id, serial)))
      accounting.presence.requestResync()
    if (routes.isSharded) return
    store.control.configVersion = 1
    Atomics.store(store.controlWords, CONTROL.offsets.isSharded, 1)
  }

  private freeze(migration: Migration): void {
    const state = this.routes.state()
    if (state.outgoing !== null || this.routes.hybridMove || migration.attempt !== state.lastAttempt + 1)
      return
    if (this.routes.isRestoring || !migration.slots.every((slot) => this.routes.serves(slot))) return
    this.routes.update(() => {
      for (const slot of migration.slots) Atomics.or(this.slotWords, slot, FROZEN_FLAG)
      return { ...state, outgoing: migration, lastAttempt: migration.attempt }
    })
  }

  private finishOutgoing(attempt: number, isReleased: boolean): void {
    const { slotWords } = this
    const state = this.routes.state()
    const { outgoing } = state
    if (outgoing?.attempt !== attempt) return
    // A target that was removed by force in the meantime must not get the slots.
    const movesSlots = isReleased && isCurrentShard(state.topology, outgoing.to, outgoing.toSerial)
    this.routes.update(() => {
      for (const slot of outgoing.slots) {
        const word = slotWords[slot]!
        const released = (((word >> EPOCH_SHIFT) + 1) << EPOCH_SHIFT) | outgoing.to
        Atomics.store(slotWords, slot, movesSlots ? released : word & ~FROZEN_FLAG)
      }
      return { ...state, outgoing: null, purgeCursor: movesSlots ? 0 : state.purgeCursor }
    })
  }

  private import({ migration, index, kind, configVersion }: ImportCommand, payload: Int32Array): void {
    const state = this.routes.state()
    const imports = importsOf(state)
    const begun = imports.find((each) => isSameAttempt(each, migration))
    if (!begun && importBlocker(this.routes, configVersion, migration.slots) !== '') return
    if ((begun?.chunks ?? 0) !== index || begun?.isOverCapacity) return
    const isOverCapacity = !importChunk(this.table, kind, payload)
    const latest = { ...(begun ?? storedFormOf(migration)), chunks: index + 1, isOverCapacity }
    const incoming = incomingOf([latest, ...imports.filter((each) => each !== begun)])
    this.routes.update(() => ({ ...state, incoming }))
  }

  private importHybrids(id: number, kind: ChunkKind, payload: Int32Array): void {
    const { hybridChunks } = this.table
    if (id !== this.routes.hybridMove?.id) return
    if (!importChunk(this.table, kind, payload)) hybridChunks.rejected++
    if (kind !== 'lost runs' && payload.length > 0) hybridChunks.imported++
  }

  private purge(): void {
    const { routes } = this
    const state = routes.state()
    if (state.purgeCursor === null) return
    const purgeCursor = purgeRecords(this.table, state.purgeCursor, (words, at) =>
      routes.isLeftover(words, at),
    )
    this.routes.update(() => ({ ...state, purgeCursor }))
  }

  private handOver(command: HandOverCommand, payload: Int32Array): void {
    const state = this.routes.state()
    const retiring = state.topology!.shards.filter(({ phase }) => phase === 'retiring')
    const positions = Object.fromEntries(retiring.map(({ serial }) => [serial, state.handOvers[serial] ?? 0]))
    if (positions[command.serial] !== command.from) return
    if (command.hadLoss && command.from === 0) this.table.accounting.feed.recordLoss()
    applyHandOver(this.table.store, command, payload)
    this.routes.update(() => ({ ...state, handOvers: { ...positions, [command.serial]: command.to } }))
  }
}

/**
 * Returns another shard's migration without unknown fields and repeated slots. Imports have no slot in
 * common, so this bounds their size in the shard's state.
 */
function storedFormOf({ from, fromSerial, to, toSerial, attempt, term, slots }: Migration): Migration {
  return { from, fromSerial, to, toSerial, attempt, term, slots: [...new Set(slots)] }
}

export function isSameAttempt(a: Migration, b: MergeCommand['finishedImport']): boolean {
  return a.fromSerial === b?.fromSerial && a.attempt === b.attempt
}

/** Returns why this shard cannot begin to import slots now, or '' if it can. */
export function importBlocker(routes: ShardRoutes, configVersion: number, slots: readonly number[]): string {
  const { topology, purgeCursor } = routes.state()
  const imports = importsOf(routes.state())
  if (findShard(topology, routes.localShard)?.phase !== 'active') return 'it is not active'
  if (
    imports.length >= MAX_IMPORTS ||
    imports.some((each) => each.slots.some((slot) => slots.includes(slot)))
  )
    return 'it is importing other slots'
  if (routes.hybridMove) return 'hybrid torrents are moving'
  if (routes.isRestoring) return 'it is restoring a backup'
  if (purgeCursor !== null) return 'it is deleting the data of moved slots'
  if (routes.configVersion < configVersion) return 'it does not have the current configuration yet'
  return slots.some((slot) => routes.ownerOf(slot) === routes.localShard) ? 'it already owns the slots' : ''
}

// The part of the state machine that applies shard entries (commands.ts). It decides which slots a shard
// serves. Every command checks its own preconditions and is otherwise ignored, so entries may be repeated,
// delayed or proposed by a former leader.
//
// A migration takes these entries, and only the source's log decides its outcome:
//   source   freeze     stops serving the slots
//   target   import...  stores their data without serving it
//   source   release    makes the target their owner in a new epoch, or `abort` serves them again
//   target   merge      learns the new epoch, from any shard, and serves the slots

import type { TableWriter } from '../../swarm/peers/table.ts'
import { SHARDING_MIN_VERSION } from '../../swarm/table/cluster-version.ts'
import * as layout from '../../swarm/table/layout.ts'
import { EPOCH_SHIFT, FROZEN_FLAG, OWNER_MASK, type ShardRoutes } from '../ring/routes.ts'
import { findShard, isCurrentShard, type Migration, type ShardState } from '../ring/topology.ts'
import type { HandOverCommand, ImportCommand, RoutingReport, ShardCommand } from './commands.ts'
import { applyConfigCommand } from './config.ts'
import { applyHandOver } from './hand-over.ts'
import { importChunk, purgeRecords } from './slot-data.ts'

const { CTRL_SLOTS_OFFSET, CTRL_SHARD_STATE_OFFSET, CTRL_SHARD_SEQLOCK_OFFSET } = layout

/** Maximum size of a topology as JSON. The rest of the space is for the other parts of a shard's state. */
export const MAX_TOPOLOGY_BYTES = (CTRL_SHARD_SEQLOCK_OFFSET - CTRL_SHARD_STATE_OFFSET) * 4 - 8192
/** A shard sets its shared clock forward once another shard's is this far ahead. */
export const MAX_SHARED_CLOCK_LAG_MS = 5000

export class ShardApplier {
  private readonly table: TableWriter
  private readonly routes: ShardRoutes
  private readonly controlWords: Int32Array

  constructor(table: TableWriter, routes: ShardRoutes) {
    this.table = table
    this.routes = routes
    this.controlWords = table.store.controlWords
  }

  /** Makes a newly bootstrapped cluster a shard that owns no slots. */
  bootstrapAsShard(shard: number): void {
    this.controlWords[layout.CTRL_LOCAL_SHARD_OFFSET] = shard
    this.controlWords[layout.CTRL_IS_SHARDED_OFFSET] = 1
  }

  apply(command: ShardCommand, payload: Int32Array): void {
    if (this.table.store.clusterVersion < SHARDING_MIN_VERSION) return
    if (command.do === 'merge') this.merge(command.report)
    else if (this.routes.topology() === null) return
    else if (command.do === 'freeze') this.freeze(command.migration)
    else if (command.do === 'release') this.finishOutgoing(command.attempt, true)
    else if (command.do === 'abort') this.finishOutgoing(command.attempt, false)
    else if (command.do === 'import') this.import(command, payload)
    else if (command.do === 'purge') this.purge()
    else if (command.do === 'hand over') this.handOver(command, payload)
    else applyConfigCommand(this.table, command, payload)
  }

  private merge(report: RoutingReport): void {
    const { routes, controlWords: c } = this
    const { store } = this.table
    const state = routes.state()
    if (state.topology !== null && state.topology.deploymentId !== report.topology.deploymentId) return
    const isNewer = report.topology.version > (state.topology?.version ?? 0)
    const topology = isNewer ? report.topology : state.topology!
    const self = findShard(topology, routes.localShard)
    const isMember = self?.clusterId === store.clusterId && self.phase !== 'removed'
    if (!isMember && state.topology === null) return
    if (report.sharedTimeMs > store.sharedTimeMs + MAX_SHARED_CLOCK_LAG_MS)
      store.controlAsFloat64[layout.CTRL_SHARED_CLOCK_LEAD_OFFSET / 2] = report.sharedTimeMs - store.timeMs
    this.update(() => {
      let hasLostSlots = false
      report.slotWords.forEach((word, slot) => {
        const known = c[CTRL_SLOTS_OFFSET + slot]!
        if (!isMember) Atomics.store(c, CTRL_SLOTS_OFFSET + slot, known | FROZEN_FLAG)
        if (!isMember || word >> EPOCH_SHIFT <= known >> EPOCH_SHIFT) return
        hasLostSlots ||= (known & OWNER_MASK) === routes.localShard
        Atomics.store(c, CTRL_SLOTS_OFFSET + slot, word)
      })
      const { incoming } = state
      const isImportOver =
        incoming !== null &&
        (!isCurrentShard(topology, incoming.from, incoming.fromSerial) || hasFinished(report, incoming))
      const hasLeftovers = isImportOver && !incoming.slots.every((slot) => routes.serves(slot))
      return {
        ...state,
        topology,
        isRemoved: !isMember,
        incoming: isImportOver ? null : incoming,
        outgoing: isMember ? state.outgoing : null,
        purgeCursor: hasLostSlots || hasLeftovers ? 0 : state.purgeCursor,
      }
    })
    if (routes.isSharded) return
    c[layout.CTRL_CONFIG_VERSION_OFFSET] = 1
    Atomics.store(c, layout.CTRL_IS_SHARDED_OFFSET, 1)
  }

  private freeze(migration: Migration): void {
    const state = this.routes.state()
    if (state.outgoing !== null || migration.attempt !== state.lastAttempt + 1) return
    if (!migration.slots.every((slot) => this.routes.serves(slot))) return
    this.update(() => {
      for (const slot of migration.slots) Atomics.or(this.controlWords, CTRL_SLOTS_OFFSET + slot, FROZEN_FLAG)
      return { ...state, outgoing: migration, lastAttempt: migration.attempt }
    })
  }

  private finishOutgoing(attempt: number, isReleased: boolean): void {
    const { controlWords: c } = this
    const state = this.routes.state()
    const { outgoing } = state
    if (outgoing?.attempt !== attempt) return
    // A target that was removed by force in the meantime must not get the slots.
    const movesSlots = isReleased && isCurrentShard(state.topology, outgoing.to, outgoing.toSerial)
    this.update(() => {
      for (const slot of outgoing.slots) {
        const word = c[CTRL_SLOTS_OFFSET + slot]!
        const released = (((word >> EPOCH_SHIFT) + 1) << EPOCH_SHIFT) | outgoing.to
        Atomics.store(c, CTRL_SLOTS_OFFSET + slot, movesSlots ? released : word & ~FROZEN_FLAG)
      }
      return { ...state, outgoing: null, purgeCursor: movesSlots ? 0 : state.purgeCursor }
    })
  }

  private import({ migration, index, kind, configVersion }: ImportCommand, payload: Int32Array): void {
    const state = this.routes.state()
    const canBegin = importBlocker(this.routes, configVersion, migration.slots) === ''
    const incoming = state.incoming ?? (canBegin ? { ...migration, chunks: 0, isOverCapacity: false } : null)
    if (incoming === null || !isSameAttempt(incoming, migration)) return
    if (incoming.chunks !== index || incoming.isOverCapacity) return
    const isOverCapacity = !importChunk(this.table, kind, payload)
    this.update(() => ({ ...state, incoming: { ...incoming, chunks: index + 1, isOverCapacity } }))
  }

  private purge(): void {
    const { routes } = this
    const state = routes.state()
    if (state.purgeCursor === null) return
    const importing = new Set(state.incoming?.slots)
    const isForeign = (slot: number): boolean =>
      routes.ownerOf(slot) !== routes.localShard && !importing.has(slot)
    const purgeCursor = purgeRecords(this.table, state.purgeCursor, (words, at) =>
      isForeign(routes.slotOf(words, at)),
    )
    this.update(() => ({ ...state, purgeCursor }))
  }

  private handOver(command: HandOverCommand, payload: Int32Array): void {
    const state = this.routes.state()
    const retiring = state.topology!.shards.filter(({ phase }) => phase === 'retiring')
    const positions = Object.fromEntries(retiring.map(({ serial }) => [serial, state.handOvers[serial] ?? 0]))
    if (positions[command.serial] !== command.from) return
    applyHandOver(this.table.store, command, payload)
    this.update(() => ({ ...state, handOvers: { ...positions, [command.serial]: command.to } }))
  }

  /** Runs a change of the slots under the seqlock, and stores the state that it returns. */
  private update(change: () => ShardState): void {
    const { controlWords: c } = this
    Atomics.add(c, CTRL_SHARD_SEQLOCK_OFFSET, 1)
    const json = Buffer.from(JSON.stringify(change()))
    new Uint8Array(c.buffer, (CTRL_SHARD_STATE_OFFSET + 1) * 4).set(json)
    c[CTRL_SHARD_STATE_OFFSET] = json.length
    Atomics.add(c, CTRL_SHARD_SEQLOCK_OFFSET, 1)
  }
}

export const isSameAttempt = (a: Migration, b: Migration): boolean =>
  a.fromSerial === b.fromSerial && a.attempt === b.attempt

/** True if a report comes from a migration's source and says that the attempt is over. */
export const hasFinished = (report: RoutingReport, migration: Migration): boolean =>
  findShard(report.topology, report.shard)?.serial === migration.fromSerial &&
  report.finishedAttempt >= migration.attempt

/** Returns why this shard cannot begin to import slots now, or '' if it can. */
export function importBlocker(routes: ShardRoutes, configVersion: number, slots: readonly number[]): string {
  const { topology, incoming, purgeCursor } = routes.state()
  if (findShard(topology, routes.localShard)?.phase !== 'active') return 'it is not active'
  if (incoming !== null) return 'it is importing other slots'
  if (purgeCursor !== null) return 'it is deleting the data of moved slots'
  if (routes.configVersion < configVersion) return 'it does not have the current configuration yet'
  return slots.some((slot) => routes.ownerOf(slot) === routes.localShard) ? 'it already owns the slots' : ''
}

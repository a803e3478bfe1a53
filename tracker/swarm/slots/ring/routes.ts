// One thread's view of the routing table, which is part of the swarm table's control block. Only the state
// machine writes it (tracker/swarm/slots/applier.ts).
//
// Each slot has one word: owner | FROZEN_FLAG | epoch << EPOCH_SHIFT. Only the log of a slot's owner can
// start the next epoch, and a shard keeps the highest epoch that it has seen. Two shards therefore never
// serve the same slot, however stale their tables are.

import { v1InfoHashOf } from '../../accounting/hybrid-pairs.ts'
import { Hashing } from '../../table/hashing.ts'
import * as layout from '../../table/layout.ts'
import type { Store } from '../../table/store.ts'
import { ALL_SLOTS, SLOT_COUNT, slotAtPosition } from './ring.ts'
import {
  type HybridMove,
  INITIAL_SHARD_STATE,
  importsOf,
  type ShardInfo,
  type ShardState,
  type SlotMove,
  slotMovesOf,
  type Topology,
} from './topology.ts'

const { CTRL_IS_SHARDED_OFFSET, CTRL_LOCAL_SHARD_OFFSET, CTRL_SHARD_SEQLOCK_OFFSET, CTRL_SLOTS_OFFSET } =
  layout
const { CTRL_SHARD_STATE_OFFSET, REQUEST_SAMPLES } = layout

const STATE_JSON_BYTE_OFFSET = (CTRL_SHARD_STATE_OFFSET + 1) * 4
const OWNER_MASK = 0xff
/** Flag in a slot's word: this shard owns the slot but is copying it to another. It is never sent. */
export const FROZEN_FLAG = 0x100
export const EPOCH_SHIFT = 9
/** One request in this many is sampled. It is prime, so that periodic load does not skew the sample. */
const SAMPLE_PERIOD = 13
/** Word offsets in `slotRequests`, after the counter of each slot. */
const SAMPLE_COUNT_OFFSET = SLOT_COUNT
const SAMPLES_OFFSET = SLOT_COUNT + 1

/** The decoded state at one version. All views of one `Store` share it. */
type DecodedState = {
  version: number
  state: ShardState
  slots: {
    readonly version: number
    readonly words: readonly number[]
    readonly owners: readonly number[]
    moves?: readonly SlotMove[]
  } | null
}
const decodedStates = new WeakMap<Store, DecodedState>()

export class ShardRoutes {
  private readonly store: Store
  private readonly controlWords: Int32Array
  private readonly slotRequests: Int32Array
  private ringHashing: Hashing | null = null
  private requestsUntilSample = SAMPLE_PERIOD
  private readonly cache: DecodedState

  constructor(store: Store) {
    this.store = store
    this.controlWords = store.controlWords
    this.cache = decodedStates.getOrInsertComputed(store, () => ({
      version: 0,
      state: INITIAL_SHARD_STATE,
      slots: null,
    }))
    this.slotRequests = store.slotRequests
  }

  /** False in a cluster that no other shard has joined. It serves every slot, so callers can skip routing. */
  get isSharded(): boolean {
    return this.controlWords[CTRL_IS_SHARDED_OFFSET] !== 0
  }

  get localShard(): number {
    return this.controlWords[CTRL_LOCAL_SHARD_OFFSET]!
  }

  /** The version of shard 0's configuration that this shard has, or 0 for none. */
  get configVersion(): number {
    return this.controlWords[layout.CTRL_CONFIG_VERSION_OFFSET]!
  }

  /** Returns why this replica must not serve clients, or '' if it may. */
  get unavailableReason(): string {
    if (!this.isSharded) return ''
    if (this.configVersion === 0)
      return `shard ${this.localShard} is waiting for the configuration from shard 0`
    return this.state().isRemoved ? `shard ${this.localShard} was removed from its deployment` : ''
  }

  /** A local counter that changes whenever the owners, the served slots or the topology change. */
  get version(): number {
    return Atomics.load(this.controlWords, CTRL_SHARD_SEQLOCK_OFFSET)
  }

  /**
   * Returns the slot of the info_hash at words[at]. A registered hybrid torrent has the slot of its v1
   * info_hash. Returns 0 while there is no topology.
   */
  slotOf(words: Int32Array, at: number): number {
    const v1Hash = v1InfoHashOf(this.store, words, at)
    return v1Hash === null ? this.unpairedSlotOf(words, at) : this.unpairedSlotOf(v1Hash, 0)
  }

  /** Like `slotOf`, but ignores the registered hybrid torrents. */
  unpairedSlotOf(words: Int32Array, at: number): number {
    const hashing = this.ringHashing ?? this.loadRingKey()
    return hashing === null ? 0 : slotAtPosition(hashing.hashInfoHash(words, at))
  }

  /** Returns the slot's owner as far as this shard knows. It is this shard while the slot is frozen. */
  ownerOf(slot: number): number {
    return this.controlWords[CTRL_SLOTS_OFFSET + slot]! & OWNER_MASK
  }

  /** True if this shard's log says that it owns the slot and has not frozen it. */
  serves(slot: number): boolean {
    const word = Atomics.load(this.controlWords, CTRL_SLOTS_OFFSET + slot)
    return (word & (OWNER_MASK | FROZEN_FLAG)) === this.controlWords[CTRL_LOCAL_SHARD_OFFSET]
  }

  /** True if this shard serves the info_hash at words[at]. */
  servesInfoHash(words: Int32Array, at: number): boolean {
    return (
      !this.isSharded ||
      (this.serves(this.slotOf(words, at)) && !this.hybridMove?.prefixes.includes(words[at]!))
    )
  }

  /** The move of hybrid torrents in progress. A shard takes part in moves from cluster version 8. */
  get hybridMove(): HybridMove | undefined {
    return this.topology()?.hybridMove
  }

  /**
   * True if the info_hash at words[at] is in a slot that has moved away, and a purge will delete its data.
   */
  isLeftover(words: Int32Array, at: number): boolean {
    const state = this.state()
    if (state.purgeCursor === null) return false
    const slot = this.slotOf(words, at)
    return (
      this.ownerOf(slot) !== this.localShard && !importsOf(state).some(({ slots }) => slots.includes(slot))
    )
  }

  owners(): readonly number[] {
    return this.readSlots().owners
  }

  /** Returns the part of the plan that is not done yet. */
  pendingMoves(): readonly SlotMove[] {
    const slots = this.readSlots()
    slots.moves ??= slotMovesOf(this.topology()?.plan ?? [], slots.owners)
    return slots.moves
  }

  /** Returns the owner and epoch of each slot, in the form in which shards exchange them. */
  slotWords(): readonly number[] {
    return this.readSlots().words
  }

  /** Returns the shard's replicated state. The object is shared until the state changes. */
  state(): ShardState {
    const { controlWords: c, cache } = this
    for (let version = this.version; version !== cache.version; version = this.version) {
      if ((version & 1) === 1) continue
      const json = Buffer.from(new Uint8Array(c.buffer, STATE_JSON_BYTE_OFFSET, c[CTRL_SHARD_STATE_OFFSET]))
      if (this.version !== version) continue
      cache.state = json.length === 0 ? INITIAL_SHARD_STATE : JSON.parse(json.toString())
      cache.version = version
    }
    return cache.state
  }

  /**
   * Runs a change of the slots under the seqlock, and stores the state that it returns. State machine only.
   */
  update(change: () => ShardState): void {
    const { controlWords: c, cache } = this
    Atomics.add(c, CTRL_SHARD_SEQLOCK_OFFSET, 1)
    cache.state = change()
    c[CTRL_SHARD_STATE_OFFSET] = Buffer.from(c.buffer, STATE_JSON_BYTE_OFFSET).write(
      JSON.stringify(cache.state),
    )
    cache.version = Atomics.add(c, CTRL_SHARD_SEQLOCK_OFFSET, 1) + 1
  }

  /** Returns null if the cluster is not sharded, or is a new shard that has not reached shard 0 yet. */
  topology(): Topology | null {
    return this.state().topology
  }

  /** Returns the shards that are not removed, in ascending order. */
  shards(): readonly ShardInfo[] {
    return this.topology()?.shards.filter(({ phase }) => phase !== 'removed') ?? []
  }

  /**
   * The cluster ID of shard 0, which an unsharded cluster would become. A new shard has '' until it
   * registers.
   */
  get deploymentId(): string {
    return this.topology()?.deploymentId ?? (this.isSharded ? '' : this.store.clusterId)
  }

  /**
   * Counts a request for the info_hash at words[at], which is in `slot`. The counters are not atomic, because
   * an occasional lost increment does not matter.
   */
  countRequest(slot: number, words: Int32Array, at: number): void {
    const { slotRequests } = this
    slotRequests[slot]!++
    if (--this.requestsUntilSample > 0) return
    this.requestsUntilSample = SAMPLE_PERIOD
    const sample = SAMPLES_OFFSET + (slotRequests[SAMPLE_COUNT_OFFSET]!++ & (REQUEST_SAMPLES - 1)) * 5
    for (let i = 0; i < 5; i++) slotRequests[sample + i] = words[at + i]!
  }

  /** Returns the number of requests that this replica has counted for each slot, modulo 2^32. */
  requestCounts(): Int32Array {
    return this.slotRequests.slice(0, SLOT_COUNT)
  }

  /** Returns the info_hashes (hex) of the sampled requests among the last `requests` ones. */
  recentSamples(requests: number): string[] {
    const { slotRequests } = this
    const count = Math.min(REQUEST_SAMPLES, Math.floor(requests / SAMPLE_PERIOD))
    return Array.from({ length: count }, (_, age) => {
      const sample = (slotRequests[SAMPLE_COUNT_OFFSET]! - 1 - age) & (REQUEST_SAMPLES - 1)
      return Buffer.from(slotRequests.buffer, (SAMPLES_OFFSET + sample * 5) * 4, 20).toString('hex')
    })
  }

  private readSlots(): NonNullable<DecodedState['slots']> {
    const { version, cache } = this
    if (version !== cache.slots?.version) {
      const words = ALL_SLOTS.map((slot) => this.controlWords[CTRL_SLOTS_OFFSET + slot]! & ~FROZEN_FLAG)
      cache.slots = { version, words, owners: words.map((word) => word & OWNER_MASK) }
    }
    return cache.slots
  }

  /** Creates the ring's hash function. `Hashing` reads its key from a control block, so it gets its own. */
  private loadRingKey(): Hashing | null {
    const ringKey = this.topology()?.ringKey
    if (ringKey === undefined) return null
    const words = new Int32Array(layout.CONTROL_BLOCK_WORDS)
    words.set(ringKey, layout.CTRL_HASH_KEY_OFFSET)
    this.ringHashing = new Hashing(words)
    return this.ringHashing
  }
}

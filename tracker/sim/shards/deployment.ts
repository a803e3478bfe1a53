// A simulated deployment. Its replicas run the production shard controller, state machine and announce
// pipeline. Raft is replaced by its contract: each shard has one log, a proposal may commit although its
// leader fails, replicas apply the log late, and a deposed leader does not know it for a while. Calls can be
// lost, delayed and repeated.

import { setImmediate } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import { VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { decodeJson, encodeJson } from '@skep/wire/json.ts'
import { AnnouncePipeline } from '../../announce/pipeline.ts'
import { BulkPacer } from '../../consensus/bulk/pacer.ts'
import {
  callSchema,
  responseSchemaOf,
  type ShardCall,
  type ShardResponse,
} from '../../shard/control/calls.ts'
import { CONFIG_LEASE_MS } from '../../shard/control/config-sync.ts'
import { ShardController } from '../../shard/control/controller.ts'
import { SMALL_LIMITS } from '../../swarm/accounting/fixtures/site.ts'
import {
  BatchWriter,
  batchEntry,
  bootstrapEntry,
  growthEntry,
  HYBRID_PAIRS_ENTRY_KIND,
  SHARD_ENTRY_KIND,
} from '../../swarm/entries/entry.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { toWords } from '../../swarm/records/record.ts'
import { recoveryEntry } from '../../swarm/slots/commands.ts'
import { assertForeignEntry } from '../../swarm/slots/foreign-entry.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { clearTable, SnapshotRestorer, takeSnapshot } from '../../swarm/snapshot/snapshot.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import type { TableLimits } from '../../swarm/table/limits.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { allocateTableBuffers, Store } from '../../swarm/table/store.ts'
import { allocateWordRingBuffer, WordRing } from '../../threads/ring.ts'
import { allocateSharedStateBuffer, SERVING, SharedReplicaState } from '../../threads/state.ts'
import { SimServices } from './services.ts'

const MEMBER_ID = 7
const TIMEOUT_MS = 3000
const CALLS_PER_SCHEMA_CHECK = 101
const TICK_MS = 250
/** Imports and the parts of a configuration overlap, and rely on the log to keep their order. */
const OVERLAPPING_COMMANDS = ['import', 'credentials', 'hybrids', 'networks', 'access', 'config']
/** The sizes to which a table can grow. Each at least doubles its hash tables and rings. */
export const GROWTH_SIZES_MIB = [2, 3, 5]

/** Tables of finished runs. Reusing them is much faster than reserving their memory again. */
const spareTables: StoreBuffers[] = []
const batchWriter = new BatchWriter(4096)

function tableWith(limits: TableLimits): StoreBuffers {
  const spare = spareTables.findLastIndex((table) => isDeepStrictEqual(table.bootstrapLimits, limits))
  return spare < 0
    ? allocateTableBuffers(limits, true, GROWTH_SIZES_MIB.at(-1))
    : spareTables.splice(spare, 1)[0]!
}

/** The point of a migration at which a fault may strike, such as `before freeze` or `after release`. */
export type StepListener = (step: string, shard: SimShard) => void

/** Replaces the random delays of calls and commits with those of a network (planned.ts). */
export type ShardNetwork = {
  /** Resolves when a call or its response has arrived. */
  transmit(from: SimReplica, to: SimReplica, byteCount: number): Promise<void>
  /** Resolves when a majority has a leader's entry. */
  replicate(leader: SimReplica, byteCount: number): Promise<void>
  awaitFollowers(leader: SimReplica): Promise<void>
  pingMembers(from: SimReplica, pacer: BulkPacer): number[]
  pause(replica: SimReplica, ms: number): Promise<void>
}

export class SimReplica {
  readonly shard: SimShard
  readonly address: string
  readonly store: Store
  readonly routes: ShardRoutes
  readonly applier: EntryApplier
  readonly servingState = new SharedReplicaState(allocateSharedStateBuffer())
  readonly peerRefreshRing = new WordRing(allocateWordRingBuffer(64))
  private pipeline: AnnouncePipeline | null = null
  private startedServices: SimServices | null = null
  /** Null while the process is down. */
  controller: ShardController | null = null
  appliedCount = 0
  /** The term in which the replica believes that it leads, or 0. */
  assumedLeaderTerm = 0
  isCutFromOwnShard = false
  isCutFromOtherShards = false
  /** True if the last applied change was ignored because its slot was not served. */
  wasLastChangeMoved = false

  constructor(shard: SimShard, index: number) {
    this.shard = shard
    this.address = `${shard.clusterId.slice(0, 8)}-${index}:5560`
    this.store = new Store(tableWith(shard.limits))
    this.routes = new ShardRoutes(this.store)
    this.applier = new EntryApplier(this.store, {
      onChangesApplied: (_member, _incarnation, _producer, _first, _count, wasMoved) => {
        this.wasLastChangeMoved = wasMoved
      },
      onBatch() {},
    })
  }

  get isConnected(): boolean {
    return this.controller !== null && !this.isCutFromOwnShard
  }

  get services(): SimServices {
    this.startedServices ??= new SimServices(this)
    return this.startedServices
  }

  /** Returns a random replica of a shard, according to the routing table of this one. */
  replicaOfShard(shard: number): SimReplica | undefined {
    const { deployment } = this.shard
    const addresses = this.routes.shards().find(({ id }) => id === shard)?.addresses
    if (addresses === undefined) return this.routes.isSharded ? undefined : this
    const replica = deployment.replicaAt(deployment.random.pick(addresses))!
    return replica.appliedCount === 0 || replica.routes.unavailableReason !== '' ? undefined : replica
  }

  /** Returns the announce pipeline, ready for a request. A connected replica that may serve has a lease. */
  beginRequest(): AnnouncePipeline {
    const { store, servingState } = this
    this.pipeline ??= new AnnouncePipeline({
      store,
      servingState,
      commitQueue: { capacity: 1, usedSlotCount: 0 },
      peerRefreshRing: this.peerRefreshRing,
      requestTimeoutMs: TIMEOUT_MS,
      seed: 1,
    })
    servingState.setState(SERVING)
    servingState.setLeaseUntil(this.isConnected && this.routes.unavailableReason === '' ? Infinity : 0)
    this.pipeline.beginBatch(this.shard.deployment.clock.now())
    return this.pipeline
  }

  catchUp(): void {
    while (this.appliedCount < this.shard.log.length) this.applier.apply(this.shard.log[this.appliedCount++]!)
  }

  /** Replaces the table with a snapshot of the committed state. `whileSending` may commit further entries. */
  installSnapshot(whileSending = () => {}): void {
    const snapshot = takeSnapshot(this.shard.learner.store)
    this.appliedCount = this.shard.log.length
    whileSending()
    const restorer = new SnapshotRestorer(this.store)
    for (const chunk of snapshot.chunks()) restorer.addChunk(chunk)
    restorer.finish()
  }

  start(): void {
    const { shard } = this
    if (shard.isLost || !shard.replicas.includes(this)) return
    const { deployment } = shard
    const { clock, random } = deployment
    /** Settles a promise only while this run of the process lasts. */
    const whileRunning = <T>(result: Promise<T>): Promise<T> =>
      new Promise((resolve, reject) =>
        result.then(
          (value) => this.controller === controller && resolve(value),
          (error) => this.controller === controller && reject(error),
        ),
      )
    const now = () => clock.now()
    const pause = (ms: number) => whileRunning(deployment.network?.pause(this, ms) ?? deployment.sleep(ms))
    const pingMembers = (): number[] => deployment.network?.pingMembers(this, bulkPacer) ?? []
    const bulkPacer = new BulkPacer({ now, pause, pingMembers })
    const controller: ShardController = new ShardController({
      table: this.applier.tableWriter,
      name: this.address,
      controlAddress: '',
      joinAddresses: deployment.shards[0]?.replicas.map(({ address }) => address) ?? [],
      hotTorrentRate: 1000,
      servingState: {
        setConfigLeaseUntil: (ms) => {
          if (ms > shard.deployment.lostLeasesEndMs) this.servingState.setConfigLeaseUntil(ms)
        },
        // A leader's lease ends before another is elected, and begins once it has applied the log.
        canServeReads: () => shard.leader === this && this.appliedCount >= shard.entryCountAtElection,
      },
      leaderTerm: () => this.assumedLeaderTerm,
      leaderAddress: () => shard.leader?.address ?? '',
      memberAddresses: () => shard.replicas.slice(0, shard.memberCount).map(({ address }) => address),
      memberStates: () => [],
      propose: (entry) => whileRunning(shard.propose(this, entry)),
      awaitFollowers: () => whileRunning(deployment.network?.awaitFollowers(this) ?? Promise.resolve()),
      call: (address, call, payload) => whileRunning(deployment.call(this, address, call, payload)),
      bulkPacer,
      nowMs: now,
      pause,
      randomKey: () => [...toWords(random.bytes(16))],
      log: (_level, message) => deployment.trace(`${this.address}: ${message}`),
    })
    this.controller = controller
  }
}

export class SimShard {
  readonly deployment: SimDeployment
  readonly id: number
  readonly clusterId: string
  readonly limits: TableLimits
  readonly log: Uint8Array[] = []
  replicas: SimReplica[]
  /** The replicas that a recovery has replaced. */
  readonly formerReplicas: SimReplica[] = []
  /** A learner that never fails or lags, so its table is the committed state. */
  learner: SimReplica
  leader: SimReplica | null = null
  entryCountAtElection = 0
  private lastOverlappingDelay: Promise<unknown> = Promise.resolve()
  isLost = false
  /** The first replicas are the members. After a recovery, the others must join again. */
  memberCount = 3
  recoveries = 0
  private term = 0

  constructor(deployment: SimDeployment, id: number, hasPeerDetails = true) {
    const { random } = deployment
    this.deployment = deployment
    this.id = id
    this.limits = { ...deployment.limits, details: hasPeerDetails }
    this.clusterId = random.bytes(16).toHex()
    this.replicas = [0, 1, 2].map((index) => new SimReplica(this, index))
    this.learner = this.replicas[2]!
    const [a, b, c, d, e, f] = toWords(random.bytes(24))
    const keys = {
      clusterId: this.clusterId,
      hashKey: [a!, b!, c!, d!],
      idKey: [e!, f!],
    } as const
    const settings = { ...DEFAULT_SETTINGS, passkeys: id === 0 ? 'required' : 'off' } as const
    this.commit(
      bootstrapEntry({
        ...keys,
        limits: this.limits,
        settings,
        clusterVersion: MAX_CLUSTER_VERSION,
        ...(id === 0 ? {} : { shard: id }),
      }),
    )
    // Each shard has its own cluster time.
    for (let i = random.below(4); i > 0; i--) this.advanceTime(2000)
    deployment.onShardCreated(this)
  }

  commit(entry: Uint8Array): void {
    this.log.push(entry)
    this.learner.catchUp()
    this.deployment.onCommit(this, entry)
    if (entry[0] === SHARD_ENTRY_KIND) this.deployment.onRoutingChange(this)
  }

  /** Commits a small batch of changes. */
  commitBatch(fill: (writer: BatchWriter) => void): void {
    batchWriter.beginBatch(MEMBER_ID, 1, this.learner.applier.lastBatch(MEMBER_ID).number + 1)
    fill(batchWriter)
    this.commit(batchEntry(0, [batchWriter.bytes()]))
  }

  advanceTime(ms: number): void {
    this.commit(batchEntry(this.learner.store.timeMs + ms, []))
  }

  /** Commits a growth. Meanwhile, `receiver` gets a snapshot that began before the growth. */
  grow(memoryMiB: number, receiver?: SimReplica): void {
    const commit = (): void => this.commit(growthEntry({ memoryMiB, atMs: 0 }))
    if (receiver) receiver.installSnapshot(commit)
    else commit()
  }

  async propose(replica: SimReplica, entry: Uint8Array): Promise<boolean> {
    const { deployment, term } = this
    const command =
      /\{"action":"([a-z ]+)"/.exec(Buffer.from(entry.subarray(0, 48)).toString('latin1'))?.[1] ??
      (entry[0] === HYBRID_PAIRS_ENTRY_KIND ? 'hybrid pairs' : 'access list')
    const wasLeader = this.leader === replica
    deployment.onStep(`before ${command}`, this)
    const isSlow =
      deployment.isNetworkFaulty && deployment.random.chance(command === deployment.slowCommand ? 0.6 : 0.01)
    let delay: Promise<unknown> =
      deployment.network?.replicate(replica, entry.length) ??
      deployment.sleep(deployment.random.between(1, isSlow ? 2000 : 10))
    if (OVERLAPPING_COMMANDS.includes(command))
      delay = this.lastOverlappingDelay = Promise.all([this.lastOverlappingDelay, delay])
    await delay
    const isLeader = (): boolean => wasLeader && this.leader === replica && this.term === term
    // The entry of a leader that has just failed may have reached a majority.
    if (isLeader() || (wasLeader && this.term === term && deployment.random.chance(0.5))) {
      deployment.trace(`shard ${this.id} commits ${command}`)
      this.commit(entry)
      deployment.onStep(`after ${command}`, this)
    }
    if (isLeader()) replica.catchUp()
    else return await deployment.sleep(TIMEOUT_MS).then(() => false)
    return true
  }

  /** Elects a leader if there is none, and lets some replicas catch up. A new leader may still lag. */
  tick(): void {
    const { random } = this.deployment
    for (const replica of this.replicas) if (replica.isConnected && random.chance(0.4)) replica.catchUp()
    const candidate = this.replicas[random.below(2)]!
    if (this.leader !== null || !candidate.isConnected || !random.chance(0.6)) return
    this.leader = candidate
    this.entryCountAtElection = this.log.length
    candidate.assumedLeaderTerm = ++this.term
  }

  killLeader(): void {
    const { leader, deployment } = this
    if (leader === null) return
    this.leader = leader.controller = null
    leader.assumedLeaderTerm = 0
    deployment.clock.after(deployment.random.between(100, 4000), () => {
      if (deployment.random.chance(0.3)) leader.installSnapshot()
      leader.start()
    })
  }

  /** Stops all replicas for good. */
  lose(): void {
    this.isLost = this.deployment.hasLostData = true
    this.leader = null
    this.term++
    for (const replica of this.replicas) replica.controller = null
  }

  /**
   * Does what `skep ctl recover` does on a replica that has only the first `entryCount` entries. It starts
   * as the only member, and the other two join later.
   */
  recover(entryCount: number): void {
    this.lose()
    this.isLost = false
    this.log.length = entryCount
    this.formerReplicas.push(...this.replicas)
    this.replicas = this.replicas.map((_, index) => new SimReplica(this, index))
    this.learner = this.replicas[2]!
    const { replicas, deployment } = this
    // A real recovery takes longer than a second, so the Unix time runs faster than the simulated one.
    this.commit(recoveryEntry(deployment.random.below(2 ** 31), (deployment.clock.now() + 1) * 100_000))
    // It also takes longer than the configuration leases that the lost leader has granted.
    if (this.id === 0) {
      deployment.lostLeasesEndMs = deployment.clock.now() + CONFIG_LEASE_MS
      for (const { servingState } of deployment.shards.flatMap((shard) => shard.replicas))
        servingState.setConfigLeaseUntil(0)
    }
    this.recoveries++
    this.memberCount = 1
    deployment.startReplicas(this)
    const join = (): void => {
      if (this.replicas === replicas) replicas[this.memberCount++]!.start()
    }
    for (let i = 0; i < 2; i++) deployment.clock.after(deployment.random.between(200, 5000), join)
  }

  /** Cuts all replicas off from the other shards for a while. */
  isolate(): void {
    const { replicas, deployment } = this
    for (const replica of replicas) replica.isCutFromOtherShards = true
    deployment.clock.after(deployment.random.between(1000, 8000), () => {
      for (const replica of replicas) replica.isCutFromOtherShards = false
    })
  }

  /** Cuts the leader off from its own shard, from the other shards, or from both. */
  partitionLeader(): void {
    const { leader, deployment } = this
    if (leader === null) return
    const { random, clock } = deployment
    leader.isCutFromOwnShard = random.chance(0.7)
    leader.isCutFromOtherShards = !leader.isCutFromOwnShard || random.chance(0.5)
    if (leader.isCutFromOwnShard) this.leader = null
    clock.after(random.between(100, 5000), () => {
      if (this.leader !== leader) leader.assumedLeaderTerm = 0
      leader.isCutFromOwnShard = leader.isCutFromOtherShards = false
    })
  }
}

export class SimDeployment {
  /** A configuration lease that ends by this time comes from a leader that shard 0 lost in a recovery. */
  lostLeasesEndMs = 0
  readonly clock = new VirtualClock()
  readonly random: Random
  /** Every shard that was ever started, including removed ones, which keep running. */
  readonly shards: SimShard[] = []
  private readonly replicasByAddress = new Map<string, SimReplica>()
  private callCount = 0
  isNetworkFaulty = true
  network: ShardNetwork | null = null
  /** The capacity of the shards that start from now on. */
  limits = SMALL_LIMITS
  /** The command whose commit often takes so long that the leader gossips meanwhile. */
  slowCommand = ''
  /** True after the loss or recovery of a shard. Peers and accounting may then be missing. */
  hasLostData = false
  /** A shard that stays cut off from the others, whatever other faults begin or end. */
  isolatedShard: SimShard | null = null
  /** False if the run advances the cluster time of the shards itself. */
  advancesClusterTime = true
  /** Clusters that are not part of the deployment. Their tables are released with its own. */
  readonly otherClusters: SimShard[] = []
  onShardCreated: (shard: SimShard) => void = () => {}
  onCommit: (shard: SimShard, entry: Uint8Array) => void = () => {}
  onStep: StepListener = () => {}
  onRoutingChange: (shard: SimShard) => void = () => {}
  readonly trace: (line: string) => void

  constructor(random: Random, trace: (line: string) => void) {
    this.random = random
    this.trace = (line) => trace(`${(this.clock.now() / 1000).toFixed(3)} ${line}`)
    this.clock.every(TICK_MS, () => {
      for (const shard of this.shards) {
        shard.tick()
        if (this.advancesClusterTime && shard.leader !== null && random.chance(TICK_MS / 4000))
          shard.advanceTime(2000)
        for (const { controller, assumedLeaderTerm } of shard.replicas)
          if (assumedLeaderTerm !== 0) controller?.tick()
      }
    })
  }

  startShard(id: number, hasPeerDetails = true): SimShard {
    const shard = new SimShard(this, id, hasPeerDetails)
    this.shards.push(shard)
    this.startReplicas(shard)
    return shard
  }

  startReplicas(shard: SimShard): void {
    for (const replica of shard.replicas) this.replicasByAddress.set(replica.address, replica)
    for (const replica of shard.replicas.slice(0, shard.memberCount)) replica.start()
  }

  /** Runs the simulation until `isDone` returns true or the clock reaches `deadlineMs`. */
  async runUntil(isDone: () => boolean, deadlineMs: number): Promise<void> {
    const { clock } = this
    while (!isDone() && clock.now() < deadlineMs) {
      clock.advance(clock.nextDueMs() - clock.now())
      // Let the promise chains that the events have resolved run to their next wait.
      await setImmediate()
    }
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.clock.after(ms, resolve))
  }

  replicaAt(address: string): SimReplica | undefined {
    return this.replicasByAddress.get(address)
  }

  /** Returns a random replica, or null if that one does not serve clients. */
  pickServingReplica(): SimReplica | null {
    const replica = this.random.pick(this.random.pick(this.shards).replicas)
    return replica.isConnected && replica.appliedCount > 0 && replica.routes.unavailableReason === ''
      ? replica
      : null
  }

  /** Calls a replica. `from` is null for an administrator. */
  call(
    from: SimReplica | null,
    address: string,
    call: ShardCall,
    payload: Uint8Array = new Uint8Array(0),
  ): Promise<ShardResponse> {
    const { clock, random } = this
    // A schema must accept whatever a shard really sends. Checking all periodic calls would be slow.
    const isChecked = call.method === 'admin' || ++this.callCount % CALLS_PER_SCHEMA_CHECK === 0
    if (isChecked) decodeJson(callSchema, encodeJson(call))
    if (call.method === 'commit') assertForeignEntry(payload)
    const to = this.replicaAt(address)!
    const { promise, resolve, reject } = Promise.withResolvers<ShardResponse>()
    const isLate = (): boolean => this.isNetworkFaulty && random.chance(0.01)
    const isCut = (end: SimReplica | null): boolean =>
      end !== null && (end.isCutFromOtherShards || end.shard === this.isolatedShard)
    const transmit = (message: ShardCall | ShardResponse | null, arrive: () => void): void => {
      if (this.network !== null && from !== null) {
        const [sender, recipient, extraBytes] = message === call ? [from, to, payload.length] : [to, from, 0]
        void this.network.transmit(sender, recipient, encodeJson(message).length + extraBytes).then(arrive)
      } else if (from === to || !(isCut(from) || isCut(to)))
        clock.after(isLate() ? random.between(100, 2 * TIMEOUT_MS) : 1, arrive)
    }
    const timeout = clock.after(call.method === 'admin' ? 4 * TIMEOUT_MS : TIMEOUT_MS, () =>
      reject(new Error(`no response from ${address}`)),
    )
    const respond = (response: ShardResponse | null, settle: () => void): void =>
      transmit(response, () => {
        clock.cancel(timeout)
        settle()
      })
    const deliver = (): void =>
      void (to.controller?.handleCall(call, payload) ?? Promise.reject(new Error(`${address} is down`))).then(
        (response) => {
          if (isChecked || call.method === 'commit')
            decodeJson(responseSchemaOf(call.method), encodeJson(response))
          respond(response, () => resolve(response))
        },
        (error) => respond(null, () => reject(error)),
      )
    transmit(call, deliver)
    // Only an early duplicate arrives while its migration is still importing.
    if (call.method === 'commit' && this.isNetworkFaulty && random.chance(0.2))
      for (const delayMs of [2, random.between(1, 2000)])
        clock.after(delayMs, () => to.controller?.handleCall(call, payload).catch(() => {}))
    return promise
  }

  releaseTables(): void {
    const clusters = [...this.shards, ...this.otherClusters]
    for (const { store } of clusters.flatMap((shard) => [...shard.replicas, ...shard.formerReplicas])) {
      clearTable(store)
      spareTables.push(store.buffers)
    }
  }
}

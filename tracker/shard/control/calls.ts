// The calls that control shards: their messages, and how a caller finds a shard's leader.

import type { ReplicaState } from '@skep/wire/tracker/health.ts'
import type { ConfigProgress } from '../../swarm/slots/commands.ts'
import type { ConfigReport } from '../../swarm/slots/config.ts'
import { CONFIG_SHARD } from '../../swarm/slots/ring/ring.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import {
  findShard,
  type HybridMove,
  type Migration,
  type ShardState,
  type SlotMove,
  type Topology,
} from '../../swarm/slots/ring/topology.ts'
import { type Registration, ShardRequestError, type ShardSize } from './plan.ts'

/**
 * The committed state of one shard, as it reports it to another. Its parts are read at the same log index.
 */
export type RoutingReport = {
  readonly topology: Topology
  /** The owner and epoch of each slot. */
  readonly slotWords: readonly number[]
  /** The shard has released the slots of this and all earlier attempts, or never will. */
  readonly finishedAttempt: number
  /** The clock from which connection IDs take their window. */
  readonly sharedTimeMs: number
}

/** What the leaders of two shards tell each other. */
export type Gossip = Registration & {
  /** Null from a shard that has not registered yet. */
  readonly report: RoutingReport | null
  readonly config: ConfigReport
  /** True while the shard exports, imports or deletes the data of slots. */
  readonly isMigrating: boolean
  /** The migration whose slots the shard is importing. */
  readonly incoming: Pick<Migration, 'fromSerial' | 'attempt'> | null
  /** Why the shard cannot import slots now, or ''. */
  readonly importBlocker: string
}

export type ReplicaReport = {
  readonly name: string
  readonly controlAddress: string
  readonly isLeader: boolean
  readonly members: readonly ReplicaState[]
  readonly torrents: number
  readonly peers: number
  readonly fill: number
  /** Requests per second for each slot, and for the busiest info_hashes (hex). */
  readonly slotRates: readonly number[]
  readonly torrentRates: readonly (readonly [string, number])[]
  readonly outgoing: Migration | null
  readonly lastError: string
  /**
   * From shard 0's leader: the shards that have not confirmed its configuration for a while. A recovered
   * shard also lists itself until it has heard from all others.
   */
  readonly shardsBehind: readonly number[]
}

/** Registers or removes hybrid torrents. Each pair has ten words: the v1 and then the v2 info_hash. */
export type HybridRequest = {
  readonly action: 'hybrids'
  readonly isRemoval: boolean
  readonly pairs: readonly number[]
}

/** Asks a shard to copy some info_hashes of a `HybridMove` to the shard `to`. */
export type HybridCopy = Omit<HybridMove, 'shards'> & { readonly to: number }

export type AdminRequest =
  | HybridRequest
  | { readonly action: 'add'; readonly shards: readonly number[] }
  | { readonly action: 'remove'; readonly shards: readonly number[]; readonly force: boolean }
  | { readonly action: 'rebalance'; readonly isDryRun: boolean }
  | { readonly action: 'cancel'; readonly reason: string }

/** The request and the result of each call. Only `report` and `config` are also served by followers. */
type ShardMethods = {
  readonly gossip: [Gossip, Gossip]
  /** Commits the payload, which is a log entry. */
  readonly commit: [null, Pick<ShardState, 'incoming' | 'handOvers'>]
  readonly measure: [null, ShardSize]
  readonly 'copy hybrids': [HybridCopy, undefined]
  readonly admin: [AdminRequest, { readonly moves: SlotMove[]; readonly topologyVersion: number }]
  readonly report: [null, ReplicaReport]
  readonly config: [null, ConfigReport]
  readonly 'newest config': [null, ConfigProgress]
}
export type ShardMethod = keyof ShardMethods
export type ResultOf<M extends ShardMethod> = ShardMethods[M][1]

export type ShardCall = {
  [M in ShardMethod]: {
    readonly method: M
    readonly body: ShardMethods[M][0]
    /** The shard and cluster ID that the caller expects. The ID is '' if the caller does not know it yet. */
    readonly shard: number
    readonly clusterId: string
  }
}[ShardMethod]

export type ShardResponse =
  | { readonly result: unknown }
  | { readonly rejected: ShardRequestError['kind']; readonly message: string }
  /** The replica is not the leader. The address of the leader is '' if it is unknown. */
  | { readonly leaderAddress: string }

/** Sends a call to the replica at `address`, which passes it to `ShardController.handleCall`. */
export type SendCall = (address: string, call: ShardCall, payload?: Uint8Array) => Promise<ShardResponse>

export class ShardCaller {
  readonly routes: ShardRoutes
  private readonly send: SendCall
  private readonly joinAddresses: readonly string[]
  private readonly leaderAddressByShard = new Map<number, string>()

  /** `joinAddresses` are addresses of shard 0, in addition to those in the topology. */
  constructor(routes: ShardRoutes, send: SendCall, joinAddresses: readonly string[] = []) {
    this.routes = routes
    this.send = send
    this.joinAddresses = joinAddresses
  }

  /** Calls one replica of a shard. */
  callReplica<M extends ShardMethod>(
    shard: number,
    address: string,
    method: M,
    body: ShardMethods[M][0],
    payload?: Uint8Array,
  ): Promise<ShardResponse> {
    const clusterId = findShard(this.routes.topology(), shard)?.clusterId ?? ''
    return this.send(address, { method, body, shard, clusterId } as ShardCall, payload)
  }

  /**
   * Calls the leader of a shard. It tries the last known leader first, and then the other replicas. A call
   * with a payload goes only to the last known leader, because its caller would rather fail than wait.
   */
  async callLeader<M extends ShardMethod>(
    shard: number,
    method: M,
    body: ShardMethods[M][0],
    payload?: Uint8Array,
  ): Promise<ResultOf<M>> {
    const known = findShard(this.routes.topology(), shard)?.addresses ?? []
    const seeds = shard === CONFIG_SHARD ? this.joinAddresses : []
    const addresses = [this.leaderAddressByShard.get(shard) ?? '', ...(payload ? [] : [...known, ...seeds])]
    const tried = new Set([''])
    let failure = 'it has no leader'
    for (let address = addresses.shift(); address !== undefined; address = addresses.shift()) {
      if (tried.has(address)) continue
      tried.add(address)
      const response = await this.callReplica(shard, address, method, body, payload).catch((error: Error) => {
        failure = error.message
        return { leaderAddress: '' }
      })
      if ('leaderAddress' in response) {
        addresses.unshift(response.leaderAddress)
        continue
      }
      this.leaderAddressByShard.set(shard, address)
      if ('rejected' in response) throw new ShardRequestError(response.rejected, response.message)
      return response.result as ResultOf<M>
    }
    throw new Error(`cannot reach the leader of shard ${shard}: ${failure}`)
  }
}

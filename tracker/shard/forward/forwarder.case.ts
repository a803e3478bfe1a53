// A forwarder with one front end and recipients that only record their batches. A torrent's slot and its
// owner are the first word of its info_hash.

import { bootstrappedTable } from '../../swarm/bootstrap.case.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { CHANGE_ADDRESS_OFFSET, CHANGE_INFO_HASH_OFFSET, KIND_PUT_PEER } from '../../swarm/table/change.ts'
import { tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { allocateFrontEndRings } from '../../threads/producer.ts'
import { allocateSharedStateBuffer, SERVING, SharedReplicaState } from '../../threads/state.ts'
import { Executor } from './executor.ts'
import { Forwarder } from './forwarder.ts'
import { allocateForwardQueues, ForwardQueue } from './queue.ts'
import * as records from './records.ts'

export const TIMEOUT_MS = 3500
export const CLOCK_OFFSET_MS = 1_000_000
export const SHARD_COUNT = 4

export class ForwarderFixture {
  readonly table = bootstrappedTable(tableLimitsForMemory(1 << 20, false))
  readonly queue: ForwardQueue
  readonly forwarder: Forwarder
  /** The number of recipients of each shard. */
  readonly recipientCounts = new Array<number>(SHARD_COUNT).fill(1)
  /** The batches that were sent and not yet taken. The link to shard N has the number N + 1. */
  batches: { readonly shard: number; readonly replica: number; readonly requests: Int32Array[] }[] = []
  nowMs: number

  constructor(nowMs = 0) {
    const queues = allocateForwardQueues([])
    this.nowMs = nowMs
    const routes = Object.assign(new ShardRoutes(this.table.store), {
      slotOf: (words: Int32Array, at: number) => words[at]!,
      ownerOf: (slot: number) => slot,
      shards: () => new Array(SHARD_COUNT),
    })
    this.queue = new ForwardQueue(queues[0]!, routes, TIMEOUT_MS, 1)
    const send = (shard: number, replica: number) => (words: Int32Array, count: number) => {
      const requestAt = (_: unknown, i: number) =>
        words.slice(i * records.REQUEST_WORDS, (i + 1) * records.REQUEST_WORDS)
      this.batches.push({
        shard,
        replica,
        requests: Array.from({ length: count / records.REQUEST_WORDS }, requestAt),
      })
    }
    this.forwarder = new Forwarder({
      queues,
      routes,
      recipientsOf: (shard) =>
        Array.from({ length: this.recipientCounts[shard] ?? 0 }, (_, replica) => ({
          linkNumber: shard + 1,
          clockOffsetMs: CLOCK_OFFSET_MS,
          send: send(shard, replica),
        })),
    })
  }

  /** Queues an announce for a torrent of a shard, and returns its entry or -1. */
  announce(shard: number, ipv4Address = 0): number {
    const record = new Int32Array(records.REQUEST_OPTIONS)
    record[0] = KIND_PUT_PEER
    record[CHANGE_INFO_HASH_OFFSET] = shard
    record[CHANGE_ADDRESS_OFFSET] = ipv4Address
    return this.queue.tryQueueAnnounce(record, 0, records.FAMILIES_MASK, this.nowMs)
  }

  /** Returns an executor that holds a lease and serves every slot of `table`. */
  createExecutor(appliedIndex = () => 1): Executor {
    const { store } = this.table
    const servingState = new SharedReplicaState(allocateSharedStateBuffer())
    servingState.setState(SERVING)
    servingState.setLeaseUntil(Number.POSITIVE_INFINITY)
    const rings = allocateFrontEndRings(64, 64)
    const limits = { requestTimeoutMs: TIMEOUT_MS, floodThreshold: 1000, seed: 1 }
    return new Executor({
      store,
      servingState,
      appliedIndex,
      rings,
      ...limits,
    })
  }

  /** Advances the time, runs the forwarder, and returns the batches that it sent. */
  forward(afterMs = 0): ForwarderFixture['batches'] {
    this.nowMs += afterMs
    this.queue.publish()
    this.forwarder.checkRequestsInFlight(this.nowMs)
    this.forwarder.forward(this.nowMs)
    return this.batches.splice(0)
  }

  respond(request: Int32Array, status: number, detail = 0, bodyWords = 0): void {
    const response = new Int32Array(records.RESPONSE_HEADER_WORDS + bodyWords)
    response.set([response.length, request[records.REQUEST_ID]!, request[records.REQUEST_ATTEMPT]!, status])
    response[records.RESPONSE_DETAIL] = detail
    this.forwarder.receiveResponses(response, 0, response.length, this.nowMs)
  }

  /** Returns the entry and the status of each response that the front end has not read yet. */
  takeResponses(): [entry: number, status: number][] {
    const responses: [number, number][] = []
    for (let entry = this.queue.readResponse(); entry >= 0; entry = this.queue.readResponse())
      responses.push([entry, this.queue.response[records.RESPONSE_STATUS]!])
    return responses
  }
}

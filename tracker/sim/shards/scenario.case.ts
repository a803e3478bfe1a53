// Test fixture: a simulated deployment of shards without random faults, which a test drives step by step.

import assert from 'node:assert/strict'
import { Random } from '@skep/testing/sim/random.ts'
import { type AdminRequest, ShardCaller } from '../../shard/control/calls.ts'
import * as entries from '../../swarm/entries/entry.ts'
import { toWords } from '../../swarm/slots/commands.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import * as change from '../../swarm/table/change.ts'
import { hasSettled } from './checkers.ts'
import { SimDeployment, type SimShard } from './deployment.ts'

export class Scenario extends SimDeployment {
  readonly first = this.startShard(0)
  readonly logLines: string[]

  constructor(logLines: string[] = []) {
    super(new Random(1), (line) => logLines.push(line))
    this.logLines = logLines
    this.isNetworkFaulty = false
    this.first.commit(entries.settingsEntry({ passkeys: 'optional' }))
  }

  get routes(): ShardRoutes {
    return this.first.learner.routes
  }

  async until(isDone: () => boolean): Promise<void> {
    await this.runUntil(isDone, this.clock.now() + 600_000)
    assert.ok(isDone(), this.logLines.slice(-20).join('\n'))
  }

  async request(request: AdminRequest) {
    const caller = new ShardCaller(this.routes, (address, call) => this.call(null, address, call))
    let isSettled = false
    const response = caller.callLeader(0, 'admin', request)
    Promise.allSettled([response]).then(() => (isSettled = true))
    await this.until(() => isSettled)
    return (await response).moves
  }

  async register(id: number): Promise<SimShard> {
    const shard = this.startShard(id)
    await this.until(() => shard.learner.routes.unavailableReason === '' && hasSettled(this))
    return shard
  }

  async change(request: AdminRequest): Promise<void> {
    await this.request(request)
    await this.until(() => hasSettled(this))
  }

  async add(id: number): Promise<SimShard> {
    const shard = await this.register(id)
    await this.change({ action: 'add', shards: [id] })
    return shard
  }

  /** Cuts all replicas of a shard off from the other shards, or connects them again. */
  cut(shard: SimShard, isCut = true): void {
    for (const replica of shard.replicas) replica.isCutFromOtherShards = isCut
  }

  /** Commits a batch to a shard. */
  commitBatch(shard: SimShard, fill: (writer: entries.BatchWriter) => void): void {
    const writer = new entries.BatchWriter(1 << 20)
    writer.beginBatch(1, 1, shard.learner.applier.lastBatch(1).number + 1)
    fill(writer)
    shard.commit(entries.batchEntry(0, [writer.bytes()]))
  }

  /** Adds peers with details to a torrent. Every third is a seeder, and every tenth is also on IPv6. */
  addPeers(shard: SimShard, infoHash: Int32Array, count: number): void {
    this.commitBatch(shard, (writer) => {
      for (let peer = 1; peer <= count; peer++)
        for (const family of peer % 10 === 0 ? [0, change.IPV6_FLAG] : [0]) {
          const seeder = peer % 3 === 0 ? change.SEEDER_FLAG | change.COMPLETED_EVENT_FLAG : 0
          const flags = change.KIND_PUT_PEER | change.HAS_PEER_DETAILS_FLAG | family | seeder
          const words = Int32Array.of(
            flags | (6881 << 16),
            0x20 | (peer << 8),
            0,
            0,
            0,
            ...infoHash,
            peer,
            ...new Array(13).fill(peer),
          )
          writer.addChanges(0, { words, at: () => 0 }, 0, 1)
        }
    })
  }

  infoHashIn(shard: number): Int32Array {
    for (;;) {
      const infoHash = toWords(this.random.bytes(20))
      if (this.routes.ownerOf(this.routes.slotOf(infoHash, 0)) === shard) return infoHash
    }
  }
}

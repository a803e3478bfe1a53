// Test fixture that runs the same cases against a deployment of one shard and one of three, in real
// processes.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { globalAgent } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { ShardedCluster } from '@skep/testing/harness/cluster/sharded.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { formatCount } from '@skep/wire/format.ts'
import { clusterClient } from '../admin/client/client.ts'
import { ctl } from './process.case.ts'

/** Generous, because processes are slow on a busy machine. */
export const WAIT_MS = 60_000

type DeploymentOptions = {
  /** Number of replicas of the last shard. The others have one. */
  readonly replicas?: number
  readonly flags?: readonly string[]
  /** A backup from which shard 0 is bootstrapped. */
  readonly restoreFrom?: string
}

export type HttpAnnounce = {
  readonly infoHash: string
  readonly port?: number
  readonly event?: 'started' | 'completed' | 'stopped'
  readonly uploaded?: number
  readonly left?: number
  readonly key?: string
  readonly passkey?: string
  /** The client's address. It needs `--trusted-proxies`. Default: a public one. */
  readonly address?: string
}

/**
 * Runs the cases in order on one deployment of each size. A case leaves the deployment serving, unless it is
 * the last one.
 */
export function testOnOneAndThreeShards(
  subject: string,
  options: DeploymentOptions,
  cases: Readonly<Record<string, (deployment: TestDeployment, t: TestContext) => Promise<void>>>,
): void {
  test(subject, { concurrency: true }, async (parent) => {
    const runAll = (shardCount: number) =>
      parent.test(formatCount(shardCount, 'shard'), { concurrency: 1 }, async (t) => {
        const deployment = await TestDeployment.start(t, shardCount, options)
        for (const [name, run] of Object.entries(cases)) await t.test(name, (each) => run(deployment, each))
      })
    await Promise.all([1, 3].map(runAll))
  })
}

/** A separate process would not reuse a connection, which the replica may have closed by then. */
function closeIdleConnections(): void {
  for (const socket of Object.values(globalAgent.freeSockets).flat()) socket?.destroy()
}

export class TestDeployment {
  readonly folder = mkdtempSync(join(tmpdir(), 'skep-deployment-'))
  readonly cluster: ShardedCluster
  readonly shardCount: number
  /** The arguments of each `skep ctl` command that `succeeds` has run. */
  readonly succeededCommands: string[][] = []

  private constructor(shardCount: number, flags: readonly string[]) {
    const extraFlags = ['--passkeys=optional', ...flags]
    this.cluster = new ShardedCluster(this.folder, { extraFlags })
    this.shardCount = shardCount
  }

  /** Starts the shards, and stops them when the test ends. */
  static async start(t: TestContext, shardCount: number, options: DeploymentOptions = {}) {
    const { replicas = 1, flags = [], restoreFrom } = options
    const deployment = new TestDeployment(shardCount, flags)
    const { cluster, folder } = deployment
    t.after(() => cluster.killAll().finally(() => rmSync(folder, { recursive: true })))
    const start = (id: number, more: string[] = []) =>
      cluster.startShard(id, id === shardCount - 1 ? replicas : 1, more)
    const others = Array.from({ length: shardCount - 1 }, (_, i) => i + 1)
    await start(0, restoreFrom === undefined ? [] : [`--restore-from=${restoreFrom}`])
    await Promise.all(others.map((id) => start(id)))
    await cluster.addShards(others)
    await deployment.succeeds('shards rebalance --wait')
    // Otherwise `--prefer-highest` moves the leadership during one of the first cases.
    await deployment.lastShard.transferLeadershipTo(deployment.lastShard.all.at(-1)!)
    deployment.succeededCommands.length = 0
    cluster.watchHealth()
    return deployment
  }

  /** The shard with the highest number. With three shards, it does not hold the configuration. */
  get lastShard(): Replicas {
    return this.cluster.shards.get(Math.max(...this.cluster.shards.keys()))!
  }

  /** A replica of shard 0. */
  get firstReplica(): Replica {
    return this.cluster.replicas[0]!
  }

  clientOf({ controlPort }: Replica) {
    closeIdleConnections()
    return clusterClient(`http://127.0.0.1:${controlPort}`, [this.cluster.token])
  }

  /** Runs `skep ctl` at a replica, by default of the last shard. Offline commands take null. */
  async ctl(line: string, replica: Replica | null = this.lastShard.all[0]!) {
    const connection = [
      `--control-port=${replica?.controlPort}`,
      `--network-key-file=${this.lastShard.keyFile}`,
    ]
    const result = await ctl(...line.split(' '), ...(replica === null ? [] : connection))
    closeIdleConnections()
    return result
  }

  /** Runs `skep ctl`, asserts that it exits with 0, and returns its standard output. */
  async succeeds(line: string, replica?: Replica | null): Promise<string> {
    const { code, out, text } = await this.ctl(line, replica)
    assert.equal(code, 0, `${line}: ${text}`)
    this.succeededCommands.push(line.split(' '))
    return out
  }

  /** Runs `skep ctl`, asserts that it fails, and returns its error output. */
  async fails(line: string, replica?: Replica | null): Promise<string> {
    const { code, err, text } = await this.ctl(line, replica)
    assert.notEqual(code, 0, `${line}: ${text}`)
    return err
  }

  /** Returns the command that replaces the swarms of all shards with those of a backup. */
  async restoreCommand(file: string): Promise<string> {
    const { raft } = await this.clientOf(this.lastShard.all[0]!).status({})
    return `snapshot restore ${file} --yes-replace ${raft!.clusterId}`
  }

  /** Returns a new info-hash in hex for each shard that has slots, in ascending order of the shards. */
  async newTorrents(): Promise<string[]> {
    const { slotOwners } = await this.cluster.waitUntilBalanced()
    const found = new Map<number, string>()
    while (found.size < new Set(slotOwners).size) {
      const infoHash = randomBytes(20)
      found.set((await this.cluster.locate(infoHash)).shard, infoHash.toHex())
    }
    return [...found].sort(([a], [b]) => a - b).map(([, infoHash]) => infoHash)
  }

  /** Sends one announce, by default through shard 0. Returns the response as Latin-1 text. */
  async tryAnnounce(announce: HttpAnnounce, { httpPort } = this.firstReplica): Promise<string> {
    const { infoHash, port = 6881, event = '', uploaded = 0, passkey, address = '8.8.8.8' } = announce
    const { left = 5, key } = announce
    const query =
      `info_hash=${infoHash.replace(/../g, '%$&')}&peer_id=-TS0000-${String(port).padStart(12, '0')}` +
      `&port=${port}&left=${left}&downloaded=0&uploaded=${uploaded}&event=${event}&compact=0${key ? `&key=${key}` : ''}`
    const url = `http://127.0.0.1:${httpPort}${passkey === undefined ? '' : `/t/${passkey}`}/announce?${query}`
    const response = await fetch(url, { headers: { 'x-forwarded-for': address } })
    return Buffer.from(await response.arrayBuffer()).toString('latin1')
  }

  /** Repeats an announce until the response matches, by default until it is acknowledged. */
  announce(announce: HttpAnnounce, replica?: Replica, expected = /8:complete/): Promise<string> {
    return until(`an announce gets ${expected}`, WAIT_MS, async () => {
      const response = await this.tryAnnounce(announce, replica)
      return expected.test(response) && response
    })
  }

  /** Returns the number of stored peers of all shards. */
  async peerCount(): Promise<number> {
    await this.cluster.waitUntilBalanced()
    // A shard whose leader reports late is listed without peers.
    const { shards } = await this.cluster.waitForShards('every shard has reported', (list) =>
      list.shards.every(({ slots, leader }) => !slots || leader),
    )
    return shards.reduce((sum, { peers = 0 }) => sum + Number(peers), 0)
  }

  async addPasskey(name: string): Promise<string> {
    return JSON.parse(await this.succeeds(`passkeys add ${name} --json`)).passkey
  }
}

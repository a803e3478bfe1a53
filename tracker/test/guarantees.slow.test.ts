// Tests each guarantee of docs/concepts/consistency.md against one shard and against three. The torrents
// belong to the last shard, which has three replicas. A case is named after the start of its guarantee.

import assert from 'node:assert/strict'
import { readdirSync, readFileSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import { Role } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { type TestDeployment, testOnOneAndThreeShards, WAIT_MS } from './fixtures/shard-counts.ts'
import { FOLLOWER_CHANGES } from './follower-changes.ts'

function portsIn(response: string): number[] {
  return Array.from(response.matchAll(/4:porti(\d+)e/g), ([, port]) => Number(port)).sort((a, b) => a - b)
}

function range(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, i) => first + i)
}

async function newTorrent(d: TestDeployment): Promise<string> {
  return (await d.newTorrents()).at(-1)!
}

const GUARANTEES = {
  async "The leader's responses reflect all acknowledged changes"(d: TestDeployment) {
    // On a busy machine, the leader can be replaced. Its later responses are those of a follower.
    const responses = await until('one replica leads during all announces', WAIT_MS, async () => {
      const [infoHash, leader] = [await newTorrent(d), await d.lastShard.waitForLeader()]
      const raftStatus = async () => (await d.clientOf(leader).status({})).raft!
      const before = await raftStatus()
      const ports: number[][] = []
      for (const [i, replica] of d.cluster.replicas.entries()) {
        await d.announce({ infoHash, port: 100 + i, event: 'started' }, replica)
        ports.push(portsIn(await d.announce({ infoHash, port: 1 }, leader)))
      }
      const after = await raftStatus()
      return before.role === Role.LEADER && after.role === Role.LEADER && before.term === after.term && ports
    })
    for (const [i, ports] of responses.entries()) assert.deepEqual(ports, range(100, i + 1))
  },

  async 'A response never contains a partly written swarm or the requesting peer'(d: TestDeployment) {
    const infoHash = await newTorrent(d)
    const { replicas } = d.cluster
    const join = async (port: number) => {
      const response = await d.announce(
        { infoHash, port, event: 'started' },
        replicas[port % replicas.length],
      )
      const ports = portsIn(response)
      assert.ok(!ports.includes(port) && new Set(ports).size === ports.length, response)
      assert.match(response, new RegExp(`10:incompletei${ports.length + 1}e`))
    }
    await Promise.all(range(1, 40).map(join))
  },

  async 'Peers with private IP addresses are returned only to clients with private addresses'(
    d: TestDeployment,
  ) {
    const infoHash = await newTorrent(d)
    await d.announce({ infoHash, port: 1, address: '10.0.0.1' })
    assert.deepEqual(portsIn(await d.announce({ infoHash, port: 2 })), [])
    assert.deepEqual(portsIn(await d.announce({ infoHash, port: 3, address: '10.0.0.3' })), [1, 2])
  },

  async 'Each forwarded batch of changes is applied at most once, in order'(d: TestDeployment) {
    const [infoHash, passkey] = [await newTorrent(d), await d.addPasskey('ada')]
    let isRunning = true
    // A join that is applied again after its leave would stay listed.
    const joinAndLeave = async (first: number): Promise<number> => {
      for (let runs = 1; ; runs++) {
        const client = { infoHash, passkey, port: first + runs }
        await d.announce({ ...client, event: 'started' })
        await d.announce({ ...client, event: 'stopped', uploaded: 1 })
        if (!isRunning) return runs
      }
    }
    const clients = Promise.all([10_000, 20_000, 30_000].map(joinAndLeave))
    for (const replica of d.lastShard.all) await d.lastShard.transferLeadershipTo(replica)
    isRunning = false
    const runs = (await clients).reduce((sum, count) => sum + count)
    const leader = await d.lastShard.waitForLeader()
    assert.deepEqual(portsIn(await d.announce({ infoHash, port: 1 }, leader)), [])
    await until('each run is credited once', WAIT_MS, async () => {
      return JSON.parse(await d.succeeds('passkeys show ada --json')).uploadedBytes === runs
    })
  },

  async 'A change (join, completion or leave) is synced to disk on a majority'(d: TestDeployment) {
    const [infoHash, { lastShard }] = [await newTorrent(d), d]
    const leader = await lastShard.waitForLeader()
    await Promise.all(range(1, 20).map((port) => d.announce({ infoHash, port, event: 'started' })))
    await d.announce({ infoHash, port: 20, event: 'stopped' })
    await Promise.all(lastShard.all.map((replica) => lastShard.kill(replica)))
    const followers = lastShard.all.filter((replica) => replica !== leader)
    for (const replica of followers) replica.restart()
    const ask = () => d.announce({ infoHash, port: 99 }, followers[0]).catch(() => false as const)
    assert.deepEqual(portsIn(await until('the followers serve', WAIT_MS, ask)), range(1, 19))
  },

  async 'A replica does not start from a log that lost synced records'(d: TestDeployment) {
    const replica = d.lastShard.all.find(({ fault }) => fault === 'killed')!
    const store = join(d.folder, replica.name, 'replica', 'store')
    for (const file of readdirSync(store)) if (file.endsWith('.log')) truncateSync(join(store, file), 0)
    replica.restart()
    assert.equal(await until('the replica exits', WAIT_MS, () => replica.program.ended()), 'exit code 74')
  },
}

testOnOneAndThreeShards(
  'the guarantees',
  { replicas: 3, flags: ['--trusted-proxies=127.0.0.1', '--allow-faults'] },
  { ...FOLLOWER_CHANGES, ...GUARANTEES },
)

test('each documented guarantee has a case', () => {
  const page = readFileSync(join(import.meta.dirname, '../../docs/concepts/consistency.md'), 'utf8')
  const rows = /## Guarantees\n.*?\| --- \|\n(.*?)\n\n/s.exec(page)![1]!.split('\n')
  const names = Object.keys(GUARANTEES)
  assert.deepEqual(
    rows.filter((row) => !names.some((name) => row.startsWith(`| ${name}`))),
    [],
  )
})

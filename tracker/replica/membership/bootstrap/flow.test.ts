// Tests bootstrap and joining with a crash injected at every step. At most one cluster forms, every member
// gets a unique ID, and no member starts before all IDs are on disk.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { OPTIONS } from '../../log/log.case.ts'
import type { LogStore } from '../../log/log.ts'
import { type MemoryDisk, memoryDisk } from '../../log/memory.ts'
import { openLog } from '../../log/store.ts'
import { decodeIdentity, type Identity } from './decide.ts'
import { Bootstrap, BootstrapError, initialDirectory } from './flow.ts'
import {
  decodeMembershipQuery,
  decodeMembershipResponse,
  encodeMembershipQuery,
  encodeMembershipResponse,
  type MembershipResponse,
} from './messages.ts'

class Unreachable extends Error {
  readonly wrongKey: boolean
  constructor(wrongKey = false) {
    super('connection refused')
    this.wrongKey = wrongKey
  }
}

type Replica = {
  readonly name: string
  disk: MemoryDisk
  log: LogStore | null
  bootstrap: Bootstrap | null
  life: number
  identity: Identity | null
  refused: string
  statusMessages: string[]
  settled: Promise<void>
  /** Resolves with null when this incarnation is killed. */
  killed: PromiseWithResolvers<null>
}

/**
 * A set of replicas whose requests and disk writes are counted as steps, so that a crash can be injected
 * before step n.
 */
class TestCluster {
  readonly replicas = new Map<string, Replica>()
  readonly random: Random
  steps = 0
  crash: { readonly at: number; readonly victim: string; readonly lost: boolean } | null = null
  crashed: Promise<void> | null = null
  /** Request handlers of an already running cluster, by address. */
  readonly others = new Map<string, (query: Uint8Array) => Promise<Uint8Array>>()
  wrongKeys = new Set<string>()
  checkCompatibility: (name: string) => string | null = () => null
  supportedVersion: (name: string) => number = () => 2
  lists = new Map<string, string[]>()
  join: readonly string[] | null = null
  initialMemberNames: readonly string[]

  constructor(names: readonly string[], seed = 1) {
    this.initialMemberNames = names
    this.random = new Random(seed)
    for (const name of names) this.add(name)
  }

  add(name: string): Replica {
    const r: Replica = {
      name,
      disk: memoryDisk(name),
      log: null,
      bootstrap: null,
      life: 0,
      identity: null,
      refused: '',
      statusMessages: [],
      settled: Promise.resolve(),
      killed: Promise.withResolvers(),
    }
    this.replicas.set(name, r)
    return r
  }

  async start(name: string): Promise<void> {
    const r = this.replicas.get(name)!
    const life = ++r.life
    r.identity = null
    r.refused = ''
    const log = await Promise.race([openLog(r.disk, OPTIONS), r.killed.promise])
    if (log === null) return
    r.log = log
    const isAlive = (): boolean => r.life === life
    // Calls made by a killed process never return.
    const step = async (): Promise<void> => {
      if (!isAlive()) return new Promise(() => {})
      this.steps++
      if (this.crash !== null && this.steps === this.crash.at && this.crashed === null) {
        this.crashed = this.kill(this.crash.victim, this.crash.lost)
        await this.crashed
      }
      if (!isAlive()) return new Promise(() => {})
    }
    const list = this.lists.get(name) ?? this.initialMemberNames
    r.bootstrap = new Bootstrap({
      log: {
        get identity() {
          return log.identity
        },
        get snapshot() {
          return log.snapshot
        },
        setIdentity: async (bytes) => {
          await step()
          await log.setIdentity(bytes)
        },
        createSnapshot: (at, adopt) => log.createSnapshot(at, adopt),
        append: async (batch) => {
          await step()
          await log.append(batch)
        },
      },
      name,
      address: `${name}:1`,
      initialMembers: this.join === null ? list.map((n) => ({ name: n, address: `${n}:1` })) : [],
      join: this.join,
      learner: false,
      query: async (address, query) => {
        await step()
        const response = await this.deliver(address, query)
        await step()
        return response
      },
      randomWord: () => this.random.nextUint32(),
      maxClusterVersion: this.supportedVersion(name),
      createBootstrapRecord: (clusterId, clusterVersion) => ({
        maxClusterVersion: clusterVersion,
        clusterId,
        room: 1,
      }),
      checkCompatibility: () => this.checkCompatibility(name),
      pause: () => new Promise((resolve) => setImmediate(resolve)),
      onStatus: (message) => void r.statusMessages.push(message),
    })
    r.settled = r.bootstrap.run().then(
      (identity) => {
        if (isAlive()) r.identity = identity
      },
      (error: Error) => {
        if (!isAlive()) return
        if (!(error instanceof BootstrapError)) throw error
        r.refused = error.message
      },
    )
  }

  private async deliver(address: string, query: Uint8Array): Promise<Uint8Array> {
    const other = this.others.get(address)
    if (other !== undefined) return other(query)
    const name = address.split(':')[0]!
    if (this.wrongKeys.has(name)) throw new Unreachable(true)
    const r = this.replicas.get(name)
    const life = r?.life
    if (r === undefined || r.bootstrap === null) throw new Unreachable()
    const response = await Promise.race([r.bootstrap.handleQuery(query), r.killed.promise])
    if (response === null || r.life !== life) throw new Unreachable()
    return response
  }

  async kill(name: string, lost = false): Promise<void> {
    const r = this.replicas.get(name)!
    r.life++
    r.killed.resolve(null)
    r.killed = Promise.withResolvers()
    r.bootstrap = null
    r.disk = lost ? memoryDisk(name) : r.disk.crash()
    await new Promise((resolve) => setImmediate(resolve))
  }

  /** Runs until every replica is a member or was rejected. Returns false if some are still waiting. */
  async settle(turns = 400): Promise<boolean> {
    for (let i = 0; i < turns; i++) {
      await new Promise((resolve) => setImmediate(resolve))
      if (this.crash !== null && this.crashed !== null) {
        await this.crashed
        const { victim } = this.crash
        if (this.replicas.get(victim)!.bootstrap === null) await this.start(victim)
      }
      if ([...this.replicas.values()].every((r) => r.identity !== null || r.refused !== '')) return true
    }
    return false
  }

  stop(): void {
    for (const r of this.replicas.values()) {
      r.life++
      r.bootstrap?.stop()
    }
  }
}

const THREE_NAMES = ['r0', 'r1', 'r2']

const assertOneCluster = (cluster: TestCluster): void => {
  const identity = [...cluster.replicas.values()].map((r) => r.identity!)
  assert.equal(new Set(identity.map((i) => i.clusterId)).size, 1)
  assert.equal(new Set(identity.map((i) => i.memberId)).size, identity.length)
  for (const i of identity) {
    assert.equal(i.phase, undefined)
    assert.deepEqual(i.initialMembers, identity[0]!.initialMembers)
    assert.equal(i.initialMembers.find((m) => m.name === i.name)!.id, i.memberId)
    assert.deepEqual(i.birth, identity[0]!.birth)
  }
}

test('three empty replicas bootstrap one cluster with identical initial logs', async () => {
  const cluster = new TestCluster(THREE_NAMES)
  for (const name of THREE_NAMES) await cluster.start(name)
  assert.ok(await cluster.settle())
  assertOneCluster(cluster)
  const ids = cluster.replicas.get('r0')!.identity!.initialMembers.map((m) => m.id)
  for (const r of cluster.replicas.values()) {
    assert.deepEqual(r.log!.snapshot?.confState.voters, ids)
    assert.deepEqual(r.log!.hardState, { term: 1, vote: 0, commit: 1 })
    assert.deepEqual(
      initialDirectory(r.identity!)
        .members.map((m) => m.address)
        .sort(),
      ['r0:1', 'r1:1', 'r2:1'],
    )
  }
})

test('four initial members become three voters and a learner; a single replica bootstraps alone', async () => {
  const cluster = new TestCluster(['r3', 'r1', 'r0', 'r2'])
  for (const name of cluster.initialMemberNames) await cluster.start(name)
  assert.ok(await cluster.settle())
  const { confState } = cluster.replicas.get('r3')!.log!.snapshot!
  const id = (name: string): number => cluster.replicas.get(name)!.identity!.memberId
  assert.deepEqual(confState.voters, ['r0', 'r1', 'r2'].map(id))
  assert.deepEqual(confState.learners, [id('r3')])
  const alone = new TestCluster([])
  alone.add('r9')
  await alone.start('r9')
  assert.ok(await alone.settle())
  assert.deepEqual(alone.replicas.get('r9')!.log!.snapshot?.confState.voters, [
    alone.replicas.get('r9')!.identity!.memberId,
  ])
})

test('bootstrap waits for a missing initial member and names it', async () => {
  const cluster = new TestCluster(THREE_NAMES)
  await cluster.start('r0')
  await cluster.start('r2')
  assert.equal(await cluster.settle(30), false)
  for (const name of ['r0', 'r2']) {
    assert.equal(cluster.replicas.get(name)!.log!.identity, null)
    assert.match(
      cluster.replicas.get(name)!.statusMessages.join('\n'),
      /needs every initial member; no response from .*r1/,
    )
  }
  await cluster.start('r1')
  assert.ok(await cluster.settle())
  assertOneCluster(cluster)
})

test('a crash of any replica before any step still results in one cluster', async () => {
  let maxSteps = 0
  for (const victim of THREE_NAMES)
    for (let at = 1; ; at++) {
      const cluster = new TestCluster(THREE_NAMES, at)
      cluster.crash = { at, victim, lost: false }
      for (const name of THREE_NAMES) await cluster.start(name)
      assert.ok(
        await cluster.settle(),
        `the bootstrap never finishes after ${victim} crashes before step ${at}`,
      )
      assertOneCluster(cluster)
      cluster.stop()
      maxSteps = Math.max(maxSteps, at)
      if (cluster.crashed === null) break
    }
  assert.ok(maxSteps > 15, `only ${maxSteps} steps`)
})

test('losing a disk before any step never creates two viable clusters', async () => {
  for (const victim of THREE_NAMES)
    for (let at = 1; ; at++) {
      const cluster = new TestCluster(THREE_NAMES, at)
      cluster.crash = { at, victim, lost: true }
      for (const name of THREE_NAMES) await cluster.start(name)
      await cluster.settle(30)
      // At most one cluster ID may have enough started members to form a majority.
      const started = new Map<string, Set<string>>()
      for (const r of cluster.replicas.values()) {
        const identity = r.log!.identity === null ? null : decodeIdentity(r.log!.identity, 2)
        if (identity === null || identity.phase !== undefined) continue
        started.set(identity.clusterId, (started.get(identity.clusterId) ?? new Set()).add(r.name))
      }
      assert.ok([...started.values()].filter((s) => s.size > 1).length <= 1, `${victim} at ${at}`)
      // An ID that may have voted is not reused for an empty disk.
      const lost = cluster.replicas.get(victim)!
      const others = [...cluster.replicas.values()].filter((r) => r !== lost && r.identity !== null)
      if (lost.identity !== null && others.length === 2 && lost.identity.initialMembers.length > 0)
        assert.equal(lost.identity.clusterId, others[0]!.identity!.clusterId)
      const crashed = cluster.crashed
      cluster.stop()
      if (crashed === null) break
    }
})

test('a different member list, a wrong key or too little memory blocks bootstrap with an explanation', async () => {
  const cluster = new TestCluster(THREE_NAMES)
  cluster.lists.set('r1', ['r1', 'r2'])
  for (const name of THREE_NAMES) await cluster.start(name)
  assert.equal(await cluster.settle(30), false)
  assert.match(
    cluster.replicas.get('r0')!.statusMessages.join('\n'),
    /"r1" was started with different --initial-members \(r1, r2\)/,
  )
  cluster.stop()
  const keys = new TestCluster(['r0', 'r1'])
  keys.wrongKeys.add('r1')
  await keys.start('r0')
  await keys.settle(10)
  assert.match(keys.replicas.get('r0')!.statusMessages.join('\n'), /"r1": different network key/)
  keys.stop()
  const small = new TestCluster(THREE_NAMES)
  small.checkCompatibility = (name) =>
    name === 'r2' ? 'too little memory: start it with --memory 2GiB' : null
  for (const name of THREE_NAMES) await small.start(name)
  assert.equal(await small.settle(30), false)
  assert.match(small.replicas.get('r0')!.statusMessages.join('\n'), /"r2": too little memory/)
  assert.equal(small.replicas.get('r0')!.identity, null)
  small.stop()
})

test('a cluster bootstraps at the highest version that all initial members support', async () => {
  for (const oldest of [1, 2]) {
    const cluster = new TestCluster(THREE_NAMES)
    cluster.supportedVersion = (name) => (name === 'r1' ? oldest : 2)
    for (const name of THREE_NAMES) await cluster.start(name)
    assert.equal(await cluster.settle(30), true)
    for (const { identity } of cluster.replicas.values()) {
      assert.equal((identity!.birth as { maxClusterVersion: number }).maxClusterVersion, oldest)
      assert.equal(
        identity!.version,
        oldest,
        'an older release rejects the data directory of a newer cluster',
      )
    }
    cluster.stop()
  }
})

/** Fakes a running single-member cluster that accepts join requests. */
const fakeRunningCluster = (
  cluster: TestCluster,
  leader = 'c0:1',
): { joined: number[]; refuse: MembershipResponse | null } => {
  const state: { joined: number[]; refuse: MembershipResponse | null } = { joined: [], refuse: null }
  const members = [{ id: 7, name: 'c0', address: leader }]
  const reply = (at: string, bytes: Uint8Array): MembershipResponse => {
    const q = decodeMembershipQuery(bytes)!
    if (q.ask === 'record') return { is: 'record', clusterId: 'abc', birth: { room: 3 }, members }
    if (q.ask !== 'join') return { is: 'member', name: 'c0', clusterId: 'abc', id: 7 }
    if (at !== leader) return { is: 'elsewhere', name: 'c0', address: leader, sentence: 'ask c0' }
    if (state.refuse !== null) return state.refuse
    state.joined.push(q.id)
    return {
      is: 'done',
      sentence: 'joined',
      members: [...members, { id: q.id, name: q.name, address: q.address }],
    }
  }
  for (const at of ['c0:1', 'c1:1'])
    cluster.others.set(at, async (bytes) => encodeMembershipResponse(reply(at, bytes)))
  return state
}

test('a joining replica persists its identity first and is redirected to the leader', async () => {
  const cluster = new TestCluster([])
  cluster.join = ['c1:1']
  const state = fakeRunningCluster(cluster)
  cluster.add('r5')
  await cluster.start('r5')
  assert.ok(await cluster.settle())
  const identity = cluster.replicas.get('r5')!.identity!
  assert.deepEqual(state.joined, [identity.memberId])
  assert.deepEqual([identity.clusterId, identity.birth, identity.initialMembers], ['abc', { room: 3 }, []])
  assert.deepEqual(
    initialDirectory(identity)
      .members.map((m) => m.name)
      .sort(),
    ['c0', 'r5'],
  )
  // It starts with an empty log and gets the state from the leader.
  assert.equal(cluster.replicas.get('r5')!.log!.snapshot, null)
})

test('a joining replica that crashes before any step retries with the same ID', async () => {
  for (let at = 1; ; at++) {
    const cluster = new TestCluster([])
    cluster.join = ['c1:1']
    const state = fakeRunningCluster(cluster)
    cluster.add('r5')
    cluster.crash = { at, victim: 'r5', lost: false }
    await cluster.start('r5')
    assert.ok(await cluster.settle(), `step ${at}`)
    assert.equal(new Set(state.joined).size, 1)
    assert.equal(state.joined[0], cluster.replicas.get('r5')!.identity!.memberId)
    if (cluster.crashed === null) break
  }
})

test('an initial member with an empty disk joins the existing cluster as a new member', async () => {
  const cluster = new TestCluster(['c0', 'c1', 'r5'])
  fakeRunningCluster(cluster)
  await cluster.start('r5')
  for (let i = 0; i < 40; i++) await new Promise((resolve) => setImmediate(resolve))
  assert.equal(cluster.replicas.get('r5')!.identity?.clusterId, 'abc')
  cluster.stop()
})

test('a temporary rejection is logged once and retried; a final one fails startup', async () => {
  const cluster = new TestCluster([])
  cluster.join = ['c0:1']
  const state = fakeRunningCluster(cluster)
  state.refuse = { is: 'refused', sentence: 'a member named r5 is already running', final: false }
  const r = cluster.add('r5')
  await cluster.start('r5')
  await cluster.settle(20)
  assert.match(r.statusMessages.join(), /r5 is waiting to join: a member named r5 is already running/)
  assert.equal(r.statusMessages.length, 1)
  state.refuse = { is: 'refused', sentence: 'member 3 was removed', final: true }
  assert.ok(await cluster.settle())
  assert.equal(r.refused, 'member 3 was removed')
  const narrow = new TestCluster([])
  narrow.join = ['c0:1']
  fakeRunningCluster(narrow)
  narrow.checkCompatibility = () => 'too little memory'
  const n = narrow.add('r6')
  await narrow.start('r6')
  assert.ok(await narrow.settle())
  assert.equal(n.refused, 'too little memory')
  assert.equal(n.log!.identity, null)
})

test('malformed requests and responses decode to null', () => {
  for (const text of [
    '',
    '{',
    '[]',
    'null',
    '{"v":2,"ask":"who"}',
    '{"v":1,"ask":"toString"}',
    '{"v":1,"ask":"pledge"}',
  ])
    assert.equal(decodeMembershipQuery(Buffer.from(text)), null)
  const bad = {
    v: 1,
    ask: 'pledge',
    pledge: { clusterId: 'a', birth: 1, initialMembers: [{ name: 3 }] },
  }
  assert.equal(decodeMembershipQuery(Buffer.from(JSON.stringify(bad))), null)
  assert.equal(decodeMembershipResponse(Buffer.from('{"v":1,"is":"done","sentence":"x","members":{}}')), null)
  assert.deepEqual(decodeMembershipQuery(encodeMembershipQuery({ ask: 'who' })), { v: 1, ask: 'who' })
})

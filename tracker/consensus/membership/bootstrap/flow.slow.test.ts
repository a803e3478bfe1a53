// Tests bootstrap and joining with a crash injected at every step. At most one cluster forms, every member
// gets a unique ID, and no member starts before all IDs are on disk.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { type MemoryDisk, memoryDisk } from '../../log/fixtures/memory.ts'
import type { LogStore } from '../../log/log.ts'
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

const RUNNING_CLUSTER_ID = 'abcd'.repeat(8)

class UnreachableError extends Error {
  readonly wrongKey: boolean
  constructor(wrongKey = false) {
    super('connection refused')
    this.wrongKey = wrongKey
  }
}

type TestReplica = {
  readonly name: string
  disk: MemoryDisk
  log: LogStore | null
  bootstrap: Bootstrap | null
  processGeneration: number
  identity: Identity | null
  startupErrorMessage: string
  statusMessages: string[]
  bootstrapFinished: Promise<void>
  /** Resolves with null when the replica's current process is killed. */
  killSignal: PromiseWithResolvers<null>
}

/**
 * A set of replicas whose requests and disk writes are counted as steps, so that a crash can be injected
 * before step n.
 */
class TestCluster {
  readonly replicasByName = new Map<string, TestReplica>()
  readonly random: Random
  executedStepCount = 0
  plannedCrash: {
    readonly beforeStep: number
    readonly replicaName: string
    readonly losesDisk: boolean
  } | null = null
  injectedCrashDone: Promise<void> | null = null
  /** Request handlers of an already running cluster, by address. */
  readonly runningClusterHandlers = new Map<string, (query: Uint8Array) => Promise<Uint8Array>>()
  namesWithWrongNetworkKey = new Set<string>()
  findIncompatibility: (name: string) => string | null = () => null
  maxClusterVersionOf: (name: string) => number = () => 2
  initialMembersOverrides = new Map<string, string[]>()
  joinAddresses: readonly string[] | null = null
  initialMemberNames: readonly string[]

  constructor(names: readonly string[], seed = 1) {
    this.initialMemberNames = names
    this.random = new Random(seed)
    for (const name of names) this.add(name)
  }

  add(name: string): TestReplica {
    const r: TestReplica = {
      name,
      disk: memoryDisk(name),
      log: null,
      bootstrap: null,
      processGeneration: 0,
      identity: null,
      startupErrorMessage: '',
      statusMessages: [],
      bootstrapFinished: Promise.resolve(),
      killSignal: Promise.withResolvers(),
    }
    this.replicasByName.set(name, r)
    return r
  }

  async start(name: string): Promise<void> {
    const r = this.replicasByName.get(name)!
    const life = ++r.processGeneration
    r.identity = null
    r.startupErrorMessage = ''
    const log = await Promise.race([openLog(r.disk), r.killSignal.promise])
    if (log === null) return
    r.log = log
    const isAlive = (): boolean => r.processGeneration === life
    // Calls made by a killed process never return.
    const step = async (): Promise<void> => {
      if (!isAlive()) return new Promise(() => {})
      this.executedStepCount++
      if (
        this.plannedCrash !== null &&
        this.executedStepCount === this.plannedCrash.beforeStep &&
        this.injectedCrashDone === null
      ) {
        this.injectedCrashDone = this.kill(this.plannedCrash.replicaName, this.plannedCrash.losesDisk)
        await this.injectedCrashDone
      }
      if (!isAlive()) return new Promise(() => {})
    }
    const list = this.initialMembersOverrides.get(name) ?? this.initialMemberNames
    r.bootstrap = new Bootstrap({
      log: {
        get encodedIdentity() {
          return log.encodedIdentity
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
      initialMembers: this.joinAddresses === null ? list.map((n) => ({ name: n, address: `${n}:1` })) : [],
      joinAddresses: this.joinAddresses,
      joinsAsPermanentLearner: false,
      sendQuery: async (address, query) => {
        await step()
        const response = await this.deliverQuery(address, query)
        await step()
        return response
      },
      randomUint32: () => this.random.nextUint32(),
      maxClusterVersion: this.maxClusterVersionOf(name),
      createBootstrapRecord: (clusterId, clusterVersion) => ({
        maxClusterVersion: clusterVersion,
        clusterId,
        room: 1,
      }),
      findIncompatibility: () => this.findIncompatibility(name),
      pause: () => new Promise((resolve) => setImmediate(resolve)),
      onStatusMessage: (message) => void r.statusMessages.push(message),
    })
    r.bootstrapFinished = r.bootstrap.run().then(
      (identity) => {
        if (isAlive()) r.identity = identity
      },
      (error: Error) => {
        if (!isAlive()) return
        if (!(error instanceof BootstrapError)) throw error
        r.startupErrorMessage = error.message
      },
    )
  }

  private async deliverQuery(address: string, query: Uint8Array): Promise<Uint8Array> {
    const other = this.runningClusterHandlers.get(address)
    if (other !== undefined) return other(query)
    const name = address.split(':')[0]!
    if (this.namesWithWrongNetworkKey.has(name)) throw new UnreachableError(true)
    const r = this.replicasByName.get(name)
    const life = r?.processGeneration
    if (r === undefined || r.bootstrap === null) throw new UnreachableError()
    const response = await Promise.race([r.bootstrap.handleQuery(query), r.killSignal.promise])
    if (response === null || r.processGeneration !== life) throw new UnreachableError()
    return response
  }

  async kill(name: string, lost = false): Promise<void> {
    const r = this.replicasByName.get(name)!
    r.processGeneration++
    r.killSignal.resolve(null)
    r.killSignal = Promise.withResolvers()
    r.bootstrap = null
    r.disk = lost ? memoryDisk(name) : r.disk.crashAndReboot()
    await new Promise((resolve) => setImmediate(resolve))
  }

  /** Runs until every replica is a member or was rejected. Returns false if some are still waiting. */
  async runUntilAllFinished(turns = 400): Promise<boolean> {
    for (let i = 0; i < turns; i++) {
      await new Promise((resolve) => setImmediate(resolve))
      if (this.plannedCrash !== null && this.injectedCrashDone !== null) {
        await this.injectedCrashDone
        const { replicaName } = this.plannedCrash
        if (this.replicasByName.get(replicaName)!.bootstrap === null) await this.start(replicaName)
      }
      if ([...this.replicasByName.values()].every((r) => r.identity !== null || r.startupErrorMessage !== ''))
        return true
    }
    return false
  }

  stop(): void {
    for (const r of this.replicasByName.values()) {
      r.processGeneration++
      r.bootstrap?.stop()
    }
  }
}

const THREE_NAMES = ['r0', 'r1', 'r2']

function assertOneCluster(cluster: TestCluster): void {
  const identity = [...cluster.replicasByName.values()].map((r) => r.identity!)
  assert.equal(new Set(identity.map((i) => i.clusterId)).size, 1)
  assert.equal(new Set(identity.map((i) => i.memberId)).size, identity.length)
  for (const i of identity) {
    assert.equal(i.phase, undefined)
    assert.deepEqual(i.initialMembers, identity[0]!.initialMembers)
    assert.equal(i.initialMembers.find((m) => m.name === i.name)!.id, i.memberId)
    assert.deepEqual(i.bootstrapRecord, identity[0]!.bootstrapRecord)
  }
}

test('three empty replicas bootstrap one cluster with identical initial logs', async () => {
  const cluster = new TestCluster(THREE_NAMES)
  for (const name of THREE_NAMES) await cluster.start(name)
  assert.ok(await cluster.runUntilAllFinished())
  assertOneCluster(cluster)
  const ids = cluster.replicasByName.get('r0')!.identity!.initialMembers.map((m) => m.id)
  for (const r of cluster.replicasByName.values()) {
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
  assert.ok(await cluster.runUntilAllFinished())
  const { confState } = cluster.replicasByName.get('r3')!.log!.snapshot!
  const id = (name: string): number => cluster.replicasByName.get(name)!.identity!.memberId
  assert.deepEqual(confState.voters, ['r0', 'r1', 'r2'].map(id))
  assert.deepEqual(confState.learners, [id('r3')])
  const alone = new TestCluster([])
  alone.add('r9')
  await alone.start('r9')
  assert.ok(await alone.runUntilAllFinished())
  assert.deepEqual(alone.replicasByName.get('r9')!.log!.snapshot?.confState.voters, [
    alone.replicasByName.get('r9')!.identity!.memberId,
  ])
})

test('bootstrap waits for a missing initial member and names it', async () => {
  const cluster = new TestCluster(THREE_NAMES)
  await cluster.start('r0')
  await cluster.start('r2')
  assert.equal(await cluster.runUntilAllFinished(30), false)
  for (const name of ['r0', 'r2']) {
    assert.equal(cluster.replicasByName.get(name)!.log!.encodedIdentity, null)
    assert.match(
      cluster.replicasByName.get(name)!.statusMessages.join('\n'),
      /needs every initial member; no response from .*r1/,
    )
  }
  await cluster.start('r1')
  assert.ok(await cluster.runUntilAllFinished())
  assertOneCluster(cluster)
})

test('a crash of any replica before any step still results in one cluster', async () => {
  let maxSteps = 0
  for (const replicaName of THREE_NAMES)
    for (let beforeStep = 1; ; beforeStep++) {
      const cluster = new TestCluster(THREE_NAMES, beforeStep)
      cluster.plannedCrash = { beforeStep, replicaName, losesDisk: false }
      for (const name of THREE_NAMES) await cluster.start(name)
      assert.ok(
        await cluster.runUntilAllFinished(),
        `the bootstrap never finishes after ${replicaName} crashes before step ${beforeStep}`,
      )
      assertOneCluster(cluster)
      cluster.stop()
      maxSteps = Math.max(maxSteps, beforeStep)
      if (cluster.injectedCrashDone === null) break
    }
  assert.ok(maxSteps > 15, `only ${maxSteps} steps`)
})

test('losing a disk before any step never creates two viable clusters', async () => {
  for (const replicaName of THREE_NAMES)
    for (let beforeStep = 1; ; beforeStep++) {
      const cluster = new TestCluster(THREE_NAMES, beforeStep)
      cluster.plannedCrash = { beforeStep, replicaName, losesDisk: true }
      for (const name of THREE_NAMES) await cluster.start(name)
      await cluster.runUntilAllFinished(30)
      // At most one cluster ID may have enough started members to form a majority.
      const started = new Map<string, Set<string>>()
      for (const r of cluster.replicasByName.values()) {
        const identity = r.log!.encodedIdentity === null ? null : decodeIdentity(r.log!.encodedIdentity, 2)
        if (identity === null || identity.phase !== undefined) continue
        started.set(identity.clusterId, (started.get(identity.clusterId) ?? new Set()).add(r.name))
      }
      assert.ok(
        [...started.values()].filter((s) => s.size > 1).length <= 1,
        `${replicaName} at ${beforeStep}`,
      )
      // An ID that may have voted is not reused for an empty disk.
      const lost = cluster.replicasByName.get(replicaName)!
      const others = [...cluster.replicasByName.values()].filter((r) => r !== lost && r.identity !== null)
      if (lost.identity !== null && others.length === 2 && lost.identity.initialMembers.length > 0)
        assert.equal(lost.identity.clusterId, others[0]!.identity!.clusterId)
      const crashed = cluster.injectedCrashDone
      cluster.stop()
      if (crashed === null) break
    }
})

test('a different member list, a wrong key or too little memory blocks bootstrap with an explanation', async () => {
  const cluster = new TestCluster(THREE_NAMES)
  cluster.initialMembersOverrides.set('r1', ['r1', 'r2'])
  for (const name of THREE_NAMES) await cluster.start(name)
  assert.equal(await cluster.runUntilAllFinished(30), false)
  assert.match(
    cluster.replicasByName.get('r0')!.statusMessages.join('\n'),
    /"r1" was started with different --initial-members \(r1, r2\)/,
  )
  cluster.stop()
  const keys = new TestCluster(['r0', 'r1'])
  keys.namesWithWrongNetworkKey.add('r1')
  await keys.start('r0')
  await keys.runUntilAllFinished(10)
  assert.match(keys.replicasByName.get('r0')!.statusMessages.join('\n'), /"r1": different network key/)
  keys.stop()
  const small = new TestCluster(THREE_NAMES)
  small.findIncompatibility = (name) =>
    name === 'r2' ? 'too little memory: start it with --memory 2GiB' : null
  for (const name of THREE_NAMES) await small.start(name)
  assert.equal(await small.runUntilAllFinished(30), false)
  assert.match(small.replicasByName.get('r0')!.statusMessages.join('\n'), /"r2": too little memory/)
  assert.equal(small.replicasByName.get('r0')!.identity, null)
  small.stop()
})

test('a cluster bootstraps at the highest version that all initial members support', async () => {
  for (const oldest of [1, 2]) {
    const cluster = new TestCluster(THREE_NAMES)
    cluster.maxClusterVersionOf = (name) => (name === 'r1' ? oldest : 2)
    for (const name of THREE_NAMES) await cluster.start(name)
    assert.equal(await cluster.runUntilAllFinished(30), true)
    for (const { identity } of cluster.replicasByName.values()) {
      assert.equal((identity!.bootstrapRecord as { maxClusterVersion: number }).maxClusterVersion, oldest)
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
function fakeRunningCluster(
  cluster: TestCluster,
  leader = 'c0:1',
): { joinedMemberIds: number[]; joinRejection: MembershipResponse | null } {
  const state: { joinedMemberIds: number[]; joinRejection: MembershipResponse | null } = {
    joinedMemberIds: [],
    joinRejection: null,
  }
  const members = [{ id: 7, name: 'c0', address: leader }]
  const reply = (at: string, bytes: Uint8Array): MembershipResponse => {
    const q = decodeMembershipQuery(bytes)
    if (q.kind === 'get record')
      return { kind: 'record', clusterId: RUNNING_CLUSTER_ID, bootstrapRecord: { room: 3 }, members }
    if (q.kind !== 'join') return { kind: 'member', name: 'c0', clusterId: RUNNING_CLUSTER_ID, id: 7 }
    if (at !== leader) return { kind: 'redirect', name: 'c0', address: leader, message: 'ask c0' }
    if (state.joinRejection !== null) return state.joinRejection
    state.joinedMemberIds.push(q.id)
    return {
      kind: 'done',
      message: 'joined',
      members: [...members, { id: q.id, name: q.name, address: q.address }],
    }
  }
  for (const at of ['c0:1', 'c1:1'])
    cluster.runningClusterHandlers.set(at, async (bytes) => encodeMembershipResponse(reply(at, bytes)))
  return state
}

test('a joining replica persists its identity first and is redirected to the leader', async () => {
  const cluster = new TestCluster([])
  cluster.joinAddresses = ['c1:1']
  const state = fakeRunningCluster(cluster)
  cluster.add('r5')
  await cluster.start('r5')
  assert.ok(await cluster.runUntilAllFinished())
  const identity = cluster.replicasByName.get('r5')!.identity!
  assert.deepEqual(state.joinedMemberIds, [identity.memberId])
  assert.deepEqual(
    [identity.clusterId, identity.bootstrapRecord, identity.initialMembers],
    [RUNNING_CLUSTER_ID, { room: 3 }, []],
  )
  assert.deepEqual(
    initialDirectory(identity)
      .members.map((m) => m.name)
      .sort(),
    ['c0', 'r5'],
  )
  // The joining replica starts with an empty log and gets the state from the leader.
  assert.equal(cluster.replicasByName.get('r5')!.log!.snapshot, null)
})

test('a joining replica that crashes before any step retries with the same ID', async () => {
  for (let beforeStep = 1; ; beforeStep++) {
    const cluster = new TestCluster([])
    cluster.joinAddresses = ['c1:1']
    const state = fakeRunningCluster(cluster)
    cluster.add('r5')
    cluster.plannedCrash = { beforeStep, replicaName: 'r5', losesDisk: false }
    await cluster.start('r5')
    assert.ok(await cluster.runUntilAllFinished(), `step ${beforeStep}`)
    assert.equal(new Set(state.joinedMemberIds).size, 1)
    assert.equal(state.joinedMemberIds[0], cluster.replicasByName.get('r5')!.identity!.memberId)
    if (cluster.injectedCrashDone === null) break
  }
})

test('an initial member with an empty disk joins the existing cluster as a new member', async () => {
  const cluster = new TestCluster(['c0', 'c1', 'r5'])
  fakeRunningCluster(cluster)
  await cluster.start('r5')
  for (let i = 0; i < 40; i++) await new Promise((resolve) => setImmediate(resolve))
  assert.equal(cluster.replicasByName.get('r5')!.identity?.clusterId, RUNNING_CLUSTER_ID)
  cluster.stop()
})

test('a temporary rejection of a join is logged once and retried; a permanent one fails startup', async () => {
  const cluster = new TestCluster([])
  cluster.joinAddresses = ['c0:1']
  const state = fakeRunningCluster(cluster)
  state.joinRejection = { kind: 'rejected', message: 'a member named r5 is already running', final: false }
  const r = cluster.add('r5')
  await cluster.start('r5')
  await cluster.runUntilAllFinished(20)
  assert.match(r.statusMessages.join(), /r5 is waiting to join: a member named r5 is already running/)
  assert.equal(r.statusMessages.length, 1)
  state.joinRejection = { kind: 'rejected', message: 'member 3 was removed', final: true }
  assert.ok(await cluster.runUntilAllFinished())
  assert.equal(r.startupErrorMessage, 'member 3 was removed')
  const narrow = new TestCluster([])
  narrow.joinAddresses = ['c0:1']
  fakeRunningCluster(narrow)
  narrow.findIncompatibility = () => 'too little memory'
  const n = narrow.add('r6')
  await narrow.start('r6')
  assert.ok(await narrow.runUntilAllFinished())
  assert.equal(n.startupErrorMessage, 'too little memory')
  assert.equal(n.log!.encodedIdentity, null)
})

test('malformed requests and responses decode to null', () => {
  for (const text of [
    '',
    '{',
    '[]',
    'null',
    '{"v":2,"kind":"state"}',
    '{"v":1,"kind":"toString"}',
    '{"v":1,"kind":"propose"}',
  ])
    assert.throws(() => decodeMembershipQuery(Buffer.from(text)), /malformed message/)
  const bad = {
    v: 1,
    kind: 'propose',
    proposal: { clusterId: 'a', bootstrapRecord: 1, initialMembers: [{ name: 3 }] },
  }
  assert.throws(() => decodeMembershipQuery(Buffer.from(JSON.stringify(bad))), /malformed message/)
  assert.equal(
    decodeMembershipResponse(Buffer.from('{"v":1,"kind":"done","message":"x","members":{}}')),
    null,
  )
  assert.deepEqual(decodeMembershipQuery(encodeMembershipQuery({ kind: 'state' })), { v: 1, kind: 'state' })
})

// Tests authentication and the calls of the control API, over real sockets and with a real swarm table.

import assert from 'node:assert/strict'
import { request as http1Request } from 'node:http'
import { connect } from 'node:net'
import { type TestContext, test } from 'node:test'
import { Code, ConnectError, createClient, type Interceptor } from '@connectrpc/connect'
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from '@connectrpc/connect-node'
import {
  AccessList,
  AccessOperation,
  AllowPrivateIps,
  Cluster,
  Cut,
  type Publishers,
  State,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { ShardChannels } from '../../shard/transport/channels.ts'
import { bootstrapEntry } from '../../swarm/entries/entry.ts'
import { bootstrappedTable } from '../../swarm/fixtures/bootstrap.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import { ALLOW_LIST } from '../../swarm/table/access.ts'
import { MAX_CLUSTER_VERSION } from '../../swarm/table/cluster-version.ts'
import { tableLimitsForMemory } from '../../swarm/table/layout.ts'
import { DEFAULT_SETTINGS } from '../../swarm/table/settings.ts'
import { allocateTableBuffers, Store } from '../../swarm/table/store.ts'
import { isHostAllowed } from '../auth/guard.ts'
import { TokenAuthenticator } from '../auth/tokens.ts'
import { clusterClient } from '../client/client.ts'
import { deriveControlApiToken } from '../keys/network-key.ts'
import { createClusterStateEditor } from './changes.ts'
import { clusterServiceRoutes } from './cluster.ts'
import { ALWAYS_RUNNING_REPLICA_STUBS } from './fixtures/fixture.ts'
import { startControlServer } from './server.ts'
import { createShardOperations } from './shards.ts'
import type { ProposeEntry } from './table-editor.ts'

const ROOT_TOKEN = deriveControlApiToken('0123456789abcdef0123456789abcdef')
const INFO_HASH = Buffer.alloc(20, 7)

/**
 * Starts a control API whose proposals are applied directly to a table. Set `outcome` to simulate a failed
 * proposal.
 */
async function startControlApi(t: TestContext) {
  const limits = { ...tableLimitsForMemory(16 * 1024 * 1024, false), access: 10 }
  const store = new Store(allocateTableBuffers(limits, true))
  const log = new EntryApplier(store, { onChangesApplied() {}, onBatch() {} })
  log.apply(
    bootstrapEntry({
      clusterId: 'c'.repeat(32),
      hashKey: [1, 2, 3, 4],
      idKey: [1, 2],
      limits,
      settings: DEFAULT_SETTINGS,
      clusterVersion: MAX_CLUSTER_VERSION,
    }),
  )
  const seen = { stops: [] as boolean[], outcome: 'committed' as Awaited<ReturnType<ProposeEntry>> }
  const stateEditor = createClusterStateEditor(store, async (entry) => {
    if (seen.outcome === 'committed') log.apply(entry)
    return seen.outcome
  })
  const recorded = {
    isMember: true,
    requests: [] as unknown[],
    injectedFaults: [] as unknown[],
    reply: { ok: true, message: 'r1 is now a voter' },
  }
  const event = {
    at: '2026-01-31T12:00:00.000Z',
    term: 3,
    member: 7,
    name: 'r1',
    memberNumber: 2,
    detail: '',
  }
  const members = {
    async changeMembership(request: unknown) {
      recorded.requests.push(request)
      return { retryable: false, final: false, ...recorded.reply }
    },
    clusterEventsAfter: async (since: number) =>
      [1, 2]
        .filter((number) => number > since)
        .map((number) => ({ ...event, number, kind: 'leader' as const })),
    async injectNetworkFault(...injected: unknown[]) {
      recorded.injectedFaults.push(injected)
      return true
    },
    async injectLocalFault(injected: unknown) {
      recorded.injectedFaults.push(injected)
      return true
    },
    status: async () => ({ members: [{ id: 7, name: 'r1', isLocalReplica: false }] }) as never,
  }
  const startBackup = async () => ({ totalBytes: 6, chunks: chunksOf('abc', 'def') })
  const topTalkers = () => ({ networks: [], torrents: [], named: [] })
  const shards = createShardOperations(stateEditor.store, new ShardChannels(() => {}), async () => ({}))
  const member = {
    ...shards,
    topTalkers,
    reportBackup() {},
    history: () => ({}),
    stateEditor,
    replica: { ...members, takeSnapshot: async () => 42, startBackup },
  }
  const registerRoutes = clusterServiceRoutes({
    status: async () => ({ name: 'r0', state: State.SERVING, raft: { term: 3n } }),
    memberOperations: () => (recorded.isMember ? member : null),
    membershipPendingReason: () => (recorded.isMember ? '' : 'no response from r1'),
    drain: async (forMs, undo) => `${forMs} ${undo}`,
    stop: (purge) => seen.stops.push(purge),
    ...ALWAYS_RUNNING_REPLICA_STUBS,
  })
  const checkLiveness = () => ({ ok: true, reason: '' })
  const tokens = new TokenAuthenticator()
  tokens.setRootTokens([ROOT_TOKEN])
  const server = await startControlServer({
    controlHost: '127.0.0.1',
    controlPort: 0,
    tokens,
    onAuditRecord: () => {},
    registerRoutes,
    checkLiveness,
  })
  t.after(() => server.stop())
  return {
    ...seen,
    seen,
    recorded,
    tokens,
    stateEditor,
    port: server.port,
    url: `http://127.0.0.1:${server.port}`,
  }
}

async function* chunksOf(...texts: string[]) {
  for (const text of texts) yield Buffer.from(text)
}

function bearerInterceptor(token: string): Interceptor {
  return (next) => (request) => {
    request.header.set('authorization', `Bearer ${token}`)
    return next(request)
  }
}

function clientWithToken(url: string, token = ROOT_TOKEN) {
  return createClient(
    Cluster,
    createConnectTransport({ baseUrl: url, httpVersion: '1.1', interceptors: [bearerInterceptor(token)] }),
  )
}

function failsWith(code: Code, message: RegExp) {
  return (error: unknown): boolean => {
    assert.ok(error instanceof ConnectError)
    assert.equal(error.code, code, error.message)
    assert.match(error.message, message)
    return true
  }
}

/**
 * Sends a raw HTTP request (by default a Status call) with the given headers. Resolves with the status code
 * and body.
 */
function sendRawRequest(
  port: number,
  headers: Record<string, string>,
  path = '/skep.cluster.v1.Cluster/Status',
) {
  return new Promise<{ status: number; body: string }>((resolve, reject) => {
    const method = path === '/health' ? 'GET' : 'POST'
    const request = http1Request(
      { port, path, method, headers: { 'content-type': 'application/json', ...headers } },
      (response) => {
        let body = ''
        response.on('data', (part) => {
          body += part
        })
        response.on('end', () => resolve({ status: response.statusCode!, body }))
      },
    )
    request.on('error', reject)
    request.end(method === 'POST' ? '{}' : undefined)
  })
}

test('every path except /health requires a valid token', async (t) => {
  const { port, url } = await startControlApi(t)
  assert.equal((await sendRawRequest(port, {})).status, 401)
  assert.equal((await sendRawRequest(port, { authorization: `Basic ${ROOT_TOKEN}` })).status, 401)
  assert.equal((await sendRawRequest(port, { authorization: `Bearer ${ROOT_TOKEN}x` })).status, 401)
  assert.equal((await sendRawRequest(port, { authorization: `Bearer ${ROOT_TOKEN.slice(1)}` })).status, 401)
  assert.equal((await sendRawRequest(port, {}, '/nothing/here')).status, 401)
  assert.equal((await sendRawRequest(port, { authorization: `Bearer ${ROOT_TOKEN}` })).status, 200)
  assert.deepEqual(JSON.parse((await sendRawRequest(port, {}, '/health')).body), { status: 'ok' })
  await assert.rejects(
    clientWithToken(url, 'wrong').status({}),
    failsWith(Code.Unauthenticated, /invalid token/),
  )
})

test('a Host or Origin header that names another site is rejected even with a valid token', async (t) => {
  const { port } = await startControlApi(t)
  const authorization = `Bearer ${ROOT_TOKEN}`
  assert.equal((await sendRawRequest(port, { authorization, host: `evil.example:${port}` })).status, 403)
  assert.equal((await sendRawRequest(port, { host: 'evil.example' }, '/health')).status, 403)
  assert.equal((await sendRawRequest(port, { authorization, origin: 'http://evil.example' })).status, 403)
  assert.equal((await sendRawRequest(port, { authorization, origin: 'null' })).status, 403)
  assert.equal(
    (await sendRawRequest(port, { authorization, origin: `http://localhost:${port}` })).status,
    200,
  )
})

test('only IP addresses, localhost and configured names are allowed as Host', () => {
  const names = ['r0', 'r0.skep.default.svc', '*.tracker.example']
  for (const host of [
    '127.0.0.1',
    '10.1.2.3:8169',
    '[::1]:8169',
    'localhost:1',
    'r0',
    'r0.local',
    'R0.skep.default.svc:8169',
    'r0.skep.default.svc.cluster.local.',
    'r1.tracker.example',
  ])
    assert.ok(isHostAllowed(host, names), host)
  for (const host of [
    undefined,
    '',
    'evil.example',
    'r00',
    'r0.evil.example',
    'r0.skep.default.svc.evil.example',
    'r0.local.evil.example',
    'xr0.example',
    'localhost.evil.example',
    '127.0.0.1.evil.example',
    'localhost:65536',
    'a b',
    'r0:x',
  ])
    assert.ok(!isHostAllowed(host, names), String(host))
})

test('the single control API port serves Connect, gRPC-Web and gRPC', async (t) => {
  const { url } = await startControlApi(t)
  const interceptors = [bearerInterceptor(ROOT_TOKEN)]
  for (const transport of [
    createConnectTransport({ baseUrl: url, httpVersion: '1.1', interceptors }),
    createConnectTransport({ baseUrl: url, httpVersion: '2', interceptors }),
    createGrpcWebTransport({ baseUrl: url, httpVersion: '1.1', interceptors }),
    createGrpcTransport({ baseUrl: url, interceptors }),
  ]) {
    const status = await createClient(Cluster, transport).status({})
    assert.deepEqual([status.name, status.state, status.raft?.term], ['r0', State.SERVING, 3n])
  }
})

test('a gRPC client gets the code and the message of a rejection', async (t) => {
  const { url } = await startControlApi(t)
  const interceptors = [bearerInterceptor('wrong')]
  for (const transport of [
    createGrpcWebTransport({ baseUrl: url, httpVersion: '1.1', interceptors }),
    createGrpcTransport({ baseUrl: url, interceptors }),
  ])
    await assert.rejects(
      createClient(Cluster, transport).status({}),
      failsWith(Code.Unauthenticated, /invalid token/),
    )
})

test('a streaming call that is rejected before its handler gets the reason', async (t) => {
  const client = clusterClient((await startControlApi(t)).url, ['wrong'])
  const isInvalidToken = failsWith(Code.Unauthenticated, /invalid token/)
  await assert.rejects(Array.fromAsync(client.saveSnapshot({})), isInvalidToken)
  await assert.rejects(client.restoreSwarms((async function* () {})()), isInvalidToken)
})

test('ChangeSettings changes only the given fields and enforces their limits', async (t) => {
  const { url } = await startControlApi(t)
  const ctl = clientWithToken(url)
  await ctl.changeSettings({ intervalSeconds: 900, allowPrivateIps: AllowPrivateIps.OFF })
  const { settings } = await ctl.getSettings({})
  assert.deepEqual(
    [
      settings?.intervalSeconds,
      settings?.intervalMaxSeconds,
      settings?.numwantMax,
      settings?.allowPrivateIps,
    ],
    [900, 3600, 200, AllowPrivateIps.OFF],
  )
  await assert.rejects(
    ctl.changeSettings({ intervalSeconds: 7200 }),
    failsWith(Code.InvalidArgument, /intervalMaxSeconds/),
  )
  await assert.rejects(
    ctl.changeSettings({ numwantMax: 0 }),
    failsWith(Code.InvalidArgument, /from 1 to 1000/),
  )
  await assert.rejects(
    ctl.changeSettings({ publish: 9 as Publishers }),
    failsWith(Code.InvalidArgument, /anyone, token/),
  )
  assert.equal((await ctl.getSettings({})).settings?.intervalSeconds, 900)
})

test('access lists support replace, add, remove, off, on and clear, with revision and capacity checks', async (t) => {
  const { url } = await startControlApi(t)
  const ctl = clientWithToken(url)
  const list = AccessList.DENY
  const other = Buffer.alloc(20, 1)
  const replaced = await ctl.changeAccess({ list, operation: AccessOperation.REPLACE, entries: [INFO_HASH] })
  assert.deepEqual([replaced.active, replaced.entries, replaced.revision], [true, 1, 1])
  await ctl.changeAccess({
    list,
    operation: AccessOperation.ADD,
    entries: [other, INFO_HASH],
    expectedRevision: 1,
  })
  const both = await ctl.getAccess({ list })
  assert.deepEqual(
    both.entries.map((hash) => hash[0]),
    [1, 7],
  )
  const stale = ctl.changeAccess({
    list,
    operation: AccessOperation.REMOVE,
    entries: [other],
    expectedRevision: 1,
  })
  await assert.rejects(stale, failsWith(Code.Aborted, /revision 2/))
  await ctl.changeAccess({ list, operation: AccessOperation.REMOVE, entries: [other] })
  const many = Array.from({ length: 10 }, (_, i) => Buffer.alloc(20, 100 + i))
  const full = ctl.changeAccess({
    list: AccessList.ALLOW,
    operation: AccessOperation.REPLACE,
    entries: many,
  })
  await assert.rejects(full, failsWith(Code.ResourceExhausted, /can hold 10 /))
  const short = ctl.changeAccess({ list, operation: AccessOperation.ADD, entries: [Buffer.alloc(19)] })
  await assert.rejects(short, failsWith(Code.InvalidArgument, /20 bytes/))
  await assert.rejects(ctl.getAccess({}), failsWith(Code.InvalidArgument, /allow, deny or networks/))
  const off = await ctl.changeAccess({ list, operation: AccessOperation.OFF })
  assert.deepEqual([off.active, off.entries], [false, 1])
  const added = await ctl.changeAccess({ list, operation: AccessOperation.ADD, entries: [other] })
  assert.deepEqual([added.active, added.entries], [false, 2])
  assert.equal((await ctl.changeAccess({ list, operation: AccessOperation.ON })).active, true)
  const cleared = await ctl.changeAccess({ list, operation: AccessOperation.CLEAR })
  assert.deepEqual([cleared.active, cleared.entries], [false, 0])
  const removed = await ctl.changeAccess({
    list: AccessList.ALLOW,
    operation: AccessOperation.REMOVE,
    entries: [other],
  })
  assert.equal(removed.active, false, 'a removal never turns a list on')
})

test('administrative changes are refused before bootstrap', async () => {
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(16 << 20, false), true))
  const { credentials, restoreBackup } = createClusterStateEditor(store, () => assert.fail('proposed'))
  assert.equal((await credentials.rotatePasskeyKey()).kind, 'refused')
  const upload = ReadableStream.from([{ replaceClusterId: '', chunk: new Uint8Array(), chunkCount: 0 }])
  assert.equal((await restoreBackup(upload)).kind, 'refused')
})

test('concurrent administrative changes are applied one at a time', async () => {
  const limits = tableLimitsForMemory(16 * 1024 * 1024, false)
  const { store, apply: log } = bootstrappedTable(limits)
  let inFlight = 0
  const changes = createClusterStateEditor(store, async (entry) => {
    assert.equal(++inFlight, 1, 'changes must not overlap')
    await new Promise(setImmediate)
    log.apply(entry)
    inFlight--
    return 'committed'
  })
  const adds = [1, 2, 3, 4, 5].map((i) =>
    changes.changeAccessList(ALLOW_LIST, 'add', null, Buffer.alloc(20, i)),
  )
  assert.deepEqual(new Set((await Promise.all(adds)).map(({ kind }) => kind)), new Set(['done']))
  assert.deepEqual(changes.accessListSummary(ALLOW_LIST), { active: true, entries: 5, revision: 5 })
})

test('a settings change fails with Unavailable if Raft rejects it, and with DeadlineExceeded if its outcome is unknown', async (t) => {
  const { seen, url } = await startControlApi(t)
  const ctl = clientWithToken(url)
  seen.outcome = 'refused'
  await assert.rejects(ctl.changeSettings({ numwantMax: 100 }), failsWith(Code.Unavailable, /try again/))
  seen.outcome = 'unknown'
  await assert.rejects(
    ctl.changeSettings({ numwantMax: 100 }),
    failsWith(Code.DeadlineExceeded, /check its result/),
  )
})

test('Watch streams until the client disconnects, and Snapshot and Stop reach the replica', async (t) => {
  const { seen, url } = await startControlApi(t)
  const ctl = clientWithToken(url)
  let messages = 0
  for await (const { status } of ctl.watch({ periodMs: 100 })) {
    assert.equal(status?.name, 'r0')
    if (++messages === 3) break
  }
  await assert.rejects(
    async () => {
      for await (const _ of ctl.watch({ periodMs: 1 })) break
    },
    failsWith(Code.InvalidArgument, /period_ms/),
  )
  assert.equal((await ctl.snapshot({})).snapshotIndex, 42n)
  await ctl.stop({ purge: true })
  assert.deepEqual(seen.stops, [true])
})

test('malformed HTTP closes the connection without affecting the server', async (t) => {
  const { port, url } = await startControlApi(t)
  for (const bytes of [
    '\0\0\0',
    'PRI nonsense\r\n\r\n',
    'x'.repeat(100_000),
    `POST / HTTP/1.1\r\nx: ${'y'.repeat(100_000)}\r\n\r\n`,
  ]) {
    await new Promise<void>((resolve) => {
      const socket = connect(port, '127.0.0.1', () => socket.write(bytes))
      socket.on('error', () => {})
      socket.on('close', () => resolve())
      socket.resume()
    })
  }
  assert.equal((await clientWithToken(url).status({})).name, 'r0')
})

test('the control API rejects a request body above its size limit', async (t) => {
  const { url } = await startControlApi(t)
  const entries = [Buffer.alloc(9 * 1024 * 1024)]
  const large = clientWithToken(url).changeAccess({
    list: AccessList.DENY,
    operation: AccessOperation.ADD,
    entries,
  })
  await assert.rejects(large, failsWith(Code.ResourceExhausted, /larger/))
})

test('membership calls reach the replica, and its error messages reach the client unchanged', async (t) => {
  const { url, recorded } = await startControlApi(t)
  const cluster = clientWithToken(url)
  assert.equal((await cluster.promoteMembers({ members: ['r1', 'r2'] })).message, 'r1 is now a voter')
  await cluster.demoteMembers({ members: ['r1'], successors: ['r2'] })
  await cluster.removeMember({ member: 'r1' })
  await cluster.transferLeadership({})
  assert.deepEqual(recorded.requests, [
    { kind: 'promote', target: ['r1', 'r2'] },
    { kind: 'demote', target: ['r1'], successors: ['r2'] },
    { kind: 'remove', target: 'r1' },
    { kind: 'transfer', to: '' },
  ])
  recorded.reply = { ok: false, message: 'the leader is r1', retryable: true } as never
  await assert.rejects(
    cluster.transferLeadership({ member: 'r0' }),
    failsWith(Code.Unavailable, /the leader is r1/),
  )
  recorded.reply = { ok: false, message: 'two voters' }
  await assert.rejects(cluster.removeMember({ member: 'r1' }), failsWith(Code.FailedPrecondition, /two/))
  await assert.rejects(cluster.removeMember({}), failsWith(Code.InvalidArgument, /name or ID is required/))
  const numbers: bigint[] = []
  for await (const { number, memberName } of cluster.events({ since: 1n })) {
    numbers.push(number)
    assert.equal(memberName, 'r1')
  }
  assert.deepEqual(numbers, [2n])
})

test('InjectFault validates the member and the parameters, and a zero duration clears the fault', async (t) => {
  const { url, recorded } = await startControlApi(t)
  const cluster = clientWithToken(url)
  await cluster.injectFault({ member: 'r1', cut: Cut.BOTH, durationMs: 1000 })
  await cluster.injectFault({ member: '7', durationMs: 0 })
  const [[first, cut], second] = recorded.injectedFaults as [[number, { cut: string }], unknown]
  assert.deepEqual([first, cut.cut, second], [7, 'both', [7, null]])
  for (const [request, expected] of [
    [{ member: 'r9', cut: Cut.BOTH, durationMs: 1000 }, /no other member named r9/],
    [{ member: 'r1', durationMs: 1000 }, /needs cut, delay_ms or loss/],
    [{ member: 'r1', loss: 2, durationMs: 1000 }, /loss from 0 to 1/],
  ] as const)
    await assert.rejects(cluster.injectFault(request), failsWith(Code.InvalidArgument, expected))
})

test('before bootstrap a replica serves status, drain and stop, and rejects calls that need a cluster member', async (t) => {
  const { url, recorded, seen } = await startControlApi(t)
  recorded.isMember = false
  const cluster = clientWithToken(url)
  assert.equal((await cluster.status({})).name, 'r0')
  assert.equal((await cluster.drain({ forMs: 5 })).message, '5 false')
  await assert.rejects(cluster.drain({ forMs: 600_001 }), failsWith(Code.InvalidArgument, /600000/))
  for (const call of [
    () => cluster.getSettings({}),
    () => cluster.removeMember({ member: 'r1' }),
    () => cluster.snapshot({}),
    () => Array.fromAsync(cluster.saveSnapshot({})),
    () => Array.fromAsync(cluster.events({})),
  ])
    await assert.rejects(call, failsWith(Code.Unavailable, /not a cluster member yet.*no response from r1/))
  await cluster.stop({})
  assert.deepEqual(seen.stops, [false])
  recorded.isMember = true
  const chunks = await Array.fromAsync(cluster.saveSnapshot({}))
  assert.equal(Buffer.concat(chunks.map(({ chunk }) => chunk)).toString(), 'abcdef')
  assert.ok(chunks.every(({ totalBytes }) => totalBytes === 6n))
})

test('during key rotation the server accepts both tokens and the client tries its tokens until one is accepted', async (t) => {
  const { url, tokens } = await startControlApi(t)
  const fresh = deriveControlApiToken('f'.repeat(32))
  const both = clusterClient(url, [fresh, ROOT_TOKEN])
  assert.equal((await both.status({})).name, 'r0')
  for await (const { status } of both.watch({})) {
    assert.equal(status?.name, 'r0')
    break
  }
  tokens.setRootTokens([fresh, ROOT_TOKEN])
  for (const token of [fresh, ROOT_TOKEN])
    assert.equal((await clientWithToken(url, token).status({})).name, 'r0')
  tokens.setRootTokens([fresh])
  await assert.rejects(clientWithToken(url).status({}), failsWith(Code.Unauthenticated, /invalid token/))
  assert.equal((await both.status({})).name, 'r0')
})

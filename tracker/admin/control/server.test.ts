// Tests that unauthenticated connections cannot lock out a client with a valid token.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request as http1Request } from 'node:http'
import { connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { type TestContext, test } from 'node:test'
import { State } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { monotonicMs } from '../../threads/state.ts'
import { INVALID_TOKEN_BURST } from '../auth/invalid-tokens.ts'
import { type StoredToken, TokenAuthenticator } from '../auth/tokens.ts'
import { clusterClient } from '../client/client.ts'
import { clusterServiceRoutes } from './cluster.ts'
import { ALWAYS_RUNNING_REPLICA_STUBS } from './fixtures/fixture.ts'
import { startControlServer } from './server.ts'

const ROOT_TOKEN = 'a-token-of-the-owner'

async function startControlApi(t: TestContext) {
  const tokens = new TokenAuthenticator()
  tokens.setRootTokens([ROOT_TOKEN])
  const server = await startControlServer({
    controlHost: '127.0.0.1',
    controlPort: 0,
    tokens,
    onAuditRecord: () => {},
    registerRoutes: clusterServiceRoutes({
      status: async () => ({ name: 'r0', state: State.SERVING }),
      memberOperations: () => null,
      membershipPendingReason: () => '',
      drain: async () => '',
      stop: () => {},
      ...ALWAYS_RUNNING_REPLICA_STUBS,
    }),
    checkLiveness: () => ({ ok: true, reason: '' }),
  })
  t.after(() => server.stop())
  const { port } = server
  const owner = clusterClient(`http://127.0.0.1:${port}`, [ROOT_TOKEN])
  return { server, port, tokens, owner }
}

/** Opens `count` connections that each write `bytes` and then stay open. */
async function openConnections(
  t: TestContext,
  port: number,
  count: number,
  bytes: string,
): Promise<Socket[]> {
  const sockets: Socket[] = []
  t.after(() => {
    for (const socket of sockets) socket.destroy()
  })
  for (let i = 0; i < count; i++) {
    const socket = connect(port, '127.0.0.1')
    socket.on('error', () => {})
    sockets.push(socket)
    await once(socket, 'connect')
    socket.write(bytes)
  }
  return sockets
}

const unfinishedRequestHeaders = 'POST /skep.cluster.v1.Cluster/Status HTTP/1.1\r\nhost: 127.0.0.1\r\n'

for (const [label, bytes] of [
  ['unfinished headers', unfinishedRequestHeaders],
  ['unfinished bodies without the token', `${unfinishedRequestHeaders}content-length: 100\r\n\r\n{`],
  ['no data', ''],
  ['only the HTTP/2 preface', 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'],
] as const)
  test(`200 connections with ${label} do not lock out an authenticated client`, async (t) => {
    const { port, owner, server } = await startControlApi(t)
    await openConnections(t, port, 200, bytes)
    assert.equal((await owner.status({}, { timeoutMs: 5000 })).name, 'r0')
    if (!bytes.endsWith('{')) assert.ok(server.counters.unauthenticatedEvicted >= 200 - 64)
  })

test('a client gets an error at the limit of authenticated connections, and connects once one is free', async (t) => {
  const { port, owner } = await startControlApi(t)
  const unfinished = `${unfinishedRequestHeaders}authorization: Bearer ${ROOT_TOKEN}\r\ncontent-type: application/json\r\ncontent-length: 9\r\n\r\n{`
  const busySockets = await openConnections(t, port, 64, unfinished)
  // The limit of authenticated connections is reached, so the request fails immediately instead of timing
  // out.
  await assert.rejects(owner.status({}, { timeoutMs: 5000 }), /limit of 64 authenticated connections/)
  busySockets[0]!.destroy()
  for (;;)
    try {
      assert.equal((await owner.status({})).name, 'r0')
      break
    } catch (error) {
      assert.match(String(error), /64 authenticated connections/)
    }
})

function postStatusRequest(port: number, token: string, body = '{}') {
  return new Promise<{ status: number; text: string; retryAfter: string | undefined }>((resolve, reject) => {
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const path = '/skep.cluster.v1.Cluster/Status'
    const request = http1Request({ port, host: '127.0.0.1', path, method: 'POST', headers }, (response) => {
      let text = ''
      response.on('data', (part) => {
        text += part
      })
      response.on('end', () =>
        resolve({ status: response.statusCode!, text, retryAfter: response.headers['retry-after'] }),
      )
    })
    request.on('error', reject)
    request.end(body)
  })
}

test('invalid tokens are counted and rate-limited, while a valid token from the same address works', async (t) => {
  const { port, owner, server } = await startControlApi(t)
  for (let i = 0; i < INVALID_TOKEN_BURST; i++)
    assert.equal((await postStatusRequest(port, `wrong-${i}`)).status, 401)
  const { status, text, retryAfter } = await postStatusRequest(port, 'wrong-again')
  assert.equal(status, 429)
  assert.match(text, /too many invalid tokens from 127\.0\.0\.1/)
  assert.ok(Number(retryAfter) >= 1)
  assert.equal((await owner.status({})).name, 'r0')
  assert.equal((await postStatusRequest(port, ROOT_TOKEN)).status, 200)
  assert.equal(server.counters.wrongTokens, INVALID_TOKEN_BURST + 1)
  assert.equal(server.counters.wrongTokensLimited, 1)
  assert.match(server.warnings().join(), /^127\.0\.0\.1 sent more than 20 invalid tokens to the control API/)
})

test('a starting replica does not call an issued token invalid before it has read the tokens', async (t) => {
  const { port, tokens, server } = await startControlApi(t)
  const { status, text } = await postStatusRequest(port, 'skep_issued')
  assert.equal(status, 503)
  assert.match(text, /has not read the cluster's latest tokens yet/)
  assert.equal(server.counters.wrongTokens, 0)
  assert.equal((await postStatusRequest(port, 'of-another-network-key')).status, 401)
  tokens.setStoredTokenLookup(() => null)
  assert.equal((await postStatusRequest(port, 'skep_issued')).status, 401)
})

test('a replica without a lease counts no retry of a token, but counts guesses', async (t) => {
  const { port, server } = await startControlApi(t)
  const statusOf = async (token: string) => (await postStatusRequest(port, token)).status
  for (let i = 0; i < 2 * INVALID_TOKEN_BURST; i++) assert.equal(await statusOf('skep_new'), 503)
  assert.equal(server.counters.wrongTokens, 0)
  const statuses = new Set<unknown>()
  for (let i = 0; i < 4 * INVALID_TOKEN_BURST && !statuses.has(429); i++)
    statuses.add(await statusOf(`skep_${i}`))
  assert.deepEqual([...statuses], [503, 401, 429])
  assert.equal(await statusOf('skep_new'), 503)
})

test('a replica with a lease rejects an unknown token only when a later lease still lacks it', async (t) => {
  const { port, tokens, server } = await startControlApi(t)
  const maxDurationMs = 60_000
  for (const [token, status] of [
    ['skep_new', 200],
    ['skep_wrong', 401],
  ] as const) {
    let untilMs = monotonicMs() + maxDurationMs
    let [polls, stored] = [0, null as StoredToken | null]
    const isValidAt = (atMs: number): boolean => {
      if (++polls === 4) {
        untilMs = monotonicMs() + maxDurationMs
        if (status === 200) stored = { name: 'ada', role: 'reader', expirySeconds: 0 }
      }
      return atMs < untilMs
    }
    tokens.setStoredTokenLookup(() => stored, { isValidAt, maxDurationMs })
    assert.equal((await postStatusRequest(port, token)).status, status)
  }
  assert.equal(server.counters.wrongTokens, 1)
})

test('a large request with an invalid token gets a response, not a connection reset', async (t) => {
  const { port } = await startControlApi(t)
  const { status, text } = await postStatusRequest(port, 'wrong', `{"x":"${'y'.repeat(4 * 1024 * 1024)}"}`)
  assert.equal(status, 401)
  assert.match(text, /invalid token/)
})

test('an HTTP/2 session with an invalid token gets 401 and is closed', async (t) => {
  const { port } = await startControlApi(t)
  const session = connectHttp2(`http://127.0.0.1:${port}`)
  const stream = session.request({ ':method': 'POST', ':path': '/x', authorization: 'Bearer wrong' })
  stream.end('{}')
  const [headers] = await once(stream, 'response')
  assert.equal(headers[':status'], 401)
  stream.resume()
  await once(session, 'close')
})

test('open streams end when the network key that their token was derived from is removed', async (t) => {
  const { owner, tokens } = await startControlApi(t)
  const watched = (async () => {
    for await (const { status } of owner.watch({ periodMs: 100 }))
      if (status?.name === 'r0') tokens.setRootTokens(['the-next-token-of-the-owner'])
  })()
  await assert.rejects(watched)
})

// Tests the proxy through which the web UI reaches the cluster API.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type TestContext, test } from 'node:test'
import { MEMBER_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { ClusterProxy } from './cluster-proxy.ts'

async function startHttpServer(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

/** Sends one call through a proxy whose second replica works. Returns the HTTP status. */
async function statusOfProxiedCall(t: TestContext, firstReplicaOrigin: string): Promise<number> {
  const proxy = new ClusterProxy(
    [firstReplicaOrigin, await startHttpServer(t, (_, response) => response.end('{}'))],
    'token',
  )
  const origin = await startHttpServer(t, (request, response) => void proxy.proxyCall(request, response))
  return (await fetch(origin, { method: 'POST', body: '{}' })).status
}

test('a call goes to the next replica if the first one is unreachable', async (t) => {
  // The kernel rejects a TCP connection to a multicast address without sending a packet.
  for (const firstReplicaOrigin of ['http://127.0.0.1:1', 'http://224.0.0.1:1'])
    assert.equal(await statusOfProxiedCall(t, firstReplicaOrigin), 200)
})

test('a call that one replica has received is not retried on another replica', async (t) => {
  assert.equal(await statusOfProxiedCall(t, await startHttpServer(t, ({ socket }) => socket.destroy())), 504)
})

test('polls move on from a frozen replica, and return to it if no other runs', async (t) => {
  for (const isOtherRunning of [true, false]) {
    let calls = 0
    const first = await startHttpServer(t, (_, response) => ++calls > 2 && response.end('first'))
    const other = await startHttpServer(t, (_, response) => response.end('other'))
    const proxy = new ClusterProxy([first, isOtherRunning ? other : 'http://127.0.0.1:1'], 'token')
    const origin = await startHttpServer(t, (request, response) => void proxy.proxyCall(request, response))
    const poll = async (method: string) => (await fetch(`${origin}/${method}`, { method: 'POST' })).text()
    const responder = isOtherRunning ? 'other' : 'first'
    assert.deepEqual(await Promise.all(['ListShards', 'Status'].map(poll)), [responder, responder])
  }
})

test('a failed call makes the next replica preferred only if it names no member', async (t) => {
  const replicas = [503, 200].map((status) =>
    startHttpServer(t, (_, response) => response.writeHead(status).end()),
  )
  const proxy = new ClusterProxy(await Promise.all(replicas), 'token')
  const origin = await startHttpServer(t, (request, response) => void proxy.proxyCall(request, response))
  const call = async (headers = {}) => (await fetch(origin, { method: 'POST', headers })).status
  assert.deepEqual([await call({ [MEMBER_HEADER]: 'r2' }), await call(), await call()], [503, 503, 200])
})

// Tests the agent relay across replicas with real WebSockets on loopback. Messages between replicas are
// function calls, which a test can cut off.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type TestContext, test } from 'node:test'
import {
  AGENT_PROTOCOL,
  decodeFrame,
  encodeEndBody,
  encodeFrame,
  FRAME_KIND,
  REGISTER_PROLOGUE,
  RELAY_CLOSE,
  TARGET_KIND,
  WEB_UI_PROTOCOL,
} from '@skep/wire/agent/agent-relay.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'
import { newSecret, noiseRespond, publicKeyOf } from '@skep/wire/crypto/noise.ts'
import { WebSocket } from 'ws'
import type { ShardInfo } from '../../../shard/ring/topology.ts'
import { ShardChannels } from '../../../shard/transport/channels.ts'
import { createWebCounts } from '../connection/counters.ts'
import type { AgentRelayShards } from './shards.ts'
import { AgentSockets } from './sockets.ts'

class Replica {
  readonly counts = createWebCounts()
  readonly sockets: AgentSockets
  agentRejectionReason = ''
  isCredentialValid = true
  nowMs = 0
  private readonly server = createServer()

  constructor(id: number, all: Map<number, Replica>, shards?: AgentRelayShards) {
    this.sockets = new AgentSockets({
      shards,
      counts: this.counts,
      now: () => this.nowMs,
      agentRejectionReason: () => this.agentRejectionReason,
      admittedCredentialNumber: () => 0,
      createNotRevokedCheck: () => () => this.isCredentialValid,
      sendToReplica: (to, body) =>
        setImmediate(() => all.get(to)?.sockets.crossReplicaRelay.handleReplicaMessage(id, body)),
    })
  }

  async listen(t: TestContext): Promise<void> {
    this.server.on('upgrade', ({ method = '', url = '', headers }, socket, rest) => {
      const headerFields = Object.entries(headers).map(([name, value]) => [name, String(value)] as const)
      const from = { v6: false, words: Int32Array.of(Number(headers['test-address'] ?? 0)) }
      const share = {
        clientAddress: from,
        hasBudgetLeft: () => true,
        chargeForMessage: () => {},
        deferToNextIteration: () => {},
      }
      this.sockets.upgrade(socket, { method, path: url, query: '', passkey: null, headerFields }, rest, share)
    })
    await once(this.server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => {
      this.sockets.terminateAll()
      this.server.close()
    })
  }

  dial(protocol: string, options: object = {}): WebSocket {
    const { port } = this.server.address() as AddressInfo
    return new WebSocket(`ws://127.0.0.1:${port}/relay`, protocol, options)
  }

  /** Connects an echo agent that ends the call when it receives "end". */
  async connectEchoAgent(secret: Uint8Array, key = publicKeyOf(secret)): Promise<WebSocket> {
    const socket = this.dial(AGENT_PROTOCOL)
    await once(socket, 'open')
    socket.send(key)
    const [challenge] = (await once(socket, 'message')) as [Buffer]
    socket.send(noiseRespond(secret, REGISTER_PROLOGUE, challenge)?.message ?? new Uint8Array(48))
    socket.on('message', (data: Buffer) => {
      const { kind, channel, body } = decodeFrame(data)!
      const isEnd = String(body) === 'end'
      if (String(body) === 'long-reason') {
        socket.send(encodeFrame(FRAME_KIND.end, channel, encodeEndBody(1005, 'é'.repeat(300))))
        return
      }
      if (kind === FRAME_KIND.open || (kind === FRAME_KIND.data && !isEnd))
        socket.send(encodeFrame(FRAME_KIND.data, channel, body))
      else if (isEnd)
        socket.send(encodeFrame(FRAME_KIND.end, channel, encodeEndBody(RELAY_CLOSE.code, 'expired')))
    })
    await Promise.race([once(socket, 'message'), once(socket, 'close')])
    return socket
  }

  async connectWebUi(identifier: Uint8Array, options: object = {}): Promise<WebSocket> {
    const socket = this.dial(WEB_UI_PROTOCOL, options)
    await once(socket, 'open')
    socket.send(Uint8Array.of(...identifier, 33))
    return socket
  }
}

async function startTwoReplicas(t: TestContext): Promise<readonly [Replica, Replica, Map<number, Replica>]> {
  const all = new Map<number, Replica>()
  const [first, other] = [new Replica(1, all), new Replica(2, all)]
  all.set(1, first).set(2, other)
  for (const replica of [first, other]) await replica.listen(t)
  first.sockets.crossReplicaRelay.setReachableMembers([2])
  other.sockets.crossReplicaRelay.setReachableMembers([1])
  return [first, other, all]
}

const nextMessage = async (socket: WebSocket): Promise<string> => String((await once(socket, 'message'))[0])
const waitForClose = async (socket: WebSocket): Promise<unknown[]> => {
  const [code, reason] = await once(socket, 'close')
  return [code, String(reason)]
}

test('the web UI reaches an agent on the same or another replica, by key or by pairing code', async (t) => {
  const [first, other] = await startTwoReplicas(t)
  const secret = newSecret()
  const agent = await first.connectEchoAgent(secret)
  agent.send(encodeFrame(FRAME_KIND.nameplate, 0, Buffer.from('K3')))
  const byKey = Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(secret))
  for (const [replica, identifier, kind] of [
    [first, byKey, TARGET_KIND.key],
    [other, byKey, TARGET_KIND.key],
    [other, Uint8Array.of(TARGET_KIND.nameplate, ...Buffer.from('K3')), TARGET_KIND.nameplate],
  ] as const) {
    const webUi = await replica.connectWebUi(identifier)
    assert.equal(await nextMessage(webUi), String.fromCharCode(kind, 33))
    webUi.send(Buffer.from('hello'))
    assert.equal(await nextMessage(webUi), 'hello')
    webUi.send(Buffer.from('end'))
    assert.deepEqual(await waitForClose(webUi), [RELAY_CLOSE.code, 'expired'])
  }
  assert.equal(first.sockets.agentCount, 1)
})

test('the web UI reaches an agent in another shard, past a shard without it and an unavailable one', async (t) => {
  const shards = () => [0, 1, 2, 3].map((id) => ({ id }) as ShardInfo)
  const channelsByShard = new Map<unknown, ShardChannels>()
  const [first, , last] = [0, 2, 3].map((localShard) => {
    const channels = new ShardChannels((address, channel) =>
      setImmediate(() =>
        (channelsByShard.get(address.target)?.accept ?? (() => channel.close()))(address, channel),
      ),
    )
    channelsByShard.set(localShard, channels)
    return new Replica(1, new Map(), { routes: { localShard, shards }, channels })
  })
  for (const replica of [first!, last!]) await replica.listen(t)
  const secret = newSecret()
  await last!.connectEchoAgent(secret)
  const webUi = await first!.connectWebUi(Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(secret)))
  await nextMessage(webUi)
  webUi.send(Buffer.from('hello'))
  assert.equal(await nextMessage(webUi), 'hello')
  webUi.send(Buffer.from('end'))
  assert.deepEqual(await waitForClose(webUi), [RELAY_CLOSE.code, 'expired'])
  const unknown = await first!.connectWebUi(Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(newSecret())))
  assert.deepEqual(await waitForClose(unknown), [RELAY_CLOSE.agentNotFound, 'this agent is not connected'])
})

test("sanitizes an agent's close code and truncates its reason for the web UI", async (t) => {
  const [first, other] = await startTwoReplicas(t)
  const secret = newSecret()
  await first.connectEchoAgent(secret)
  for (const replica of [first, other]) {
    const webUi = await replica.connectWebUi(Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(secret)))
    await nextMessage(webUi)
    webUi.send(Buffer.from('long-reason'))
    assert.deepEqual(await waitForClose(webUi), [1011, 'é'.repeat(61)])
  }
})

test("tells the agent each web UI's network, also across replicas", async (t) => {
  const [first, other] = await startTwoReplicas(t)
  const secret = newSecret()
  const agent = await first.connectEchoAgent(secret)
  const networks: string[] = []
  agent.on('message', (data: Buffer) => {
    const { kind, body } = decodeFrame(data)!
    if (kind === FRAME_KIND.network) networks.push(String(body))
  })
  const identifier = Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(secret))
  await nextMessage(await first.connectWebUi(identifier, { headers: { 'test-address': '7' } }))
  await nextMessage(await other.connectWebUi(identifier, { headers: { 'test-address': '8' } }))
  assert.deepEqual(networks, ['7', '8'])
})

test('an agent from another address takes a slot from the address that holds all of them', async (t) => {
  const [first] = await startTwoReplicas(t)
  const dialFromOneAddress = () => first.dial(AGENT_PROTOCOL, { headers: { 'test-address': '7' } })
  for (let i = 0; i < 999; i += 37)
    await Promise.all(Array.from({ length: 37 }, () => once(dialFromOneAddress(), 'open')))
  const newest = dialFromOneAddress()
  await once(newest, 'open')
  assert.equal((await waitForClose(dialFromOneAddress()))[0], CLOSE.busy)
  const evicted = waitForClose(newest)
  await first.connectEchoAgent(newSecret())
  assert.deepEqual([first.sockets.agentCount, (await evicted)[0]], [1, CLOSE.busy])
})

test('disconnects an agent whose passkey or key is revoked', async (t) => {
  const [first] = await startTwoReplicas(t)
  const agent = await first.connectEchoAgent(newSecret())
  first.isCredentialValid = false
  first.nowMs = 60_000
  first.sockets.runPeriodicChecks(first.nowMs)
  assert.equal((await waitForClose(agent))[0], CLOSE.unauthorized)
})

test('reports an unconnected agent, and ends calls when the agent or its replica disconnects', async (t) => {
  const [first, other] = await startTwoReplicas(t)
  const secret = newSecret()
  const identifier = Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(secret))
  assert.equal((await waitForClose(await other.connectWebUi(identifier)))[0], RELAY_CLOSE.agentNotFound)
  const agent = await first.connectEchoAgent(secret)
  const webUi = await other.connectWebUi(identifier)
  await nextMessage(webUi)
  agent.terminate()
  assert.equal((await waitForClose(webUi))[0], 1012)
  // Now the agent's replica becomes unreachable.
  await first.connectEchoAgent(secret)
  const next = await other.connectWebUi(identifier)
  await nextMessage(next)
  other.sockets.crossReplicaRelay.setReachableMembers([])
  assert.equal((await waitForClose(next))[0], 1012)
})

test('rejects an agent that cannot prove its key or is not authorized', async (t) => {
  const [first] = await startTwoReplicas(t)
  const impostor = await first.connectEchoAgent(newSecret(), publicKeyOf(newSecret()))
  assert.equal(impostor.readyState === impostor.OPEN, false)
  assert.equal(first.sockets.agentCount, 0)
  first.agentRejectionReason = 'no passkey'
  const refused = first.dial(AGENT_PROTOCOL)
  assert.deepEqual(await waitForClose(refused), [CLOSE.unauthorized, 'no passkey'])
  assert.equal(first.counts.agentsRefused, 1)
})

test('closes web UI connections that are cross-origin, malformed or idle', async (t) => {
  const [first] = await startTwoReplicas(t)
  const identifier = Uint8Array.of(TARGET_KIND.key, ...publicKeyOf(newSecret()))
  assert.equal(
    (await waitForClose(await first.connectWebUi(identifier, { origin: 'http://evil.example' })))[0],
    CLOSE.unauthorized,
  )
  assert.equal((await waitForClose(await first.connectWebUi(Uint8Array.of(9))))[0], CLOSE.malformed)
  const silent = first.dial(WEB_UI_PROTOCOL)
  await once(silent, 'open')
  first.nowMs = 11_000
  first.sockets.runPeriodicChecks(first.nowMs)
  await once(silent, 'close')
  assert.equal(first.counts.closedIdle, 1)
})

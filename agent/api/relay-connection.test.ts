// Tests that the agent's relay connection fails over to another replica.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type TestContext, test } from 'node:test'
import { encodeFrame, FRAME_KIND, REGISTER_PROLOGUE } from '@skep/wire/agent/agent-relay.ts'
import { newSecret, noiseInitiate } from '@skep/wire/crypto/noise.ts'
import { type WebSocket, WebSocketServer } from 'ws'
import { DIRECT_NETWORK } from '../network/network.ts'
import { DeviceRegistry } from './auth/devices.ts'
import { PAIRING_CODE_TTL_MS } from './auth/pairing.ts'
import { RelayClient } from './relay-connection.ts'

/** Fake replica that accepts the agent once it has proven possession of its key. */
class FakeReplica {
  readonly registeredAgentSocket: Promise<WebSocket>
  readonly receivedCodePrefixes: string[] = []
  private readonly server: Server = createServer()
  private readonly webSocketServer = new WebSocketServer({ server: this.server })

  constructor() {
    const { promise, resolve } = Promise.withResolvers<WebSocket>()
    this.registeredAgentSocket = promise
    this.webSocketServer.on('connection', async (socket) => {
      const [key] = (await once(socket, 'message')) as [Buffer]
      const { message, finish } = noiseInitiate(key, REGISTER_PROLOGUE)
      socket.send(message)
      const [proof] = (await once(socket, 'message')) as [Buffer]
      if (finish(proof) === null) return socket.close()
      socket.on('message', (data: Buffer) => this.receivedCodePrefixes.push(String(data.subarray(5))))
      socket.send(encodeFrame(FRAME_KIND.heartbeat, 0, new Uint8Array(0)))
      resolve(socket)
    })
  }

  async listenAndGetUrl(t: TestContext): Promise<string> {
    await once(this.server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => this.shutDown())
    return `ws://127.0.0.1:${(this.server.address() as AddressInfo).port}`
  }

  shutDown(): void {
    for (const socket of this.webSocketServer.clients) socket.terminate()
    this.server.close()
  }
}

test('connects to the next replica when the current one fails, and registers the pairing code until it expires', async (t) => {
  const [first, second] = [new FakeReplica(), new FakeReplica()]
  const urls = [await first.listenAndGetUrl(t), await second.listenAndGetUrl(t)]
  const connectionStates: boolean[] = []
  const devices = new DeviceRegistry({ stored: [], saveDevices: async () => {}, onDeviceChange: () => {} })
  const relayClient = new RelayClient({
    network: DIRECT_NETWORK,
    sessionOptions: {
      agentPrivateKey: newSecret(),
      agentName: 'home',
      devices,
      now: Date.now,
      attachToControlServer: () => assert.fail('no client should connect'),
    },
    relayUrlFactories: urls.map((url) => () => url),
    onConnectionStatus: (isConnected) => connectionStates.push(isConnected),
  })
  t.after(() => relayClient.stop())
  const socket = await first.registeredAgentSocket
  const timers = t.mock.method(globalThis, 'setTimeout')
  const cleared = t.mock.method(globalThis, 'clearTimeout')
  relayClient.registerPairingCode('K3QX9M2P')
  const expiry = timers.mock.calls.find((call) => call.arguments[1] === PAIRING_CODE_TTL_MS)!
  first.shutDown()
  await once(socket, 'close')
  const next = await second.registeredAgentSocket
  await once(next, 'message')
  assert.deepEqual(second.receivedCodePrefixes, ['K3'])
  assert.deepEqual(connectionStates, [true, false, true])
  assert.ok(
    !cleared.mock.calls.some((call) => call.arguments[0] === expiry.result),
    'the expiry is still pending',
  )
  ;(expiry.arguments[0] as () => void)()
  await once(next, 'message')
  assert.deepEqual(second.receivedCodePrefixes, ['K3', ''])
})

// Tests that the agent's relay connection fails over to another replica.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { type TestContext, test } from 'node:test'
import { encodeFrame, FRAME_KIND, REGISTER_PROLOGUE } from '@skep/wire/agent/agent-relay.ts'
import { newSecret, noiseInitiate } from '@skep/wire/crypto/noise.ts'
import { type WebSocket, WebSocketServer } from 'ws'
import { Devices } from './auth/devices.ts'
import { RelayClient } from './relay-connection.ts'

/** Fake replica that accepts the agent once it has proven possession of its key. */
class FakeReplica {
  readonly registeredSocket: Promise<WebSocket>
  readonly nameplates: string[] = []
  private readonly server: Server = createServer()
  private readonly sockets = new WebSocketServer({ server: this.server })

  constructor() {
    const { promise, resolve } = Promise.withResolvers<WebSocket>()
    this.registeredSocket = promise
    this.sockets.on('connection', async (socket) => {
      const [key] = (await once(socket, 'message')) as [Buffer]
      const { message, finish } = noiseInitiate(key, REGISTER_PROLOGUE)
      socket.send(message)
      const [proof] = (await once(socket, 'message')) as [Buffer]
      if (finish(proof) === null) return socket.close()
      socket.on('message', (data: Buffer) => this.nameplates.push(String(data.subarray(5))))
      socket.send(encodeFrame(FRAME_KIND.heartbeat, 0, new Uint8Array(0)))
      resolve(socket)
    })
  }

  async openSession(t: TestContext): Promise<string> {
    await once(this.server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => this.end())
    return `ws://127.0.0.1:${(this.server.address() as AddressInfo).port}`
  }

  end(): void {
    for (const socket of this.sockets.clients) socket.terminate()
    this.server.close()
  }
}

test('connects to the next replica when the current one fails, and re-registers the pairing code', async (t) => {
  const [first, second] = [new FakeReplica(), new FakeReplica()]
  const urls = [await first.openSession(t), await second.openSession(t)]
  const notes: boolean[] = []
  const devices = new Devices({ stored: [], save: async () => {}, onChange: () => {} })
  const line = new RelayClient({
    sessionOptions: {
      secret: newSecret(),
      name: 'home',
      devices,
      now: Date.now,
      attach: () => assert.fail('no client should connect'),
    },
    urls: urls.map((url) => () => url),
    onStatus: (isConnected) => notes.push(isConnected),
  })
  t.after(() => line.stop())
  const socket = await first.registeredSocket
  line.registerCode('K3QX9M2P')
  first.end()
  await once(socket, 'close')
  const next = await second.registeredSocket
  await once(next, 'message')
  assert.deepEqual(second.nameplates, ['K3'])
  assert.deepEqual(notes, [true, false, true])
})

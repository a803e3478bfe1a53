// Tests the WebSocket server with real clients on loopback and a manual clock.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { type TestContext, test } from 'node:test'
import { clientAddressFromBytes } from '@skep/wire/net/client-address.ts'
import { WebSocket } from 'ws'
import type { Client } from '../peers/registry.ts'
import { createWebCounts } from './counters.ts'
import { WebSockets } from './server.ts'

class Fixture {
  nowMs = 0
  readonly counts = createWebCounts()
  readonly receivedMessages: string[] = []
  readonly arrivalTimesMs: number[] = []
  readonly clients: Client[] = []
  closedCount = 0
  /** Number of messages that may still be processed in this iteration. */
  remainingMessageBudget = Number.POSITIVE_INFINITY
  private deferredTasks: { runTimeSlice(): void }[] = []
  readonly sockets: WebSockets
  readonly server = createServer()

  constructor(maxMessageBytes = 1024) {
    this.sockets = new WebSockets({
      counts: this.counts,
      maxMessageBytes,
      now: () => this.nowMs,
      onMessage: (client, text, _nowMs, arrivedAtMs) => {
        this.arrivalTimesMs.push(arrivedAtMs)
        if (!this.clients.includes(client)) this.clients.push(client)
        this.receivedMessages.push(text)
      },
      onClientClosed: () => this.closedCount++,
    })
  }

  async listen(t: TestContext): Promise<void> {
    this.server.on('upgrade', ({ method = '', url = '', headers }, socket, rest) => {
      const headerFields = Object.entries(headers).map(([name, value]) => [name, String(value)] as const)
      this.sockets.upgrade(socket, { method, path: url, passkey: null, headerFields }, rest, {
        clientAddress: clientAddressFromBytes(new Uint8Array(4)),
        hasBudgetLeft: () => this.remainingMessageBudget > 0,
        chargeForMessage: () => this.remainingMessageBudget--,
        deferToNextIteration: (task) => this.deferredTasks.push(task),
      })
    })
    await once(this.server.listen(0, '127.0.0.1'), 'listening')
    t.after(() => {
      this.server.closeAllConnections()
      this.server.close()
      return this.sockets.stop('the test is over')
    })
  }

  /** Connects a client and waits until its first message has been processed. */
  async connectClient(options: object = {}): Promise<WebSocket> {
    const { port } = this.server.address() as AddressInfo
    const socket = new WebSocket(`ws://127.0.0.1:${port}/announce`, options)
    await once(socket, 'open')
    const before = this.receivedMessages.length
    socket.send('hello')
    await this.waitUntil(() => this.receivedMessages.length > before)
    return socket
  }

  /** Starts the next iteration with a budget of `left` messages. */
  runIteration(left: number): void {
    this.remainingMessageBudget = left
    for (const task of this.deferredTasks.splice(0)) task.runTimeSlice()
  }

  /** Advances the clock and runs the server's ping and timeout checks once per simulated second. */
  advanceSeconds(seconds: number): void {
    for (let i = 0; i < seconds; i++) this.sockets.runPeriodicChecks((this.nowMs += 1000))
  }

  async waitUntil(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise((done) => setImmediate(done))
  }
}

test('accepts text and binary messages, and closes with code 1009 (Message Too Big) on an oversized one', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  socket.send(Buffer.from('é'))
  socket.send('x'.repeat(1025))
  const [code] = await once(socket, 'close')
  await w.waitUntil(() => w.closedCount === 1)
  assert.deepEqual([code, w.receivedMessages, w.counts.closedProtocolError], [1009, ['hello', 'é'], 1])
})

test('responds with 400 to a handshake without Sec-WebSocket-Key', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = connect((w.server.address() as AddressInfo).port, '127.0.0.1')
  socket.write('GET /announce HTTP/1.1\r\nHost: t\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n')
  assert.match(Buffer.concat(await socket.toArray()).toString(), /^HTTP\/1\.1 400 .*Sec-WebSocket-Key/s)
})

test('messages that were sent during a stall count as having arrived at its start', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const client = await w.connectClient()
  const pinged = once(client, 'ping')
  for (let i = 0; i < 40; i++) client.send('sent during the stall')
  w.nowMs = 10_000
  await pinged
  client.send('sent after the pong')
  await w.waitUntil(() => w.receivedMessages.length === 42)
  assert.deepEqual(w.arrivalTimesMs, [...Array(41).fill(0), 10_000])
})

test('keeps clients that respond to pings, and closes unresponsive ones and those without torrents', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const [alive, dead] = [await w.connectClient(), await w.connectClient({ autoPong: false })]
  for (const client of w.clients) client.remotePeerCount = 1
  const pinged = once(alive, 'ping')
  w.advanceSeconds(31)
  await pinged
  // Send a message after the automatic pong. Once the server has received it, it has also received the pong.
  alive.send('still here')
  await w.waitUntil(() => w.receivedMessages.includes('still here'))
  w.advanceSeconds(31)
  await w.waitUntil(() => w.closedCount === 1)
  assert.deepEqual([w.sockets.size, w.counts.closedIdle, alive.readyState], [1, 1, alive.OPEN])
  w.clients[0]!.remotePeerCount = 0
  w.advanceSeconds(61)
  await w.waitUntil(() => w.closedCount === 2)
  assert.equal(w.counts.closedIdle, 2)
  dead.terminate()
})

test('closes a client without torrents after the idle timeout, although it responds to pings', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  const pinged = once(socket, 'ping')
  w.advanceSeconds(31)
  await pinged
  // Once the server has responded to this ping, it has also received the automatic pong.
  socket.ping()
  await once(socket, 'pong')
  w.advanceSeconds(30)
  assert.equal(w.counts.closedIdle, 1)
})

test('keeps the socket of a page whose peer has expired, until it has been silent for six minutes', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  w.clients[0]!.remotePeerCount = 1
  socket.send('announce')
  await w.waitUntil(() => w.receivedMessages.length === 2)
  w.clients[0]!.remotePeerCount = 0
  for (let seconds = 30; seconds < 360; seconds += 30) {
    const pinged = once(socket, 'ping')
    w.advanceSeconds(30)
    assert.equal(w.counts.closedIdle, 0)
    await pinged
    socket.ping()
    await once(socket, 'pong')
  }
  w.advanceSeconds(30)
  assert.equal(w.counts.closedIdle, 1)
})

test('stops sending to a client that does not read, and closes it after a timeout', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  socket.pause()
  const client = w.clients[0]!
  let sent = 0
  // On loopback the kernel buffers several megabytes before any backpressure.
  while (client.send('x'.repeat(65_536))) {
    if (++sent % 16 === 0) await new Promise((done) => setImmediate(done))
    assert(sent < 1000, 'send() must eventually report backpressure')
  }
  w.advanceSeconds(32)
  await w.waitUntil(() => w.closedCount === 1)
  assert.deepEqual([w.counts.closedSlowReader, client.isClosed, client.send('more')], [1, true, false])
  socket.terminate()
})

test('incomplete messages count against the input limit, and complete ones no longer do', async (t) => {
  const overHalfOfLimit = Buffer.alloc(33 * 1024 * 1024)
  const w = new Fixture(overHalfOfLimit.length)
  await w.listen(t)
  const send = async (fin: boolean): Promise<WebSocket> => {
    const socket = await w.connectClient()
    socket.send(overHalfOfLimit, { fin })
    // The server reads the ping after the data.
    socket.ping()
    await once(socket, 'pong')
    w.advanceSeconds(1)
    return socket
  }
  const complete = await send(true)
  await send(false)
  assert.equal(w.counts.closedProtocolError, 0)
  await send(false)
  // Closing one of the two clients brings the total below the limit.
  assert.equal(w.counts.closedProtocolError, 1)
  await w.waitUntil(() => w.closedCount === 1)
  w.advanceSeconds(1)
  assert.deepEqual([w.counts.closedProtocolError, complete.readyState], [1, complete.OPEN])
})

test('closes a client that splits a message into very many fragments', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  for (const count of [16, 17]) for (let i = 1; i <= count; i++) socket.send('x', { fin: i === count })
  await w.waitUntil(() => w.closedCount === 1 || w.receivedMessages.length === 3)
  assert.deepEqual(w.receivedMessages, ['hello', 'x'.repeat(16)])
})

test('throttles a burst of messages without losing any', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  for (let i = 0; i < 5000; i++) socket.send(`${i}`.padStart(200))
  let [before, maxPerIteration] = [w.receivedMessages.length, 0]
  while (w.receivedMessages.length < 5001) {
    const { paused } = w.counts
    await w.waitUntil(() => {
      maxPerIteration = Math.max(maxPerIteration, w.receivedMessages.length - before)
      before = w.receivedMessages.length
      return w.counts.paused > paused || before === 5001
    })
    w.sockets.runPeriodicChecks(0)
  }
  assert.equal(maxPerIteration, 1)
  assert.equal(Number(w.receivedMessages.at(-1)), 4999)
  assert(w.counts.paused > 0)
  socket.terminate()
})

test('defers messages beyond the work budget of an event loop iteration and keeps their order', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  w.remainingMessageBudget = 2
  for (let i = 0; i < 10; i++) socket.send(`${i}`)
  await w.waitUntil(() => w.counts.paused > 0)
  assert.deepEqual(w.receivedMessages, ['hello', '0', '1'])
  while (w.receivedMessages.length < 11) {
    const before = w.receivedMessages.length
    w.runIteration(3)
    assert(w.receivedMessages.length <= before + 3)
    await new Promise((done) => setImmediate(done))
  }
  assert.deepEqual(w.receivedMessages.slice(1).map(Number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9])
  socket.terminate()
})

test('closes all clients with code 1001 (Going Away) and a reason on shutdown', async (t) => {
  const w = new Fixture()
  await w.listen(t)
  const socket = await w.connectClient()
  const closed = once(socket, 'close')
  await w.sockets.stop('shutting down')
  const [code, reason] = await closed
  assert.deepEqual([code, String(reason)], [1001, 'shutting down'])
})

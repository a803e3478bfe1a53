// Tests the limit on accepted TCP connections, with real sockets and a clock that stands still.

import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { type TestContext, test } from 'node:test'
import { encodeHandshake } from '@skep/wire/bittorrent/peer-wire.ts'
import { ConnectionManager } from './connection-manager.ts'

/** The listener's address and three addresses to connect from. The slow test passes link-local ones. */
const [HOST, FLOODER, SECOND, THIRD] = (
  process.env.TEST_ADDRESSES ?? '127.0.0.1 127.0.0.1 127.0.0.2 127.0.0.3'
).split(' ') as [string, string, string, string]
const HANDSHAKE = {
  infoHash: new Uint8Array(20).fill(1),
  peerId: new Uint8Array(20).fill(2),
  dht: false,
  fast: false,
  extended: false,
  v2: false,
}

/** Returns a function that connects repeatedly, and counts the handshakes that the torrent gets. */
async function listen(t: TestContext, rejects: boolean) {
  const manager = new ConnectionManager()
  t.after(() => manager.stop())
  let handshakes = 0
  manager.register({
    infoHashes: [HANDSHAKE.infoHash],
    localHandshake: HANDSHAKE,
    admitsAddress: () => true,
    onHandshakeComplete(transport) {
      handshakes++
      const release = () => manager.releaseConnectionSlot(transport)
      transport.listener = { onData() {}, onClose: release }
      transport.close()
      if (rejects) release()
    },
  })
  const port = await manager.listen(HOST, 0)
  return async (localAddress: string, times: number): Promise<number> => {
    handshakes = 0
    for (let i = 0; i < times; i++) {
      const socket = connect({ host: HOST, port, localAddress }).on('error', () => {})
      socket.resume().write(encodeHandshake(HANDSHAKE))
      await new Promise((closed) => socket.on('close', closed))
    }
    return handshakes
  }
}

for (const [kind, limit] of Object.entries({ accepted: 1000, rejected: 100 }))
  test(`an address gets ${limit} ${kind} connections in 10 seconds, and does not lock out others`, async (t) => {
    let nowMs = 0
    t.mock.method(performance, 'now', () => nowMs)
    const connectFrom = await listen(t, kind === 'rejected')
    assert.equal(await connectFrom(FLOODER, limit + 10), limit)
    // By chance, one of the two may share its counter with the first address.
    assert.ok((await connectFrom(SECOND, 1)) + (await connectFrom(THIRD, 1)) > 0)
    nowMs = 10_000
    assert.equal(await connectFrom(FLOODER, 1), 1)
  })

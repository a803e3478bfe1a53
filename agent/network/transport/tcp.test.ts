// Tests the limit on accepted TCP connections, with real sockets.

import assert from 'node:assert/strict'
import { type AddressInfo, connect } from 'node:net'
import { test } from 'node:test'
import { DIRECT_NETWORK } from '../network.ts'
import { listenTcp } from './tcp.ts'

test('an address gets 1,000 connections in 10 seconds, and does not lock out the others', async (t) => {
  let nowMs = 0
  t.mock.method(performance, 'now', () => nowMs)
  const accepted: string[] = []
  await using server = await listenTcp(DIRECT_NETWORK, '127.0.0.1', 0, (transport) => {
    accepted.push(transport.address)
    transport.close()
  })
  const { port } = server.address() as AddressInfo
  const connectFrom = (localAddress: string): Promise<unknown> =>
    new Promise((closed) =>
      connect({ host: '127.0.0.1', port, localAddress })
        .on('error', () => {})
        .on('close', closed),
    )

  for (let i = 0; i < 1010; i++) await connectFrom('127.0.0.1')
  assert.equal(accepted.splice(0).length, 1000)

  // By chance, one of the two may share its counter with the first address.
  await connectFrom('127.0.0.2')
  await connectFrom('127.0.0.3')
  assert.notEqual(accepted.splice(0).length, 0)

  nowMs = 10_000
  await connectFrom('127.0.0.1')
  assert.deepEqual(accepted, ['127.0.0.1'])
})

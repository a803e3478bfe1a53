// Tests that the private state of Node's sockets is still as expected, and that the self-checks notice a
// change.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer } from 'node:net'
import { type TestContext, test } from 'node:test'
import { disableNativeCalls } from '@skep/testing/native.ts'
import { hasNativeCalls } from './koffi.ts'
import { canAddOnRead, descriptorOf } from './node-sockets.ts'

const skip = !hasNativeCalls() && 'ffi: native calls are unavailable'

async function openSockets(t: TestContext) {
  const server = createServer((accepted) => accepted.resume()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const tcp = connect((server.address() as AddressInfo).port, '127.0.0.1')
  const udp = createSocket('udp4').bind(0, '127.0.0.1')
  t.after(() => [tcp.destroy(), udp.close(), server.close()])
  await Promise.all([once(tcp, 'connect'), once(udp, 'listening')])
  return [tcp, udp]
}

test('finds the descriptors of TCP and UDP sockets, but only with native calls', { skip }, async (t) => {
  const sockets = await openSockets(t)
  for (const socket of sockets) assert.ok(descriptorOf(socket)! > 2)
  disableNativeCalls(t)
  assert.deepEqual(sockets.map(descriptorOf), [null, null])
})

test('does not trust private state that is missing or names another descriptor', { skip }, async (t) => {
  const sockets = await openSockets(t)
  for (const state of [undefined, { fd: 1, handle: { fd: 1 } }]) {
    const get = t.mock.method(Reflect, 'get', () => state)
    const found = sockets.map(descriptorOf)
    get.mock.restore()
    assert.deepEqual(found, [null, null])
  }
})

test('the self-check of addOnRead passes, unless the handle of a socket is missing', async (t) => {
  assert.equal(await canAddOnRead(), true)
  const { get } = Reflect
  t.mock.method(Reflect, 'get', (target: object, key: PropertyKey) =>
    key === '_handle' ? undefined : get(target, key),
  )
  assert.equal(await canAddOnRead(), false)
})

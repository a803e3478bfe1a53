// Tests the XDP program's deny list with real frames over a virtual Ethernet link. A regular socket behind
// the program receives everything else, so any missing datagram was dropped by the program.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { after, type TestContext, test } from 'node:test'
import { parseNetwork } from '@skep/wire/net/network.ts'
import type { AccessOperation } from '../../../swarm/table/access.ts'
import {
  allocateTableBuffers,
  MAX_DENIED_NETWORKS,
  tableLimitsForMemory,
} from '../../../swarm/table/layout.ts'
import { changeDeniedNetworks } from '../../../swarm/table/networks.ts'
import { Store } from '../../../swarm/table/store.ts'
import { createNetworkNamespaces, SERVER_INTERFACE, TEST_ADDRESSES } from './namespaces.case.ts'

const [PORT, OTHER_PORT] = [6969, 6970]
const [CONNECT, ANNOUNCE] = [new Uint8Array(16), new Uint8Array(98).fill(1)]
const { client, secondClient: other, clientIpv6: client6 } = TEST_ADDRESSES

const { skipReason: reason, inServerNamespace: atServer, close } = await createNetworkNamespaces()
after(() => close?.())
const skip = atServer === undefined && reason

async function setUp(t: TestContext) {
  const { attach } = await import('./attach.ts')
  const { startMapSync } = await import('./map-sync.ts')
  t.mock.timers.enable({ apis: ['setInterval'] })
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(1 << 20, false), true))
  let received = 0
  const xdpHandle = await atServer!(async () => {
    for (const port of [PORT, OTHER_PORT]) {
      const socket = createSocket('udp6', () => received++).bind(port)
      t.after(() => socket.close())
      await once(socket, 'listening')
    }
    return startMapSync(attach(SERVER_INTERFACE, PORT), ['0.0.0.0', '::'], store.buffers)
  })
  t.after(xdpHandle.detach)
  /**
   * Sends a datagram and returns true if it got through. Asserts that it was either received or counted as
   * dropped.
   */
  const passes = async (from: string, bytes = ANNOUNCE, port = PORT): Promise<boolean> => {
    const before = { received, all: received + xdpHandle.droppedDatagramCount() }
    const socket = createSocket(from === client6 ? 'udp6' : 'udp4').bind(0, from)
    socket.send(bytes, port, from === client6 ? TEST_ADDRESSES.serverIpv6 : TEST_ADDRESSES.server, () =>
      socket.close(),
    )
    while (received + xdpHandle.droppedDatagramCount() === before.all) await new Promise(setImmediate)
    assert.equal(received + xdpHandle.droppedDatagramCount(), before.all + 1)
    return received > before.received
  }
  /** Changes the deny list, updates the XDP map and returns the senders that are then dropped. */
  const change = async (operation: AccessOperation, networks: readonly string[]): Promise<string[]> => {
    assert.ok(
      changeDeniedNetworks(store, operation, 0, Buffer.concat(networks.map((text) => parseNetwork(text)!))),
    )
    await atServer!(async () => t.mock.timers.tick(1000))
    const dropped: string[] = []
    for (const from of [client, other, client6]) if (!(await passes(from))) dropped.push(from)
    return dropped
  }
  return { xdpHandle, passes, change }
}

test('the XDP program drops and counts datagrams from denied networks and follows list changes', {
  skip,
}, async (t) => {
  const { xdpHandle, change } = await setUp(t)
  assert.deepEqual(await change('add', [TEST_ADDRESSES.secondClientNetwork]), [other])
  assert.deepEqual(await change('add', ['fd99::/127']), [other, client6])
  assert.deepEqual(await change('add', ['10.0.0.0/8']), [client, other, client6])
  assert.deepEqual(await change('remove', ['10.0.0.0/8', 'fd99::/127']), [other])
  assert.deepEqual(await change('replace', [client, client6]), [client, client6])
  assert.deepEqual(
    await change('replace', ['10.99.0.8', 'fd99::', TEST_ADDRESSES.server, TEST_ADDRESSES.serverIpv6]),
    [],
  )
  assert.deepEqual(
    await change('replace', ['::/8', '8000::/1']),
    [client6],
    'IPv6 networks do not match IPv4 addresses',
  )
  assert.deepEqual(await change('off', []), [])
  xdpHandle.detach()
  assert.equal(xdpHandle.droppedDatagramCount(), 10)
})

test('the XDP program drops BEP 15 connect requests from denied networks, but passes their traffic to other ports', {
  skip,
}, async (t) => {
  const { passes, change } = await setUp(t)
  await change('add', [other, client6])
  assert.equal(await passes(client, CONNECT), true)
  for (const from of [other, client6]) {
    assert.equal(await passes(from, CONNECT), false)
    assert.equal(await passes(from, ANNOUNCE, OTHER_PORT), true)
  }
})

test('the XDP map can switch from one deny list of maximum size to another', { skip }, async (t) => {
  const { change } = await setUp(t)
  const many = (first: number): string[] =>
    Array.from({ length: MAX_DENIED_NETWORKS - 1 }, (_, i) => `${first}.${i >> 8}.${i & 0xff}.0/24`)
  assert.deepEqual(await change('replace', [...many(11), other]), [other])
  assert.deepEqual(await change('replace', [...many(12), client6]), [client6])
})

// Tests multicast discovery of trackers on the local network.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { type TestContext, test } from 'node:test'
import {
  DISCOVERY_GROUP_4,
  DISCOVERY_QUERY,
  type Discovered,
  datagramKindOf,
  encodeDiscovered,
} from '@skep/wire/tracker/discovery.ts'
import { type AnnounceTiers, openLanTrackerDiscovery } from './clusters.ts'

const LOOPBACK_INTERFACES = [{ name: 'lo', family: 4, address: '127.0.0.1' }] as const

/** Starts a fake sidecar that responds to discovery queries. Returns its port. */
async function startFakeSidecar(t: TestContext, announceList: Discovered['announceList']): Promise<number> {
  const socket = createSocket('udp4').bind(0)
  t.after(() => socket.close())
  await once(socket, 'listening')
  socket.addMembership(DISCOVERY_GROUP_4, '127.0.0.1')
  const found = { announceList, cluster: 'c1'.repeat(16), leader: 'r0', leaderId: 1, members: ['r0'] }
  socket.on('message', (bytes, { address, port }) => {
    if (datagramKindOf(bytes, 0, bytes.length) !== DISCOVERY_QUERY) return
    const transaction = bytes.readUInt32BE(8)
    // First send a response with the wrong transaction ID, which must be ignored.
    const wrong = { ...found, announceList: [['udp://127.0.0.1:1/announce']] }
    socket.send(encodeDiscovered(transaction ^ 1, wrong), port, address)
    socket.send(encodeDiscovered(transaction, found), port, address)
  })
  return socket.address().port
}

test('discovers a local tracker and drops URLs outside the local network', async (t) => {
  const multicastPort = await startFakeSidecar(t, [
    ['udp://127.0.0.1:6969/announce', 'http://198.51.100.1:80/announce'],
    ['http://198.51.100.1:80/announce'],
    ['wss://127.0.0.1:8168/announce'],
  ])
  const updates: AnnounceTiers[] = []
  const found = Promise.withResolvers<AnnounceTiers>()
  const savedTiers = [['udp://127.0.0.1:7/announce']]
  const clusters = openLanTrackerDiscovery({
    savedTiers,
    onTiersChanged: found.resolve,
    multicastPort,
    listInterfaces: () => LOOPBACK_INTERFACES,
  })
  t.after(() => clusters.stop())
  clusters.subscribe((tiers) => updates.push(tiers))
  assert.deepEqual(await found.promise, [['udp://127.0.0.1:6969/announce']])
  clusters.subscribe((tiers) => updates.push(tiers))
  assert.deepEqual(updates, [
    savedTiers,
    [['udp://127.0.0.1:6969/announce']],
    [['udp://127.0.0.1:6969/announce']],
  ])
})

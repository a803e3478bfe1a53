// Runs the shared UDP socket tests over AF_XDP, with real frames on a veth pair between two network
// namespaces.

import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { UdpClient } from '@skep/testing/harness/udp-client.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { changeNetworks } from '../../../swarm/table/networks.ts'
import { producerBuffers } from '../../../threads/producer.ts'
import { LocalReplica } from '../local-replica.case.ts'
import { socketCases } from '../socket/socket.case.ts'
import { createEventFd, startUdpWorkers, type UdpOptions } from '../start.ts'
import { openNamespaces, SERVER_INTERFACE, TEST_ADDRESSES } from './namespaces.case.ts'

const { reason, atServer, close } = await openNamespaces()

if (atServer === undefined) test('AF_XDP', { skip: reason }, () => {})
else {
  const { attach, detach, XdpUnavailableError } = await import('./attach.ts')
  after(() => close())
  let port = 20_000
  const start = (options: UdpOptions) =>
    atServer(async () => {
      const at = options.port === 0 ? ++port : options.port
      // A second tracker cannot attach to the interface, so let it fail on its regular socket.
      const xdp = options.port === 0 ? attach(SERVER_INTERFACE, at) : null
      const workers = await startUdpWorkers({ ...options, port: at, xdp })
      assert.deepEqual(workers.xdp, { queues: 1, errors: [] })
      return workers
    })
  socketCases('xdp', { useDgram: false, respondsFromRequestAddress: true, addresses: TEST_ADDRESSES, start })

  test('counts datagrams that the XDP program drops, although no worker receives them', async (t) => {
    // Disable the periodic sync, which would see the addresses of this thread's client namespace.
    t.mock.timers.enable({ apis: ['setInterval'] })
    const { store, buffers, controlBuffer: control } = new LocalReplica(16 << 20)
    changeNetworks(store, 'add', 0, parseNetwork(TEST_ADDRESSES.othersNetwork)!)
    const producers = [producerBuffers(1024, 1024, await createEventFd())]
    const workers = await start({ hosts: [TEST_ADDRESSES.server], port: 0, buffers, control, producers })
    t.after(() => workers.stop())
    const denied = await UdpClient.open(TEST_ADDRESSES.server, workers.ports.udp, TEST_ADDRESSES.other)
    t.after(() => denied.close())
    denied.sendRaw(new Uint8Array(98).fill(1))
    while (workers.counters().deniedNetwork === 0) await new Promise(setImmediate)
    const { received, deniedNetwork, batches } = workers.counters()
    assert.deepEqual({ received, deniedNetwork, batches }, { received: 1, deniedNetwork: 1, batches: 0 })
  })

  test('does not replace an XDP program that is already attached, and explains why attaching failed', async () => {
    await atServer(async () => {
      const first = attach(SERVER_INTERFACE, 1)
      assert.throws(
        () => attach(SERVER_INTERFACE, 2),
        (error) =>
          error instanceof XdpUnavailableError &&
          /another XDP program is already attached to vb/.test(error.message),
      )
      detach(first)
      detach(attach(SERVER_INTERFACE, 2))
      assert.throws(() => attach('nowhere0', 2), /interface nowhere0 does not exist.*--udp-interface/)
    })
  })
}

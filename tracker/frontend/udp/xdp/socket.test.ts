// Runs the shared UDP socket tests over AF_XDP, with real frames on a veth pair between two network
// namespaces.

import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { UdpClient } from '@skep/testing/harness/udp-client.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'
import { changeDeniedNetworks } from '../../../swarm/table/networks.ts'
import { allocateFrontEndRings } from '../../../threads/producer.ts'
import { LocalReplica } from '../local-replica.case.ts'
import { registerSocketTests } from '../socket/socket.case.ts'
import { createEventFd, startUdpWorkers, type UdpOptions } from '../start.ts'
import { createNetworkNamespaces, SERVER_INTERFACE, TEST_ADDRESSES } from './namespaces.case.ts'

const { skipReason: reason, inServerNamespace: atServer, close } = await createNetworkNamespaces()

if (atServer === undefined) test('AF_XDP', { skip: reason }, () => {})
else {
  const { attach, detach, XdpUnavailableError } = await import('./attach.ts')
  after(() => close())
  let port = 20_000
  const startWorkers = (options: UdpOptions) =>
    atServer(async () => {
      const at = options.port === 0 ? ++port : options.port
      // The port-in-use test starts a second tracker on a fixed port. That one gets no XDP program, because
      // an interface takes only one, and must fail when it binds its regular socket.
      const xdp = options.port === 0 ? attach(SERVER_INTERFACE, at) : null
      const workers = await startUdpWorkers({ ...options, port: at, xdp })
      assert.deepEqual(workers.xdp, { queueCount: 1, errors: [] })
      return workers
    })
  registerSocketTests('xdp', {
    useDgram: false,
    respondsFromRequestDestination: true,
    addresses: TEST_ADDRESSES,
    startWorkers,
  })

  test('counts datagrams that the XDP program drops, although no worker receives them', async (t) => {
    // Disable the periodic update of the XDP address map, which would read the addresses of the client's
    // network namespace instead of the server's.
    t.mock.timers.enable({ apis: ['setInterval'] })
    const { store, storeBuffers, replicaStatusBuffer: replicaStatus } = new LocalReplica(16 << 20)
    changeDeniedNetworks(store, 'add', 0, parseNetwork(TEST_ADDRESSES.secondClientNetwork)!)
    const ringBuffersByWorker = [allocateFrontEndRings(1024, 1024, await createEventFd())]
    const workers = await startWorkers({
      hosts: [TEST_ADDRESSES.server],
      port: 0,
      storeBuffers,
      replicaStatus,
      ringBuffersByWorker,
    })
    t.after(() => workers.stop())
    const denied = await UdpClient.open(TEST_ADDRESSES.server, workers.ports.udp, TEST_ADDRESSES.secondClient)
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

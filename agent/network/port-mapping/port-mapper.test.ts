// Tests the port mapper against a scripted NAT-PMP router on loopback.

import assert from 'node:assert/strict'
import { createSocket, type Socket } from 'node:dgram'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Logger } from '@skep/runtime/log.ts'
import { PCP_NONCE_BYTES, PCP_SERVER_PORT } from '@skep/wire/net/pcp.ts'
import type { BoundInterface } from '../bound-interface.ts'
import { Network } from '../network.ts'
import { PortMapper } from './port-mapper.ts'

/** Routes to loopback. It sends PCP and NAT-PMP requests to `routerPort`, and drops other datagrams. */
class LoopbackNetwork extends Network {
  routerPort = 0

  override bindUdp(): Socket {
    const socket = super.bindUdp(4, { address: '127.0.0.1' })
    const [connect, send] = [socket.connect.bind(socket), socket.send.bind(socket)]
    return Object.assign(socket, {
      connect: (port: number) => connect(port, '127.0.0.1'),
      send: (bytes: Uint8Array, port: number) =>
        port === PCP_SERVER_PORT && send(bytes, this.routerPort, '127.0.0.1'),
    })
  }
}

test('does not repeat a request at once when the router grants another port each time', async () => {
  let grantedCount = 0
  await using router = createSocket('udp4').on('message', (request, from) => {
    const [version, opcode = 0] = request
    if (version !== 0) return
    const response = Buffer.alloc(16)
    response[1] = 128 + opcode
    if (opcode !== 0) {
      response.set(request.subarray(4), 8)
      if (request.readUint32BE(8) > 0) response.writeUint16BE(50_000 + ++grantedCount, 10)
    }
    router.send(response, from.port, from.address)
  })
  const network = new LoopbackNetwork()
  network.routerPort = router.bindSync({ address: '127.0.0.1', port: 0 }).port
  const mapper = new PortMapper({
    isEnabled: true,
    network,
    listenHost: '0.0.0.0',
    pcpNonce: new Uint8Array(PCP_NONCE_BYTES),
    log: { info: () => {}, warn: assert.fail } as unknown as Logger,
    getPorts: () => ({ tcp: 6881, udp: null }),
    onMappingChange: (mapping) => network.setExternalPort(6881, mapping?.tcpPort),
  })
  network.onChange(() => mapper.refreshNow())
  await mapper.waitForFirstAttempt(60_000)
  await setImmediate()
  await mapper.stop()
  assert.equal(network.announcedPort(6881, '11.0.0.1'), 50_001)
  assert.equal(grantedCount, 1)
})

test('reports that the bound interface is down', async () => {
  const mapper = new PortMapper({
    isEnabled: false,
    network: new LoopbackNetwork({ boundInterface: { name: 'wg0', isUp: false } as BoundInterface }),
    listenHost: '0.0.0.0',
    pcpNonce: new Uint8Array(),
    log: {} as Logger,
    getPorts: () => ({ tcp: 6881, udp: null }),
    onMappingChange: () => {},
  })
  await mapper.stop()
  assert.equal(mapper.getReachability().problem, 'the interface wg0 is down')
})

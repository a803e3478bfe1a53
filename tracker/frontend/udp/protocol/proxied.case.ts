// Shared tests of the proxy port over real sockets. tracker/frontend/udp/socket/mmsg.test.ts and
// tracker/frontend/udp/socket/dgram.test.ts run them.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'node:test'
import { hashFromNumber } from '@skep/testing/harness/udp-client.ts'
import {
  mappedAddress,
  ProxyHeader,
  SPP,
  SPP_BYTES,
  writeProxyV2,
  writeSpp,
} from '@skep/wire/net/proxy-header.ts'
import {
  decodeUdpResponse,
  EVENT_STARTED,
  encodeRequest,
  type UdpResponse,
} from '@skep/wire/tracker/udp-tracker.ts'
import { allocateFrontEndRings } from '../../../threads/producer.ts'
import { trust } from '../../../threads/trusted-proxies.case.ts'
import { LocalReplica } from '../local-replica.case.ts'
import { createWakeupEventFd, startUdpWorkers, UdpOpenError } from '../start.ts'

const CLIENT_ADDRESSES = ['5.6.7.8', '2a01::7'] as const

async function setUp(
  useDgram: boolean,
  listener: { host: string; port: number; skipIfUnavailable: boolean },
) {
  const replica = new LocalReplica(16 << 20)
  const ringBuffersByWorker = [
    allocateFrontEndRings(64, 64, useDgram ? -1 : createWakeupEventFd()),
    allocateFrontEndRings(64, 64, useDgram ? -1 : createWakeupEventFd()),
  ]
  for (const producer of ringBuffersByWorker) replica.attachWorkerRings(producer)
  replica.start()
  const shared = {
    store: replica.storeBuffers,
    servingState: replica.servingStateBuffer,
    ringBuffersByWorker,
  }
  const proxied = { ...listener, trustedProxies: trust([]).buffer }
  const workers = await startUdpWorkers({ hosts: ['127.0.0.1'], port: 0, proxied, ...shared }).catch(
    async (error: unknown) => {
      await replica.stop()
      throw error
    },
  )
  const end = async (): Promise<void> => {
    await workers.stop()
    await replica.stop()
  }
  return { replica, workers, end }
}

/** Creates a test proxy in front of the given port. */
async function createTestProxy(host: string, port: number) {
  const socket = createSocket(host === '::1' ? 'udp6' : 'udp4')
  socket.bind(0, host)
  await once(socket, 'listening')
  /**
   * Forwards a client's request with a Simple Proxy Protocol (SPP) or PROXY v2 header. The response has an
   * SPP header only if the request had one.
   */
  const exchange = async (client: string, withSpp: boolean, request: Uint8Array): Promise<UdpResponse> => {
    const out = new Uint8Array(1600)
    const [from, to] = [mappedAddress(client)!, mappedAddress('198.51.100.1')!]
    const head = withSpp
      ? writeSpp(out, 0, from, 0, 7000, to, 0, 6969)
      : writeProxyV2(out, 0, from, 7000, to, 6969, null)
    out.set(request, head)
    socket.send(out.subarray(0, head + request.length), port, host)
    const [bytes] = (await once(socket, 'message')) as [Uint8Array]
    if (withSpp) {
      const header = new ProxyHeader()
      assert.deepEqual([header.read(bytes, 0, bytes.length), header.kind], [SPP_BYTES, SPP])
      assert.deepEqual([header.clientPort, header.destinationPort], [7000, 6969])
      assert.deepEqual(header.addresses, Uint8Array.from([...from, ...to]))
    }
    const response = decodeUdpResponse(bytes.subarray(withSpp ? SPP_BYTES : 0), client.includes(':') ? 6 : 4)
    assert.ok(response.kind !== 'refused')
    return response
  }
  const announce = async (client: string, withSpp: boolean, n: number): Promise<UdpResponse> => {
    const connected = await exchange(client, withSpp, encodeRequest({ kind: 'connect', transactionId: n }))
    assert.ok(connected.kind === 'connect')
    return exchange(
      client,
      withSpp,
      encodeRequest({
        kind: 'announce',
        connectionId: connected.connectionId,
        transactionId: n,
        infoHash: hashFromNumber(1),
        peerId: hashFromNumber(n),
        downloaded: 0n,
        left: 1n,
        uploaded: 0n,
        ip: 0,
        event: EVENT_STARTED,
        key: n,
        numWant: 50,
        port: n,
        urlData: new Uint8Array(0),
      }),
    )
  }
  return { exchange, announce, close: () => socket.close() }
}

/** Registers the proxy port tests for one UDP socket implementation. */
export function registerProxyPortTests(name: string, useDgram: boolean): void {
  for (const host of ['127.0.0.1', '::1'])
    test(`${name}: stores clients behind a proxy at ${host} with their own addresses, for both header formats`, async () => {
      const w = await setUp(useDgram, { host, port: 0, skipIfUnavailable: false })
      const p = await createTestProxy(host, w.workers.ports.proxiedUdp)
      for (const [i, client] of CLIENT_ADDRESSES.entries())
        for (const withSpp of [false, true]) {
          const first = await p.announce(client, withSpp, 1001 + i)
          assert.ok(first.kind === 'announce')
          const second = await p.announce(client, withSpp, 1011 + i)
          assert.deepEqual(second.kind === 'announce' && second.peers.map((peer) => peer.port), [1001 + i])
          assert.equal(second.kind === 'announce' && second.peers[0]!.address, client)
        }
      // The largest possible scrape must still fit into a receive slot together with the proxy header.
      const connected = await p.exchange(
        '5.6.7.8',
        true,
        encodeRequest({ kind: 'connect', transactionId: 1 }),
      )
      assert.ok(connected.kind === 'connect')
      const infoHashes = Array.from({ length: 74 }, (_, i) => hashFromNumber(i + 1))
      const { connectionId } = connected
      const scrape = encodeRequest({ kind: 'scrape', connectionId, transactionId: 2, infoHashes })
      const counted = await p.exchange('5.6.7.8', true, scrape)
      assert.equal(counted.kind === 'scrape' && counted.counts.length, 74)
      const counts = w.workers.counters()
      assert.deepEqual([counts.proxied, counts.proxiedMalformed, counts.proxiedUntrusted], [18, 0, 0])
      p.close()
      await w.end()
    })

  test(`${name}: if the UDP proxy port is in use, startup fails with an error that names it, unless the port is optional`, async () => {
    const listener = { host: '127.0.0.1', port: 0, skipIfUnavailable: false }
    const w = await setUp(useDgram, listener)
    const port = w.workers.ports.proxiedUdp
    await assert.rejects(setUp(useDgram, { ...listener, port }), (error) => {
      assert.ok(error instanceof UdpOpenError)
      assert.match(error.message, new RegExp(`${port}.*--proxied-udp-port`))
      return true
    })
    const without = await setUp(useDgram, { ...listener, port, skipIfUnavailable: true })
    assert.equal(without.workers.ports.proxiedUdp, 0)
    await without.end()
    await w.end()
  })
}

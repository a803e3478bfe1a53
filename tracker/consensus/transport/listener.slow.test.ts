// Tests the replica port under hostile connections: floods must not lock members out, and a removed key must
// not give access.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { test } from 'node:test'
import { type TLSSocket, connect as tlsConnect } from 'node:tls'
import { derivePsk } from '@skep/runtime/tls/psk.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { NETWORK_KEY, OTHER_NETWORK_KEY, type TestMember, withMembers } from './fixtures/tcp.ts'
import { NetworkKeys, pskClientOptions } from './psk.ts'

/** Keeps a fixed number of connections open from `localAddress`, reopening each one that is closed. */
function floodWithConnections(port: number, localAddress: string, count: number) {
  const sockets = new Set<Socket>()
  let ended = false
  let refused = 0
  const open = (): void => {
    if (ended) return
    const socket = connect({ port, host: '127.0.0.1', localAddress })
    sockets.add(socket)
    socket.on('error', () => {})
    socket.on('close', () => {
      refused++
      sockets.delete(socket)
      setImmediate(open)
    })
  }
  for (let i = 0; i < count; i++) open()
  return {
    closed: () => refused,
    end(): void {
      ended = true
      for (const socket of sockets) socket.destroy()
    },
  }
}

const restartedMemberOptions = {
  localIdentity: {
    clusterId: '0123456789abcdef0123456789abcdef',
    id: 2,
    name: 'r2',
    maxClusterVersion: 1,
    keepaliveMs: 1000,
    incarnation: 2,
  },
}

test('600 idle connections do not lock out a restarted member', { timeout: 60_000 }, () =>
  withMembers(
    [{}, restartedMemberOptions],
    async (a, b) => {
      // Tell `a` the address of `b` before the flood, so that handshakes from `b` use the pool for known
      // networks.
      a!.transport.setPeers([b!.peer])
      const others = floodWithConnections(a!.address.port, '127.0.0.2', 600)
      try {
        await a!.waitUntil(() => a!.callbackEvents.some((e) => e.startsWith('rejected incoming')))
        b!.transport.setPeers([a!.peer])
        await b!.waitForConnection(1)
      } finally {
        others.end()
      }
    },
    true,
  ),
)

/** Opens a TLS connection that ignores errors and discards input. */
function dialTls(port: number, options: object): TLSSocket {
  const socket = tlsConnect({ port, host: '127.0.0.1', rejectUnauthorized: false, ...options })
  socket.on('error', () => {})
  socket.resume()
  return socket
}

test('a saved TLS session is never resumed, before or after its key is removed', async () => {
  const keys = new NetworkKeys([OTHER_NETWORK_KEY, NETWORK_KEY])
  await withMembers(
    [{ networkKeys: keys }],
    async (a) => {
      const { port } = a!.address
      const first = dialTls(port, pskClientOptions(derivePsk(NETWORK_KEY)))
      const [session] = (await once(first, 'session')) as [Buffer]
      assert.ok(first.isSessionReused(), 'the first handshake must use the network key')
      const kept = [session, first.getSession()!]
      first.destroy()
      const without = { minVersion: 'TLSv1.3', ciphers: 'TLS_AES_128_GCM_SHA256' }
      const tried = async (): Promise<void> => {
        for (const session of kept) {
          const again = dialTls(port, { ...without, session })
          let opened = false
          again.once('secureConnect', () => {
            opened = again.isSessionReused()
            again.destroy()
          })
          await new Promise((resolve) => again.on('close', resolve))
          assert.equal(opened, false, 'a session was resumed')
        }
      }
      await tried()
      keys.replace([OTHER_NETWORK_KEY])
      await tried()
    },
    true,
  )
})

function connectCountOf(a: TestMember): number {
  return a.peerStatusOf(2)!.connectCount
}

test('removing a key locally closes the connections dialed with it, even if the other side still accepts it', async () => {
  const mine = new NetworkKeys([OTHER_NETWORK_KEY, NETWORK_KEY])
  const its = new NetworkKeys([NETWORK_KEY, OTHER_NETWORK_KEY])
  await withMembers([{ networkKeys: mine }, { networkKeys: its }], async (a) => {
    const before = connectCountOf(a!)
    mine.replace([NETWORK_KEY])
    await a!.waitUntil(() => connectCountOf(a!) >= before + 3)
  })
})

test('random bytes, broken handshakes and foreign keys do not disrupt the replica port', {
  timeout: 240_000,
}, async () => {
  await withMembers(
    [{}, restartedMemberOptions],
    async (a, b) => {
      const random = new Random(14)
      const { port } = a!.address
      const clientHello = await captureClientHello(pskClientOptions(derivePsk(NETWORK_KEY)))
      const foreignClient = pskClientOptions(derivePsk(OTHER_NETWORK_KEY))
      const noise = (): Uint8Array => {
        const bytes = Uint8Array.from(clientHello.subarray(0, random.below(clientHello.length) + 1))
        for (let n = random.below(6); n > 0; n--) bytes[random.below(bytes.length)] = random.below(256)
        return random.below(4) === 0 ? bytes.map(() => random.below(256)) : bytes
      }
      const one = async (): Promise<void> => {
        const socket = random.below(8) === 0 ? dialTls(port, foreignClient) : connect(port, '127.0.0.1')
        const closed = new Promise((resolve) => socket.on('close', resolve))
        socket.on('error', () => {})
        socket.resume()
        // Some connections stay open until the server closes them.
        if (random.below(16) === 0) socket.write(noise())
        else socket.end(noise())
        await closed
      }
      const worker = async (): Promise<void> => {
        for (let i = 0; i < 8; i++) await one()
      }
      const all = Promise.all(Array.from({ length: 100 }, worker))
      a!.transport.setPeers([b!.peer])
      b!.transport.setPeers([a!.peer])
      await Promise.all([a!.waitForConnection(2), b!.waitForConnection(1)])
      await all
      assert.deepEqual([a!.peerStatusOf(2)!.state, b!.peerStatusOf(1)!.state], ['connected', 'connected'])
      assert.ok(a!.transport.rejectedConnections.length <= 16)
      assert.deepEqual(a!.receivedFrames, [])
    },
    true,
  )
})

/** Returns the ClientHello of a TLS client with these options. */
async function captureClientHello(options: object): Promise<Buffer> {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = dialTls((server.address() as AddressInfo).port, options)
  const [socket] = (await once(server, 'connection')) as [Socket]
  const [bytes] = (await once(socket, 'data')) as [Buffer]
  client.destroy()
  socket.destroy()
  server.close()
  return bytes
}

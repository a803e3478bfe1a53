// Tests connection admission on the replica port, and the errors reported on both sides.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, connect } from 'node:net'
import { test } from 'node:test'
import { createServer as createTlsServer, connect as tlsConnect } from 'node:tls'
import { MSG_APP } from '@skep/raft/message.ts'
import { derivePsk } from '@skep/runtime/tls/psk.ts'
import { encodeJson } from '@skep/wire/json.ts'
import { redialBackoffMs } from './backoff.ts'
import {
  CLUSTER_ID,
  NETWORK_KEY,
  networkKeysOf,
  OTHER_NETWORK_KEY,
  openRawConnection,
  raftMessageOf,
  type TestMember,
  withMembers,
} from './fixtures/tcp.ts'
import {
  HELLO_FRAME,
  PING_FRAME,
  PONG_FRAME,
  RAFT_MESSAGE_FRAME,
  REJECTED_FRAME,
  WELCOME_FRAME,
} from './frames/frame.ts'
import type { Hello } from './frames/frame-body.ts'
import { APPENDS_CHANNEL, CONTROL_CHANNEL } from './frames/types.ts'
import { NetworkKeys, pskClientOptions, pskServerOptions } from './psk.ts'

function setDialTarget(a: TestMember, b: TestMember, change = {}): void {
  a.transport.setPeers([{ ...b.peer, ...change }])
}

test('a wrong network key is rejected and reported on both sides', () =>
  withMembers(
    [{}, { networkKeys: networkKeysOf(OTHER_NETWORK_KEY) }],
    async (a, b) => {
      setDialTarget(a!, b!)
      await a!.waitUntil(() => a!.peerStatusOf(2)!.state === 'refused')
      assert.equal(
        a!.peerStatusOf(2)!.detail,
        'refused: wrong network key; give both replicas the same --network-key-file',
      )
      await b!.waitUntil(() => b!.callbackEvents.length > 0)
      assert.equal(b!.callbackEvents[0], 'rejected incoming: wrong network key')
      assert.equal(b!.transport.rejectedConnections[0]!.message, 'wrong network key')
      assert.equal(b!.transport.rejectedConnections[0]!.from, '127.0.0.1')
    },
    true,
  ))

test('during a key rotation, members connect if they share at least one key', async () => {
  const rings = [
    networkKeysOf(NETWORK_KEY),
    networkKeysOf(NETWORK_KEY, OTHER_NETWORK_KEY),
    networkKeysOf(OTHER_NETWORK_KEY, NETWORK_KEY),
    networkKeysOf(OTHER_NETWORK_KEY),
  ]
  const meet = [
    [0, 1],
    [1, 2],
    [2, 3],
    [0, 2],
    [1, 3],
  ] as const
  for (const [i, j] of meet)
    await withMembers([{ networkKeys: rings[i]! }, { networkKeys: rings[j]! }], async (a, b) => {
      a!.transport.send(2, raftMessageOf(MSG_APP, 1))
      await b!.waitUntil(() => b!.receivedFrames.length === 1)
    })
})

test('a changed key takes effect at the next dial', async () => {
  const keys = new NetworkKeys([OTHER_NETWORK_KEY])
  await withMembers(
    [{ networkKeys: keys, random: () => 0.999 }, {}],
    async (a, b) => {
      setDialTarget(a!, b!)
      await b!.waitUntil(() => b!.callbackEvents.includes('rejected incoming: wrong network key'))
      keys.replace([NETWORK_KEY])
      await a!.waitForConnection(2)
    },
    true,
  )
})

test('removing a key closes its connections, which reconnect with the remaining key', async () => {
  const mine = new NetworkKeys([OTHER_NETWORK_KEY, NETWORK_KEY])
  const its = new NetworkKeys([NETWORK_KEY, OTHER_NETWORK_KEY])
  await withMembers([{ networkKeys: mine }, { networkKeys: its }], async (a, b) => {
    // The connections use the old key. Both members now switch to the new key and remove the old one.
    mine.replace([NETWORK_KEY, OTHER_NETWORK_KEY])
    const before = a!.peerStatusOf(2)!.connectCount
    its.replace([NETWORK_KEY])
    mine.replace([NETWORK_KEY])
    await a!.waitUntil(() => a!.peerStatusOf(2)!.connectCount >= before + 3)
    a!.transport.send(2, raftMessageOf(MSG_APP, 1))
    await b!.waitUntil(() => b!.receivedFrames.length === 1)
  })
})

test('plain TCP and TLS without the key are rejected', () =>
  withMembers([{}], async (a) => {
    const { port } = a!.address
    const plain = connect(port, '127.0.0.1')
    plain.on('error', () => {})
    plain.write('GET / HTTP/1.1\r\n\r\n')
    await a!.waitUntil(() => a!.callbackEvents.length === 1)
    assert.match(a!.callbackEvents[0]!, /^rejected incoming: the TLS handshake with a network key failed/)
    const certificate = tlsConnect({ port, host: '127.0.0.1', rejectUnauthorized: false })
    await new Promise<void>((resolve) => certificate.on('error', () => resolve()))
    await a!.waitUntil(() => a!.callbackEvents.length === 2)
    const older = tlsConnect({
      port,
      host: '127.0.0.1',
      ...pskClientOptions(derivePsk(NETWORK_KEY)),
      minVersion: 'TLSv1.2',
      maxVersion: 'TLSv1.2',
    })
    await new Promise<void>((resolve) => older.on('error', () => resolve()))
  }))

test('a wrong cluster, a wrong member and a removed member are each rejected with a specific message', async () => {
  const other = 'f'.repeat(32)
  const self = {
    clusterId: CLUSTER_ID,
    id: 1,
    name: 'r1',
    maxClusterVersion: 1,
    keepaliveMs: 1000,
    incarnation: 1,
  }
  await withMembers(
    [{ localIdentity: { ...self, clusterId: other } }, {}],
    async (a, b) => {
      setDialTarget(a!, b!)
      await a!.waitUntil(() => a!.peerStatusOf(2)!.state === 'refused')
      const reason = `"r2" belongs to cluster ${CLUSTER_ID}, not to ${other}`
      assert.equal(a!.peerStatusOf(2)!.detail, `refused: ${reason}`)
      assert.deepEqual(a!.callbackEvents[0], `refused by 2: wrong cluster: ${reason}`)
      assert.equal(b!.callbackEvents[0], `rejected incoming: "r1" (member 1): ${reason}`)
    },
    true,
  )
  await withMembers(
    [{}, {}],
    async (a, b) => {
      setDialTarget(a!, b!, { id: 7 })
      await a!.waitUntil(() => a!.peerStatusOf(7)!.state === 'refused')
      assert.equal(
        a!.peerStatusOf(7)!.detail,
        'refused: expected member 7 at this address, but found "r2" (member 2)',
      )
      b!.admissionHandler = (hello) => ({
        code: 'removed member',
        message: `member ${hello.from} was removed`,
      })
      setDialTarget(a!, b!)
      await a!.waitUntil(
        () => a!.callbackEvents.at(-1) === 'refused by 2: removed member: member 1 was removed',
      )
      assert.equal(a!.peerStatusOf(2)!.detail, 'refused: member 1 was removed')
    },
    true,
  )
})

test('a replica rejects member connections until it has bootstrapped, and does not warn about them', () =>
  withMembers(
    [
      {},
      {
        localIdentity: {
          clusterId: '',
          id: 2,
          name: 'r2',
          maxClusterVersion: 1,
          keepaliveMs: 1000,
          incarnation: 1,
        },
      },
    ],
    async (a, b) => {
      setDialTarget(a!, b!)
      await a!.waitUntil(() => a!.callbackEvents.some((e) => e.startsWith('refused by 2: no cluster yet')))
      b!.transport.setLocalIdentity({
        clusterId: CLUSTER_ID,
        id: 2,
        name: 'r2',
        maxClusterVersion: 1,
        keepaliveMs: 1000,
        incarnation: 1,
      })
      await a!.waitForConnection(2)
      assert.deepEqual(b!.transport.rejectedConnections, [])
    },
    true,
  ))

test('a client that disconnects during the handshake causes no warning', () =>
  withMembers(
    [{}, {}],
    async (a, b) => {
      const socket = connect(b!.address.port, '127.0.0.1')
      await new Promise((resolve) => socket.once('connect', resolve))
      // Send part of a TLS record, so that the server waits for the rest.
      await new Promise((resolve) => socket.write(new Uint8Array([22, 3, 1, 2, 0, 1]), resolve))
      socket.resetAndDestroy()
      setDialTarget(a!, b!)
      await a!.waitForConnection(2)
      assert.deepEqual(b!.transport.rejectedConnections, [])
    },
    true,
  ))

test('dialing a port that does not speak TLS reports an error', () =>
  withMembers([{}], async (a) => {
    await using server = createHttpServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    a!.transport.setPeers([{ id: 2, name: 'r2', address: { host: '127.0.0.1', port } }])
    await a!.waitUntil(() => a!.peerStatusOf(2)!.lastError !== '')
    assert.match(a!.peerStatusOf(2)!.lastError, /does not use TLS/)
  }))

test('closes a connection that sends another frame format', () =>
  withMembers([{}], async (a) => {
    const other = await openRawConnection(a!.address.port)
    // Byte 7 of the header is the format version.
    other.write(new Uint8Array(64).with(4, HELLO_FRAME).with(7, 2))
    assert.equal(await other.nextFrameKind(), 'closed')
  }))

test('dialing a replica with another frame format reports an error', () =>
  withMembers([{}], async (a) => {
    const tls = { ...pskServerOptions(networkKeysOf(NETWORK_KEY)), ALPNProtocols: ['skep/9'] }
    await using other = createTlsServer(tls, (socket) => socket.destroy())
    await once(other.listen(0, '127.0.0.1'), 'listening')
    const { port } = other.address() as AddressInfo
    a!.transport.setPeers([{ id: 2, name: 'r2', address: { host: '127.0.0.1', port } }])
    await a!.waitUntil(() => a!.peerStatusOf(2)!.lastError !== '')
    assert.match(a!.peerStatusOf(2)!.lastError, /another frame format/)
  }))

function encodeTestHello(change: Partial<Hello> = {}): Uint8Array {
  return encodeJson({
    clusterId: CLUSTER_ID,
    from: 1,
    to: 2,
    name: 'r1',
    channel: APPENDS_CHANNEL,
    maxClusterVersion: 1,
    keepaliveMs: 1000,
    incarnation: 5,
    dial: 5,
    ...change,
  })
}

test('a frame before the hello, a wrong sender or an oversized hello closes the connection', () =>
  withMembers(
    [{}, {}],
    async (_a, b) => {
      const { port } = b!.address
      const early = await openRawConnection(port)
      early.send(RAFT_MESSAGE_FRAME, 1, 2, raftMessageOf(MSG_APP, 1))
      assert.deepEqual(
        [await early.nextFrameKind(), await early.nextFrameKind()],
        [`${REJECTED_FRAME} malformed`, 'closed'],
      )
      const admitted = await openRawConnection(port)
      admitted.send(HELLO_FRAME, 1, 2, encodeTestHello())
      assert.equal(await admitted.nextFrameKind(), `${WELCOME_FRAME}`)
      admitted.send(RAFT_MESSAGE_FRAME, 1, 2, raftMessageOf(MSG_APP, 2))
      await b!.waitUntil(() => b!.receivedFrames.length === 1)
      admitted.send(PING_FRAME, 1, 2)
      assert.equal(await admitted.nextFrameKind(), `${PONG_FRAME}`)
      admitted.send(RAFT_MESSAGE_FRAME, 3, 2, raftMessageOf(MSG_APP, 3))
      assert.equal(await admitted.nextFrameKind(), 'closed')
      const long = await openRawConnection(port)
      long.send(HELLO_FRAME, 1, 2, new Uint8Array(70_000))
      assert.equal(await long.nextFrameKind(), 'closed')
      assert.deepEqual(b!.receivedFrames, ['1: raft 3/2'])
    },
    true,
  ))

test("a member's newest connection closes older ones, whose frames are ignored", () =>
  withMembers(
    [{}, {}],
    async (_a, b) => {
      const { port } = b!.address
      const old = await openRawConnection(port)
      old.send(HELLO_FRAME, 1, 2, encodeTestHello())
      assert.equal(await old.nextFrameKind(), `${WELCOME_FRAME}`)
      for (const older of [{ dial: 4 }, { incarnation: 4, dial: 9 }, {}]) {
        const late = await openRawConnection(port)
        late.send(HELLO_FRAME, 1, 2, encodeTestHello(older))
        late.send(RAFT_MESSAGE_FRAME, 1, 2, raftMessageOf(MSG_APP, 1))
        assert.equal(await late.nextFrameKind(), `${REJECTED_FRAME} superseded`)
      }
      const other = await openRawConnection(port)
      other.send(HELLO_FRAME, 1, 2, encodeTestHello({ channel: CONTROL_CHANNEL }))
      assert.equal(await other.nextFrameKind(), `${WELCOME_FRAME}`)
      const restarted = await openRawConnection(port)
      restarted.send(HELLO_FRAME, 1, 2, encodeTestHello({ incarnation: 6, dial: 1 }))
      assert.equal(await restarted.nextFrameKind(), `${WELCOME_FRAME}`)
      assert.equal(await old.nextFrameKind(), 'closed')
      restarted.send(RAFT_MESSAGE_FRAME, 1, 2, raftMessageOf(MSG_APP, 2))
      await b!.waitUntil(() => b!.receivedFrames.length === 1)
      assert.deepEqual(b!.receivedFrames, ['1: raft 3/2'])
      assert.deepEqual(b!.callbackEvents, ['started 1 5', 'started 1 6'])
    },
    true,
  ))

test('a second process with the same member ID is rejected while the first answers pings, and admitted once it is gone', () =>
  withMembers(
    [{}, {}],
    async (_a, b) => {
      const { port } = b!.address
      b!.admissionHandler = (_hello, rival) =>
        rival === null ? null : { code: rival.alive ? 'duplicate' : 'possible duplicate', message: 'two' }
      const incarnationInfo = (nonce: string) => ({ nonce, incarnation: 5, writeBatchCount: 9, lastIndex: 3 })
      const original = await openRawConnection(port)
      original.send(HELLO_FRAME, 1, 2, encodeTestHello({ incarnationInfo: incarnationInfo('aa') }))
      assert.equal(await original.nextFrameKind(), `${WELCOME_FRAME}`)
      const connectCopy = async (): Promise<string> => {
        const copy = await openRawConnection(port)
        copy.send(
          HELLO_FRAME,
          1,
          2,
          encodeTestHello({ incarnationInfo: incarnationInfo('bb'), incarnation: 6 }),
        )
        return copy.nextFrameKind()
      }
      assert.equal(await connectCopy(), `${REJECTED_FRAME} possible duplicate`)
      assert.equal(await original.nextFrameKind(), `${PING_FRAME}`)
      original.send(PONG_FRAME, 1, 2)
      original.send(PING_FRAME, 1, 2)
      assert.equal(await original.nextFrameKind(), `${PONG_FRAME}`)
      assert.equal(await connectCopy(), `${REJECTED_FRAME} duplicate`)
      // The original process's earlier pong does not count for a second copy, which must wait for a new ping.
      const another = await openRawConnection(port)
      another.send(
        HELLO_FRAME,
        1,
        2,
        encodeTestHello({ incarnationInfo: incarnationInfo('cc'), incarnation: 6 }),
      )
      assert.equal(await another.nextFrameKind(), `${REJECTED_FRAME} possible duplicate`)
      // The original process's frames are still delivered. Once it disconnects, the duplicate is admitted.
      original.send(RAFT_MESSAGE_FRAME, 1, 2, raftMessageOf(MSG_APP, 2))
      await b!.waitUntil(() => b!.receivedFrames.length === 1)
      original.close()
      for (let response = ''; response !== `${WELCOME_FRAME}`;) response = await connectCopy()
      assert.deepEqual(
        b!.callbackEvents.filter((e) => e.startsWith('started')),
        ['started 1 5', 'started 1 6'],
      )
    },
    true,
  ))

test('a server that presents a certificate instead of the key is not trusted', async () => {
  const pem = readFileSync(new URL('testdata/impostor.pem', import.meta.url))
  const impostor = createTlsServer({ key: pem, cert: pem }, () => assert.fail('the impostor was trusted'))
  await new Promise<void>((resolve) => impostor.listen(0, '127.0.0.1', resolve))
  const { port } = impostor.address() as AddressInfo
  try {
    await withMembers(
      [{}],
      async (a) => {
        a!.transport.setPeers([{ id: 2, name: 'r2', address: { host: '127.0.0.1', port } }])
        await a!.waitUntil(() => a!.peerStatusOf(2)!.lastError !== '')
        assert.equal(a!.peerStatusOf(2)!.connectCount, 0)
      },
      true,
    )
  } finally {
    impostor.close()
  }
})

test('a PSK identity is deterministic, differs per key and does not contain the key', () => {
  const [a, b, again] = [derivePsk(NETWORK_KEY), derivePsk(OTHER_NETWORK_KEY), derivePsk(NETWORK_KEY)]
  assert.deepEqual(a, again)
  assert.notEqual(a.identity, b.identity)
  assert.notDeepEqual(a.key, b.key)
  assert.equal(a.identity.includes(a.key.toString('hex').slice(0, 8)), false)
})

test('dial backoff doubles up to one second, with jitter, and is never zero', () => {
  assert.deepEqual(
    [1, 2, 3, 4, 5, 6, 100].map((n) => redialBackoffMs(n, false, 0)),
    [50, 100, 200, 400, 800, 1000, 1000],
  )
  assert.equal(redialBackoffMs(1, false, 0.999_999) > 25, true)
  assert.equal(redialBackoffMs(1, true, 0), 2000)
})

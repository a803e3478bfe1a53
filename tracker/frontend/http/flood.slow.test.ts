// Load tests with thousands of pending RPCs and with more connections than the limit.
// Every accepted request gets one response, other clients are served meanwhile, and all slots are released
// afterwards.

import assert from 'node:assert/strict'
import { type ClientHttp2Session, connect as connectHttp2 } from 'node:http2'
import { connect, type Socket } from 'node:net'
import { test } from 'node:test'
import { create, fromBinary, toBinary } from '@bufbuild/protobuf'
import {
  AnnounceRequestSchema,
  AnnounceResponseSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { APPLIED } from '../../threads/outcome.ts'
import { announce, get, hash, setUp, waitUntil } from './client.case.ts'

const SESSIONS = 40
const STREAMS = 100

const messageOf = (n: number): Buffer => {
  const peerId = Buffer.alloc(20, 65)
  peerId.writeUInt32BE(n)
  const fields = { infoHash: hash(1), peerId, port: 1024 + n, leftBytes: 5n, event: 1, numwant: 0 }
  const message = toBinary(AnnounceRequestSchema, create(AnnounceRequestSchema, fields))
  const head = Buffer.alloc(5)
  head.writeUInt32BE(message.length, 1)
  return Buffer.concat([head, message])
}

/** Announces over gRPC and returns the leecher count. */
function call(session: ClientHttp2Session, n: number): Promise<number> {
  const path = '/skep.tracker.v1.Tracker/Announce'
  const stream = session.request({
    ':method': 'POST',
    ':path': path,
    'content-type': 'application/grpc',
    te: 'trailers',
  })
  const chunks: Buffer[] = []
  stream.on('data', (chunk: Buffer) => chunks.push(chunk))
  stream.end(messageOf(n))
  return new Promise((resolve, reject) => {
    stream.on('error', reject)
    stream.on('trailers', (trailers) => {
      if (trailers['grpc-status'] !== '0') reject(new Error(String(trailers['grpc-message'])))
    })
    stream.on('end', () =>
      resolve(fromBinary(AnnounceResponseSchema, Buffer.concat(chunks).subarray(5)).leechers),
    )
  })
}

test(`responds to ${SESSIONS * STREAMS} calls that await commit and serves other clients meanwhile`, async (t) => {
  const { port, replica, front } = await setUp(t, { maxConnections: 200 }, { slots: 8192 })
  await announce({ port }, 1)
  replica.outcome = null
  const sessions = Array.from({ length: SESSIONS }, (_, i) =>
    connectHttp2(`http://127.0.0.1:${port}`, {
      createConnection: () => connect({ port, host: '127.0.0.1', localAddress: `127.0.0.${2 + (i >> 3)}` }),
    }),
  )
  const calls = sessions.flatMap((session, i) =>
    Array.from({ length: STREAMS }, (_, n) => call(session, i * STREAMS + n)),
  )
  await waitUntil(() => front.counters().pendingNow === calls.length)
  assert.equal((await get(port, '/livez')).status, 200)
  assert.equal((await announce({ port }, 1)).incomplete, 1)
  replica.outcome = APPLIED
  replica.control.wakeReplica()
  replica.runIteration()
  const leechers = await Promise.all(calls)
  assert.ok(leechers.every((count) => count > 1 && count <= calls.length + 1))
  assert.equal(replica.store.peerCount, calls.length + 1)
  assert.deepEqual([front.counters().pendingNow, front.counters().callsNow], [0, 0])
  for (const session of sessions) session.destroy()
  await waitUntil(() => front.counters().connectionsNow === 0)
})

test('stays near the connection limit under thousands of connections and releases them all', async (t) => {
  const limit = 256
  const { port, front } = await setUp(t, { maxConnections: limit })
  const open = new Set<Socket>()
  const flood = Array.from({ length: 4000 }, (_, n) => {
    const socket = connect({ port, host: '127.0.0.1', localAddress: `127.0.${1 + (n % 50)}.1` })
    open.add(socket)
    socket.on('error', () => {})
    // Half of the connections send an incomplete request.
    if (n % 2 === 0) socket.write('POST /skep.tracker.v1.Tracker/Publish HTTP/1.1\r\nHost: t\r\n')
    return new Promise<void>((resolve) =>
      socket.once('close', () => {
        open.delete(socket)
        resolve()
      }),
    )
  })
  await waitUntil(() => front.counters().connectionsRefused > 0)
  assert.ok(front.counters().connectionsNow <= limit + 64, `${front.counters().connectionsNow} are open`)
  for (const socket of open) socket.destroy()
  await Promise.all(flood)
  await waitUntil(() => front.counters().connectionsNow === 0)
  assert.equal((await announce({ port }, 1)).incomplete, 1)
})

// Runs the shared UDP socket tests on the recvmmsg/sendmmsg socket, plus tests specific to it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { AF_INET } from '@skep/native/sockaddr.ts'
import { registerProxyPortTests } from '../protocol/fixtures/proxied.ts'
import { registerSocketTests } from './fixtures/socket.ts'
import { openUdp } from './mmsg.ts'

const skip = hasNativeCalls() ? false : 'ffi: recvmmsg and sendmmsg are unavailable'

if (skip === false) {
  registerSocketTests('mmsg', { useDgram: false, respondsFromRequestDestination: true })
  registerProxyPortTests('mmsg', false)
}

test('opening a socket throws EADDRNOTAVAIL for a non-local address and EINVAL for a host name', {
  skip,
}, async () => {
  const options = {
    port: 0,
    reusePort: false,
    receiveBufferBytes: 65536,
    sendBufferBytes: 65536,
    maxBatchSize: 4,
    maxResponseBytes: 1200,
  }
  assert.throws(() => openUdp({ ...options, host: '192.0.2.1' }), {
    code: 'EADDRNOTAVAIL',
    message: /192\.0\.2\.1/,
  })
  assert.throws(() => openUdp({ ...options, host: 'localhost' }), { code: 'EINVAL' })
})

test('counts receive buffer drops and keeps sending after one datagram fails', {
  skip,
}, async () => {
  const options = {
    host: '127.0.0.1',
    port: 0,
    reusePort: false,
    receiveBufferBytes: 4096,
    sendBufferBytes: 65536,
    maxBatchSize: 16,
    maxResponseBytes: 1200,
  }
  const server = openUdp(options)
  const sender = openUdp({ ...options, receiveBufferBytes: 65536 })
  assert.ok(server.receiveBufferBytes >= 1024)
  const fill = (o: number, address: number, port: number) => {
    const { outbox } = sender
    outbox.recipients[o * 8] = AF_INET | (((port >>> 8) | ((port & 0xff) << 8)) << 16)
    outbox.recipients[o * 8 + 1] = address
    outbox.words[o * outbox.strideWords] = o
    outbox.setLength(o, 1000)
  }
  const loopback = 0x0100007f
  fill(0, loopback, server.port)
  fill(1, 0, 0) // the kernel rejects port 0
  fill(2, loopback, server.port)
  sender.outbox.queuedCount = 3
  assert.equal(sender.send(), 2)
  assert.equal(sender.sendErrorCount, 1)
  assert.equal(server.receive(), 2)
  assert.equal(server.inbox.words[server.inbox.strideWords], 2)
  assert.equal(server.inbox.lengthOf(0), 1000)
  assert.equal(server.receive(), 0)
  for (let o = 0; o < 16; o++) fill(o, loopback, server.port)
  sender.outbox.queuedCount = 16
  assert.equal(sender.send(), 16)
  const got = server.receive()
  assert.ok(
    got < 16 && server.receiveDropCount() === 16 - got,
    `${got} received, ${server.receiveDropCount()} dropped`,
  )
  server.close()
  sender.close()
})

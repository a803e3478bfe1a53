// Tests the agent's fallbacks and errors on a system without native calls. utp.slow.test.ts covers its UDP
// port.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { open } from 'node:fs/promises'
import { type AddressInfo, connect } from 'node:net'
import { test } from 'node:test'
import { USAGE } from '@skep/runtime/exit-codes.ts'
import { disableNativeCalls } from '@skep/testing/native.ts'
import { BoundInterface } from '../network/bound-interface.ts'
import { DIRECT_NETWORK } from '../network/network.ts'
import { useBbr } from '../network/transport/bbr.ts'
import { listenTcp } from '../network/transport/tcp.ts'
import { createPreallocator } from '../storage/fs/preallocate.ts'
import { trySyncFileSystem } from '../storage/fs/sync.ts'

test('--bind-interface and --allocation full are usage errors', (t) => {
  disableNativeCalls(t)
  assert.throws(() => new BoundInterface('lo'), {
    exitCode: USAGE,
    message: /^--bind-interface .*needs native/,
  })
  assert.throws(createPreallocator, { exitCode: USAGE, message: /^--allocation full needs native/ })
})

test('an accepted TCP connection delivers its data, and the sender keeps its congestion control', async (t) => {
  disableNativeCalls(t)
  const [data, chunks, closed] = [randomBytes(1 << 20), [] as Buffer[], Promise.withResolvers()]
  await using server = await listenTcp(
    DIRECT_NETWORK,
    '127.0.0.1',
    0,
    () => true,
    (transport) => {
      transport.listener = {
        onData: (bytes, from, to) => chunks.push(Buffer.from(bytes.subarray(from, to))),
        onClose: closed.resolve,
      }
    },
  )
  let usesBbr: boolean | undefined
  const socket = connect((server.address() as AddressInfo).port, '127.0.0.1', () => {
    usesBbr = useBbr(socket)
    socket.end(data)
  })
  await closed.promise
  assert.ok(Buffer.concat(chunks).equals(data))
  assert.equal(usesBbr, false)
})

test('a file system is not reported as synced, so that each file is synced', async (t) => {
  disableNativeCalls(t)
  await using file = await open(import.meta.filename)
  assert.equal(await trySyncFileSystem(file, import.meta.filename), false)
})

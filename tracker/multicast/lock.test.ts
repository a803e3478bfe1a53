// Tests the lock that allows only one active sidecar per replica.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SidecarLock } from './lock.ts'

const skip = process.platform !== 'linux' && 'linux: the sidecar runs only on Linux'

test('one sidecar holds the lock per replica, and another acquires it after release', {
  skip,
}, async () => {
  const replica = { host: '127.0.0.1', port: process.pid & 0xffff }
  const [first, second] = [new SidecarLock(replica), new SidecarLock(replica)]
  const other = new SidecarLock({ ...replica, host: '::1' })
  assert.deepEqual(
    [await first.tryAcquire(), await second.tryAcquire(), await other.tryAcquire()],
    [true, false, true],
  )
  assert.deepEqual([await first.tryAcquire(), await second.tryAcquire()], [true, false])
  first.release()
  assert.deepEqual([await second.tryAcquire(), await first.tryAcquire()], [true, false])
  second.release()
  other.release()
})

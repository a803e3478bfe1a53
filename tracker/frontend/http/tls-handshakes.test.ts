// Tests the scheduling of TLS handshakes, without sockets.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AddressQuota } from './scheduling.ts'
import { TlsHandshakeQueue } from './tls-handshakes.ts'

test('limits TLS handshakes per event loop iteration and alternates between addresses', () => {
  const handshakes = new TlsHandshakeQueue()
  const [flood, honest] = [new AddressQuota(100), new AddressQuota(100)]
  const started: string[] = []
  for (let n = 0; n < 10; n++) handshakes.schedule(flood, () => started.push('f'))
  handshakes.schedule(honest, () => started.push('h'))
  assert.equal(started.join(''), 'ffff')
  assert.equal(handshakes.startQueuedHandshakes(), true)
  assert.equal(started.join(''), 'fffffhff')
  assert.equal(handshakes.startQueuedHandshakes(), false)
  assert.equal(started.join(''), 'fffffhfffff')
  handshakes.startQueuedHandshakes()
  handshakes.schedule(honest, () => started.push('h'))
  assert.equal(started.length, 12)
})

// Tests the scheduling of TLS handshakes, without sockets.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AddressQuota } from './common/scheduling.ts'
import { Handshakes } from './tls-handshakes.ts'

test('limits handshakes per iteration and alternates between addresses', () => {
  const handshakes = new Handshakes()
  const [flood, honest] = [new AddressQuota(100, 100), new AddressQuota(100, 100)]
  const started: string[] = []
  for (let n = 0; n < 10; n++) handshakes.begin(flood, () => started.push('f'))
  handshakes.begin(honest, () => started.push('h'))
  assert.equal(started.join(''), 'ffff')
  assert.equal(handshakes.turn(), true)
  assert.equal(started.join(''), 'fffffhff')
  assert.equal(handshakes.turn(), false)
  assert.equal(started.join(''), 'fffffhfffff')
  handshakes.turn()
  handshakes.begin(honest, () => started.push('h'))
  assert.equal(started.length, 12)
})

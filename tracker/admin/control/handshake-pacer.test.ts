// Tests the order in which the control port starts TLS handshakes during a flood.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { until } from '@skep/testing/harness/wait.ts'
import { HandshakePacer } from './handshake-pacer.ts'

test('a known and a new client overtake a flood that fills the queue, and each handshake has one outcome', async () => {
  const pacer = new HandshakePacer(40)
  const [started, evicted]: [string[], string[]] = [[], []]
  const connect = (address: string, isKnownNetwork = false) =>
    pacer.schedule({
      address,
      isKnownNetwork,
      start: () => started.push(address),
      evict: () => evicted.push(address),
    })
  for (let i = 0; i < 98; i++) connect(`10.0.0.${i % 4}`)
  assert.equal(started.length, 8)
  connect('10.1.0.1', true)
  assert.equal(started.at(-1), '10.1.0.1')
  connect('10.2.0.1')
  await until('the queue is empty', 10_000, () => started.length + evicted.length === 100)
  assert.deepEqual(started.slice(8, 10), ['10.1.0.1', '10.2.0.1'])
  assert.equal(started.length, 49)
})

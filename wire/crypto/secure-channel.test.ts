// Tests the encrypted record layer over a slow or tampering transport.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { deriveCiphers } from './noise.ts'
import { CLOSE_ABNORMAL, EncryptedChannel, WINDOW_BYTES } from './secure-channel.ts'

/** Creates both ends. Records queue in `up` and `down` until `carry` delivers them. */
function createChannelPair(maxMessageBytes = 1 << 20) {
  const [up, down]: [Uint8Array[], Uint8Array[]] = [[], []]
  const received: string[] = []
  const ended: [number, string][] = []
  const end = (first: boolean, queue: Uint8Array[]): EncryptedChannel =>
    new EncryptedChannel({
      ciphers: deriveCiphers(new Uint8Array(32).fill(7), new Uint8Array(32), first),
      maxMessageBytes,
      send: (record) => queue.push(record),
      onMessage: (text) => received.push(text),
      onClose: (code, reason) => ended.push([code, reason]),
    })
  const [webUi, agent] = [end(true, up), end(false, down)]
  const carry = (): void => {
    while (up.length + down.length > 0) {
      for (const record of up.splice(0)) agent.receive(record)
      for (const record of down.splice(0)) webUi.receive(record)
    }
  }
  return { webUi, agent, up, down, received, ended, carry }
}

test('delivers a long message intact while limiting the bytes in flight to the window', () => {
  const { webUi, up, received, carry } = createChannelPair()
  const text = 'añ😀'.repeat(50_000)
  webUi.send(text)
  webUi.send('')
  assert.ok(up.reduce((sum, { length }) => sum + length, 0) < WINDOW_BYTES * 1.5)
  assert.ok(webUi.bufferedAmount > 300_000)
  carry()
  assert.deepEqual(received, [text, ''])
  assert.ok(webUi.bufferedAmount < WINDOW_BYTES / 2)
})

test('closes the channel when a record is dropped, replayed, modified or reordered', () => {
  const tamper: ((up: Uint8Array[]) => void)[] = [
    (up) => up.shift(),
    (up) => up.unshift(up[0]!),
    (up) => {
      up[0]![3]! ^= 1
    },
    (up) => up.reverse(),
  ]
  for (const change of tamper) {
    const { webUi, up, received, ended, carry } = createChannelPair()
    webUi.send('one')
    webUi.send('two')
    change(up)
    carry()
    assert.deepEqual(ended, [[CLOSE_ABNORMAL, '']])
    assert.ok(received.length <= 1, 'no message is delivered after the error')
  }
})

test('delivers the close code and reason, and closes on an oversized message', () => {
  const first = createChannelPair()
  first.agent.close(4401, 'revoked')
  first.carry()
  assert.deepEqual(first.ended, [
    [4401, 'revoked'],
    [4401, 'revoked'],
  ])
  const second = createChannelPair(1000)
  second.webUi.send('x'.repeat(2000))
  second.carry()
  assert.equal(second.ended[0]![0], 1009)
  assert.deepEqual(second.received, [])
})

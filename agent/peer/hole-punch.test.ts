// Tests the messages of hole punching (BEP 55) and the decisions of the relay and of both sides.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decodeHolePunch, encodeHolePunch, type HolePunchMessage } from '@skep/wire/bittorrent/hole-punch.ts'
import {
  type HolePunchEffects,
  type HolePunchPeer,
  HolePunchState,
  onHolePunchMessage,
  requestRendezvous,
} from './hole-punch.ts'

/** Returns a peer that listens on port 6881 and has connected from port 40000. */
function newPeer(address: string, { isUtp = true, holePunch = 4 } = {}): HolePunchPeer {
  return {
    transport: { address, port: 40_000, isIncoming: true, isUtp },
    extendedHandshake: { holePunch, port: 6881 },
    holePunchState: new HolePunchState(),
  }
}

function recordEffects(run: (effects: HolePunchEffects<HolePunchPeer>) => void): string[] {
  const lines: string[] = []
  run({
    send: (to, { kind, address, port, errorCode }) =>
      lines.push(`to ${to.transport.address}: ${kind} ${errorCode || `${address}:${port}`}`),
    dial: ({ address, port }) => lines.push(`dial ${address}:${port}`),
  })
  return lines
}

function receive(
  peers: HolePunchPeer[],
  kind: HolePunchMessage['kind'],
  address: string,
  port = 6881,
  nowMs = 0,
): string[] {
  return recordEffects((effects) =>
    onHolePunchMessage(peers, peers[0]!, { kind, address, port, errorCode: 0 }, nowMs, effects),
  )
}

test('sends the error code in every message, and accepts messages without it', () => {
  const message = { kind: 'connect', address: '1.2.3.4', port: 258, errorCode: 0 } as const
  const bytes = encodeHolePunch(9, message)
  assert.equal(bytes.toHex(), '09010001020304010200000000')
  assert.deepEqual(decodeHolePunch(bytes.subarray(1, 9)), message)
  assert.equal(decodeHolePunch(bytes.subarray(1, 8)), null)
  const error = { kind: 'error', address: '2001:db8::1', port: 1, errorCode: 2 } as const
  assert.deepEqual(decodeHolePunch(encodeHolePunch(9, error).subarray(1)), error)
})

test('a relay finds the target by either port, and sends the source port only of a uTP connection', () => {
  for (const port of [6881, 40_000])
    assert.deepEqual(
      receive([newPeer('1.0.0.1'), newPeer('2.0.0.2', { isUtp: false })], 'rendezvous', '2.0.0.2', port),
      ['to 2.0.0.2: connect 1.0.0.1:40000', 'to 1.0.0.1: connect 2.0.0.2:6881'],
    )
})

test('a relay reports why it cannot introduce a target', () => {
  const peers = [newPeer('1.0.0.1'), newPeer('2.0.0.2', { holePunch: 0 }), newPeer('10.0.0.3')]
  for (const [i, address] of ['10.0.0.3', '4.0.0.4', '2.0.0.2', '1.0.0.1'].entries())
    assert.deepEqual(receive(peers, 'rendezvous', address), [`to 1.0.0.1: error ${i + 1}`])
})

test('a connect message causes no dial to a private address or a connected peer, and is rate-limited', () => {
  const peers = [newPeer('1.0.0.1'), newPeer('2.0.0.2')]
  for (const address of ['127.0.0.1', '192.168.1.1', '2.0.0.2'])
    assert.deepEqual(receive(peers, 'connect', address), [])
  assert.equal(Array.from({ length: 100 }, () => receive(peers, 'connect', '3.0.0.3')).flat().length, 27)
  assert.deepEqual(receive(peers, 'connect', '3.0.0.3', 1, 60_000), ['dial 3.0.0.3:1'])
})

test('asks the peer that reported the target for a rendezvous, or else any peer with the extension', () => {
  const peers = [newPeer('1.0.0.1', { holePunch: 0 }), newPeer('2.0.0.2'), newPeer('3.0.0.3')]
  const ask = (address: string) =>
    recordEffects((effects) => requestRendezvous(peers, { address, port: 1 }, 0, effects))
  peers[2]!.holePunchState.addPexEndpoints([{ address: '4.0.0.4', port: 1 }])
  assert.deepEqual(ask('4.0.0.4'), ['to 3.0.0.3: rendezvous 4.0.0.4:1'])
  assert.deepEqual(ask('5.0.0.5'), ['to 2.0.0.2: rendezvous 5.0.0.5:1'])
  assert.deepEqual(ask('192.168.1.5'), [])
})

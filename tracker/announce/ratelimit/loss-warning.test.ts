// Tests that the packet loss warning names the flooding networks and no others.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PacketLossWarning } from './loss-warning.ts'
import type { TopTalker } from './top-talkers.ts'

function makeTalker(kind: TopTalker['kind'], bytes: number[], trafficShare: number): TopTalker {
  return {
    kind,
    trafficShare,
    requestsPerSecond: 1e6 * trafficShare,
    action: 'served',
    prefixOrInfoHash: Uint8Array.from({ length: 20 }, (_, i) => bytes[i] ?? 0),
  }
}

const floodTalkers = [
  makeTalker('ipv4', [198, 51, 100], 0.4),
  makeTalker('ipv6', [0x20, 1, 0xd, 0xb8, 0, 7], 0.2),
]
const honestTalkers = [makeTalker('ipv4', [203, 0, 113], 0.01)]

test('names the top senders during packet loss and keeps the same names for one more minute', () => {
  const lossWarning = new PacketLossWarning()
  lossWarning.update(0, () => floodTalkers, 0)
  assert.deepEqual(lossWarning.warnings(), [])
  lossWarning.update(5, () => [...floodTalkers, ...honestTalkers], 1000)
  for (const nowMs of [2000, 60_999]) {
    lossWarning.update(5, () => honestTalkers, nowMs)
    assert.match(
      lossWarning.warnings().join(),
      /were 198\.51\.100\.0\/24 \(40 %\), 2001:db8:7::\/48 \(20 %\)$/,
    )
  }
  lossWarning.update(5, () => floodTalkers, 61_000)
  assert.deepEqual(lossWarning.warnings(), [])
})

test('if no senders were sampled at the time of a packet loss, the warning names those sampled a second later', () => {
  const lossWarning = new PacketLossWarning()
  lossWarning.update(5, () => [], 1000)
  lossWarning.update(5, () => floodTalkers, 2000)
  assert.match(lossWarning.warnings().join(), /198\.51\.100/)
})

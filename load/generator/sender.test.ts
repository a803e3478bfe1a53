// The generator must renew connection IDs in every phase, because a tracker ignores requests with an expired
// one.

import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { test } from 'node:test'
import { KIND_CONNECT } from './in-flight.ts'
import { buildModel } from './model.ts'
import { RequestSender } from './sender.ts'
import { openSources } from './target.ts'
import { ExpectedSwarms } from './verify.ts'

test('a preload that lasts more than a minute sends exactly one new connect request', async (t) => {
  const silent = createSocket('udp4').bind(0, '127.0.0.1')
  t.after(() => silent.close())
  await once(silent, 'listening')
  const discard = { ...silent.address(), family: 4 } as const
  const { sockets, sourceLayout } = await openSources(discard, [discard.address], {
    engine: 'auto',
    maxResponseBytes: 64,
  })
  t.after(() => sockets.close())
  const model = buildModel({ torrents: 1, peers: 10, skew: 1, seeders: 0, seed: 1 })
  const sender = new RequestSender(sockets, new ExpectedSwarms(model, false), sourceLayout, 1)
  sender.storeConnectionId(0, 1, 2, 0)
  const connects = [59_000, 61_000, 61_001].map((nowMs) => {
    sender.sendPreload(0, 2, nowMs)
    return sender.inFlight.requestKindBySlot.filter((kind) => kind === KIND_CONNECT).length
  })
  assert.deepEqual(connects, [0, 1, 1])
})

// Tests the state accumulated from WatchSwarms messages, and their JSON output.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { WatchSwarmsResponseSchema } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { toJsonChanges } from './changes.ts'
import { WatchedSwarms } from './swarm-state.ts'

function infoHashFilledWith(n: number) {
  return new Uint8Array(20).fill(n)
}

function makeSwarm(n: number, seeders: number, name?: string, ageSeconds = 0n) {
  return {
    infoHash: infoHashFilledWith(n),
    seeders,
    ...(name === undefined ? {} : { publication: { name, ageSeconds } }),
  }
}

function makeWatchResponse(init: MessageInitShape<typeof WatchSwarmsResponseSchema>) {
  return create(WatchSwarmsResponseSchema, init)
}

test('WatchSwarms messages accumulate, and an update is complete only when `more` is false', () => {
  const state = new WatchedSwarms()
  const top = () =>
    state.sortedSwarms('seeders', false, 10).map(({ infoHash, seeders }) => [infoHash[0], seeders])
  assert.equal(state.apply(makeWatchResponse({ reset: true, more: true, swarms: [makeSwarm(1, 1)] })), false)
  assert.equal(
    state.apply(
      makeWatchResponse({ swarms: [makeSwarm(2, 5)], peers: [{ infoHash: infoHashFilledWith(2) }] }),
    ),
    true,
  )
  assert.deepEqual(top(), [
    [2, 5],
    [1, 1],
  ])
  state.apply(
    makeWatchResponse({ swarms: [makeSwarm(1, 9)], gone: [infoHashFilledWith(1), infoHashFilledWith(2)] }),
  )
  assert.deepEqual([top(), state.peersByInfoHash.size], [[[1, 9]], 0])
  state.apply(makeWatchResponse({ reset: true, swarms: [makeSwarm(3, 0)] }))
  assert.deepEqual(top(), [[3, 0]])
})

test('swarms sort as in the listings of the tracker; by name or age, those without registered metadata come last', () => {
  const state = new WatchedSwarms()
  state.apply(
    makeWatchResponse({ swarms: [makeSwarm(1, 1), makeSwarm(2, 2, 'b', 5n), makeSwarm(3, 3, 'A', 9n)] }),
  )
  const by = (order: 'name' | 'age' | 'size', reverse = false) =>
    state.sortedSwarms(order, reverse, 10).map(({ infoHash }) => infoHash[0])
  assert.deepEqual(
    [by('name'), by('age'), by('size'), by('size', true)],
    [
      [3, 2, 1],
      [2, 3, 1],
      [3, 2, 1],
      [1, 2, 3],
    ],
  )
  assert.deepEqual(state.sortedSwarms('name', false, -3), [])
})

test('each change in a WatchSwarms message becomes a separate JSON object', () => {
  const peer = { peerId: infoHashFilledWith(7), address: '', port: 0, leftBytes: 3n }
  const init = makeWatchResponse({
    reset: true,
    swarms: [makeSwarm(1, 1, 'a\nb')],
    gone: [infoHashFilledWith(2)],
    peers: [{ infoHash: infoHashFilledWith(1), peers: [peer], moreCount: 4 }],
  })
  const [reset, gone, updated, peers] = toJsonChanges(init) as Record<string, unknown>[]
  assert.deepEqual([reset, gone], [{ change: 'reset' }, { change: 'removed', infoHash: '02'.repeat(20) }])
  assert.deepEqual([updated!.change, updated!.name, updated!.seeders], ['swarm', 'a\nb', 1])
  assert.deepEqual([peers!.moreCount, (peers!.peers as { address: null }[])[0]!.address], [4, null])
})

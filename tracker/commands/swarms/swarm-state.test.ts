// Tests the state accumulated from WatchSwarms messages, and their JSON output.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { create, type MessageInitShape } from '@bufbuild/protobuf'
import { WatchSwarmsResponseSchema } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { changesOf } from './changes.ts'
import { SwarmState } from './swarm-state.ts'

const hash = (n: number) => new Uint8Array(20).fill(n)
const swarm = (n: number, seeders: number, name?: string, ageSeconds = 0n) => ({
  infoHash: hash(n),
  seeders,
  ...(name === undefined ? {} : { publication: { name, ageSeconds } }),
})
const message = (init: MessageInitShape<typeof WatchSwarmsResponseSchema>) =>
  create(WatchSwarmsResponseSchema, init)

test('WatchSwarms messages accumulate, and an update is complete only when `more` is false', () => {
  const state = new SwarmState()
  const top = () => state.top('seeders', false, 10).map(({ infoHash, seeders }) => [infoHash[0], seeders])
  assert.equal(state.apply(message({ reset: true, more: true, swarms: [swarm(1, 1)] })), false)
  assert.equal(state.apply(message({ swarms: [swarm(2, 5)], peers: [{ infoHash: hash(2) }] })), true)
  assert.deepEqual(top(), [
    [2, 5],
    [1, 1],
  ])
  state.apply(message({ swarms: [swarm(1, 9)], gone: [hash(1), hash(2)] }))
  assert.deepEqual([top(), state.peers.size], [[[1, 9]], 0])
  state.apply(message({ reset: true, swarms: [swarm(3, 0)] }))
  assert.deepEqual(top(), [[3, 0]])
})

test('sorting matches the tracker, with unpublished swarms last by name and age', () => {
  const state = new SwarmState()
  state.apply(message({ swarms: [swarm(1, 1), swarm(2, 2, 'b', 5n), swarm(3, 3, 'A', 9n)] }))
  const by = (order: 'name' | 'age' | 'size', reverse = false) =>
    state.top(order, reverse, 10).map(({ infoHash }) => infoHash[0])
  assert.deepEqual(
    [by('name'), by('age'), by('size'), by('size', true)],
    [
      [3, 2, 1],
      [2, 3, 1],
      [3, 2, 1],
      [1, 2, 3],
    ],
  )
  assert.deepEqual(state.top('name', false, -3), [])
})

test('each change in a WatchSwarms message becomes a separate JSON object', () => {
  const peer = { peerId: hash(7), address: '', port: 0, leftBytes: 3n }
  const init = message({
    reset: true,
    swarms: [swarm(1, 1, 'a\nb')],
    gone: [hash(2)],
    peers: [{ infoHash: hash(1), peers: [peer], moreCount: 4 }],
  })
  const [reset, gone, updated, peers] = changesOf(init) as Record<string, unknown>[]
  assert.deepEqual([reset, gone], [{ change: 'reset' }, { change: 'removed', infoHash: '02'.repeat(20) }])
  assert.deepEqual([updated!.change, updated!.name, updated!.seeders], ['swarm', 'a\nb', 1])
  assert.deepEqual([peers!.moreCount, (peers!.peers as { address: null }[])[0]!.address], [4, null])
})

// Scripts races that the simulator's random actions reach only once in hundreds or thousands of seeds.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { TorrentHandle } from '../../session/torrent-handle.ts'
import { type SessionSimulation, simulateScript } from './simulation.ts'
import { TORRENTS } from './torrents.ts'

const SEED_COUNT = 30
const DOWNLOAD_MS = 12_000

function testWithEachSeed(behavior: string, script: (simulation: SessionSimulation) => Promise<void>): void {
  test(behavior, async () => {
    for (let seed = 1; seed <= SEED_COUNT; seed++)
      assert.equal((await simulateScript(seed, script)).violation, null, `seed ${seed}`)
  })
}

/** Adds one of the torrents that have the file /a/film, and gives it the time to download that. */
async function add(
  simulation: SessionSimulation,
  index: number,
  paused: boolean,
  incompleteDir: string | null = null,
): Promise<TorrentHandle> {
  const { session } = simulation.process
  const { source, infoHash } = TORRENTS[index]!
  simulation.track('add', session.add(source, { folder: '/a', paused }, { incompleteDir }))
  await simulation.advance(DOWNLOAD_MS)
  return session.requireTorrent(infoHash)
}

for (const [place, incompleteDir] of [
  ['in the directory', null],
  ['at the destination', '/incomplete'],
] as const)
  testWithEachSeed(`a deletion keeps the file ${place} of a torrent whose move fails`, async (simulation) => {
    const { world, process } = simulation
    const owner = await add(simulation, 0, false)
    const crossSeed = await add(simulation, 1, true, incompleteDir)
    process.noteEarlierUsers(owner)
    process.toldToStop.add(owner)
    world.disks.set('/data', 'full')
    simulation.track('remove', process.session.remove([owner], true))
    await simulation.advance(world.random.below(100))
    simulation.track('move', crossSeed.move('/b'))
  })

testWithEachSeed('a deletion keeps the file of a torrent that cannot be checked', async (simulation) => {
  const { world, process } = simulation
  const owner = await add(simulation, 0, false)
  await add(simulation, 1, true)
  process.toldToStop.add(owner)
  world.disks.set('/data', 'failing')
  const removal = assert.rejects(
    process.session.remove([owner], true),
    /kept in \/a, because the torrent "film" \(\w+\) may use them/,
  )
  await simulation.advance(DOWNLOAD_MS)
  assert.ok(world.files.has('/a/film'))
  await removal
})

testWithEachSeed('a deletion keeps the file of a torrent whose check is paused', async (simulation) => {
  const { world, process } = simulation
  const owner = await add(simulation, 0, false)
  const crossSeed = await add(simulation, 1, true)
  process.toldToStop.add(owner).add(crossSeed)
  simulation.track('remove', process.session.remove([owner], true))
  await simulation.advance(DOWNLOAD_MS, () => crossSeed.work.operation?.isCheck === true)
  simulation.track('pause', process.session.pause([crossSeed]))
  await simulation.advance(DOWNLOAD_MS)
  assert.ok(world.files.has('/a/film'))
})

testWithEachSeed('a stream does not fail after its torrent has started', async (simulation) => {
  const { world, process } = simulation
  const torrent = await add(simulation, 0, true)
  simulation.track('resume', process.session.resume([torrent]))
  await simulation.advance(DOWNLOAD_MS, () => torrent.swarm.phase === 'running')
  simulation.track('stream', simulation.stream(torrent))
  process.toldToStop.add(torrent)
  simulation.track('pause', process.session.pause([torrent]))
  await simulation.advance(world.random.below(600))
  simulation.track('resume', process.session.resume([torrent]))
})

testWithEachSeed('a complete torrent streams while it waits for the state', async (simulation) => {
  const torrent = await add(simulation, 0, false)
  simulation.world.disks.set('/data', 'failing')
  simulation.track('verify', torrent.requestRecheck())
  await simulation.advance(DOWNLOAD_MS, () => torrent.lifecycle.failure !== null)
  await simulation.advance(simulation.world.random.below(1000))
  assert.ok(torrent.lifecycle.failure?.isStateFault)
  simulation.track('stream', simulation.stream(torrent))
})

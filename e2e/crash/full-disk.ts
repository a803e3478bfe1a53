// Fills the disk under a running tracker. Joins must get an error response, refreshes must still succeed, and
// the tracker must recover when space is freed. Uses a small tmpfs, which requires root.

import { spawnSync } from 'node:child_process'
import { mkdirSync, rmSync, statfsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { JoinRecorder } from '@skep/testing/harness/join-recorder.ts'
import { waitForTrackerReady } from '@skep/testing/harness/tracker.ts'
import { UdpClient } from '@skep/testing/harness/udp-client.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { EVENT_NONE } from '@skep/wire/tracker/udp-tracker.ts'
import { SOURCE_ADDRESS, startTrackerWithSetup, type TrackerSetup } from './rounds.ts'

const DISK_BYTES = 48 << 20
const TORRENT_COUNT = 50
const DISK_FILL_TIMEOUT_MS = 60_000
const RECOVERY_TIMEOUT_MS = 60_000
const REQUEST_TIMEOUT_MS = 3000

export const tryMountTmpfs = (folder: string): boolean => {
  if (process.getuid?.() !== 0) return false
  mkdirSync(folder, { recursive: true })
  return spawnSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_BYTES}`, 'tmpfs', folder]).status === 0
}

/**
 * Runs the test and returns a line per observation. Throws on a violation. The tmpfs must be mounted at
 * `mounted`.
 */
export async function runFullDiskTest(setup: TrackerSetup, mounted: string): Promise<string[]> {
  const seen: string[] = []
  const tracker = startTrackerWithSetup(setup)
  const recorder = new JoinRecorder(TORRENT_COUNT, 77, SOURCE_ADDRESS)
  const filler = join(mounted, 'ballast')
  try {
    await waitForTrackerReady(tracker)
    const client = await UdpClient.open(SOURCE_ADDRESS, setup.udpPort, SOURCE_ADDRESS)
    const joinOne = (): Promise<unknown> =>
      recorder.join(client, Math.floor(recorder.acknowledgedJoins / 100) % TORRENT_COUNT, REQUEST_TIMEOUT_MS)
    for (let i = 0; i < 200; i++) await joinOne()
    seen.push(`${recorder.acknowledgedJoins} joins acknowledged before the disk was full`)
    writeFileSync(filler, Buffer.alloc(0))
    fillFileSystem(filler, mounted)
    const refusal = await until(
      'the tracker rejects joins on a full disk',
      DISK_FILL_TIMEOUT_MS,
      async () => {
        const response = await joinOne()
        return typeof response === 'string' ? response : undefined
      },
    )
    seen.push(`disk full: joins get the error "${refusal}"`)
    const refresh = await recorder.announce(
      client,
      0,
      [...recorder.acknowledgedPorts[0]!][0]!,
      EVENT_NONE,
      10,
      REQUEST_TIMEOUT_MS,
    )
    if (typeof refresh !== 'object') throw new Error(`a refresh on a full disk got ${refresh ?? 'nothing'}`)
    seen.push('refreshes are still served')
    rmSync(filler)
    await until(
      'joins succeed again after space is freed',
      RECOVERY_TIMEOUT_MS,
      async () => typeof (await joinOne()) === 'object',
    )
    seen.push('space freed: joins succeed again')
    tracker.program.kill('SIGKILL')
    await tracker.program.stop()
    client.close()
    const afterwards = startTrackerWithSetup(setup)
    try {
      await waitForTrackerReady(afterwards)
      const second = await UdpClient.open(SOURCE_ADDRESS, setup.udpPort, SOURCE_ADDRESS)
      const faults = await recorder.check(second)
      second.close()
      if (faults.length > 0) throw new Error(`after a kill -9: ${faults[0]!.what}`)
      seen.push(`all ${recorder.acknowledgedJoins} acknowledged joins survived a kill -9`)
    } finally {
      await afterwards.program.stop()
    }
    return seen
  } finally {
    rmSync(filler, { force: true })
    tracker.program.kill('SIGKILL')
    await tracker.program.stop()
  }
}

/** Appends to `path` until the file system is full. */
function fillFileSystem(path: string, mounted: string): void {
  for (let block = 1 << 20; block >= 4096; block >>= 1)
    for (;;) {
      const { bavail, bsize } = statfsSync(mounted)
      if (bavail * bsize < block) break
      try {
        writeFileSync(path, Buffer.alloc(block), { flag: 'a' })
      } catch {
        break
      }
    }
}

export const unmount = (folder: string): void => void spawnSync('umount', ['-l', folder])

// Fills the disk under a running tracker. Joins must get an error response, refreshes must still succeed, and
// the tracker must recover when space is freed. Uses a small tmpfs, which requires root.

import { spawnSync } from 'node:child_process'
import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { fillDisk } from '@skep/testing/harness/disk.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { EVENT_NONE } from '@skep/wire/tracker/udp-tracker.ts'
import { endpointOf, openClient, type TrackerSetup, withCheckedTracker } from './rounds.ts'

const DISK_BYTES = 48 << 20
const TORRENT_COUNT = 50
const DISK_FILL_TIMEOUT_MS = 60_000
const RECOVERY_TIMEOUT_MS = 60_000

export function tryMountTmpfs(folder: string): boolean {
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
  const client = await openClient(TORRENT_COUNT, 77)
  const { history } = client
  const filler = join(mounted, 'ballast')
  await withCheckedTracker(setup, client, async (tracker) => {
    const joinOne = () => client.join(endpointOf(tracker), 0)
    for (let i = 0; i < 200; i++) await joinOne()
    seen.push(`${history.acknowledged} joins acknowledged before the disk was full`)
    fillDisk(filler)
    const refusal = await until(
      'the tracker rejects joins on a full disk',
      DISK_FILL_TIMEOUT_MS,
      async () => {
        const response = await joinOne()
        return response?.kind === 'error' && response.message
      },
    )
    seen.push(`disk full: joins get the error "${refusal}"`)
    const refresh = await client.announce(endpointOf(tracker), history.peersOf(0)[0]!, EVENT_NONE, 10)
    if (refresh?.kind !== 'announce')
      throw new Error(`a refresh on a full disk got ${JSON.stringify(refresh)}`)
    seen.push('refreshes are still served')
    rmSync(filler)
    await until(
      'joins succeed again after space is freed',
      RECOVERY_TIMEOUT_MS,
      async () => (await joinOne())?.kind === 'announce',
    )
    seen.push('space freed: joins succeed again')
  }).finally(() => rmSync(filler, { force: true }))
  await withCheckedTracker(setup, client)
  client.close()
  return [...seen, 'all acknowledged joins survived a kill -9']
}

export function unmount(folder: string): void {
  spawnSync('umount', ['-l', folder])
}

// Tests a full disk by filling a small tmpfs under a running replica.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fillDisk } from '@skep/testing/harness/disk.ts'
import { APPLIED, REFUSED } from '../threads/outcome.ts'
import { countSeeders, startTestReplica } from './fixtures/front-end.ts'

/** Mounts a 4 MiB tmpfs. Returns null if mounting is not permitted. */
function mountSmallDisk(): { dir: string; remove(): void } | null {
  const dir = mkdtempSync(join(tmpdir(), 'skep-small-'))
  try {
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=4m', 'tmpfs', dir], { stdio: 'ignore' })
  } catch {
    rmSync(dir, { recursive: true })
    return null
  }
  return {
    dir,
    remove: () => {
      execFileSync('umount', ['-l', dir])
      rmSync(dir, { recursive: true })
    },
  }
}

test('on a full disk the replica rejects changes, keeps serving, and recovers when space is freed', async (t) => {
  const disk = mountSmallDisk()
  if (disk === null) return t.skip('root: needed to mount a small file system')
  try {
    const { handle, frontEnd, control } = await startTestReplica(disk.dir)
    for (const [, , outcome] of await frontEnd.addPeers(1, 0, 100)) assert.equal(outcome, APPLIED)
    const ballast = join(disk.dir, 'ballast')
    fillDisk(ballast)
    let refused = 0
    let submitted = 100
    // Changes are accepted while they fit on the disk. After that, all are rejected promptly.
    for (; refused < 200; submitted += 100)
      for (const [, count, outcome] of await frontEnd.addPeers(1, submitted, 100))
        if (outcome !== APPLIED) {
          // The batch that hit the full disk was already appended, so its outcome is unknown until space is
          // freed.
          if (outcome === REFUSED) refused += count!
        }
    const full = await handle.status()
    assert.ok(full.diskFull)
    assert.match(full.diskError, /full/)
    assert.ok(control.diskFull)
    assert.ok(control.canServeReads(1e15), 'announces that need no disk write are still served')
    assert.equal(await handle.propose(new Uint8Array(16)), 'refused')
    rmSync(ballast)
    while ((await handle.status()).diskFull) await new Promise((resolve) => setImmediate(resolve))
    for (const [, , outcome] of await frontEnd.addPeers(2, 0, 100)) assert.equal(outcome, APPLIED)
    const one = countSeeders(handle, 1)
    await handle.stop({ purge: false })
    const again = await startTestReplica(disk.dir)
    assert.deepEqual([countSeeders(again.handle, 1), countSeeders(again.handle, 2)], [one, 100])
    // Stopping with a full disk must succeed too.
    fillDisk(ballast)
    await again.handle.stop({ purge: false })
  } finally {
    disk.remove()
  }
})

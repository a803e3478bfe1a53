// Runs the cases of a library on a NAS on a mergerfs pool of two directories. mergerfs computes inode
// numbers from a 64-bit hash, reports no creation times, and caches attributes.

import { execFileSync, spawnSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { describe } from 'node:test'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { testNasCases } from './nas.case.ts'

const skip =
  process.getuid?.() !== 0
    ? 'root: needed to mount mergerfs'
    : !hasProgram('mergerfs') && 'mergerfs: not installed'

describe('on mergerfs', { skip }, () =>
  testNasCases((f) => {
    const disks = ['disk1', 'disk2'].map((name) => join(f.baseDir, name))
    for (const disk of disks) mkdirSync(disk)
    execFileSync('mergerfs', [
      '-o',
      'use_ino,category.create=rand,minfreespace=1M',
      disks.join(':'),
      f.downloadDir,
    ])
    f.unmount = () => void spawnSync('umount', ['-l', f.downloadDir])
  }),
)

// Real file systems on loop devices, which tests can fill, unmount and cut off as a power failure does.

import assert from 'node:assert/strict'
import { execFileSync, spawnSync } from 'node:child_process'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { hasProgram } from '@skep/testing/harness/processes.ts'

const FILLER_BLOCK_SIZES = ['1M', '4k', '4k']

export const NEEDS_ROOT = { skip: process.getuid?.() !== 0 && 'root: needed to mount a loop device' }
export const NEEDS_MERGERFS = {
  skip: NEEDS_ROOT.skip || (!hasProgram('mergerfs') && 'mergerfs: not installed'),
}

/** Mounts a new ext4 file system. Call it after creating the fixture, which must end first. */
export function mountExt4(t: { after(cleanup: () => void): void }, megabytes = 16, inodes = 4096) {
  const base = fs.mkdtempSync(join(tmpdir(), 'skep-disk-'))
  const [image, path] = [join(base, 'image'), join(base, 'a disk')]
  fs.mkdirSync(path)
  execFileSync('mkfs.ext4', ['-q', '-m0', '-b4096', `-N${inodes}`, image, `${megabytes}M`])
  const disk = {
    path,
    mount: () => void execFileSync('mount', ['-o', 'loop', image, path]),
    unmount: () => void spawnSync('umount', ['-l', path]),
    /** Uses up all blocks. Syncing releases those that ext4 has reserved for delayed allocation. */
    fill() {
      for (const [i, size] of FILLER_BLOCK_SIZES.entries()) {
        spawnSync('dd', ['if=/dev/zero', `of=${path}/filler${i}`, `bs=${size}`])
        execFileSync('sync', ['-f', path])
      }
      assert.equal(fs.statfsSync(path).bavail, 0)
    },
    free() {
      for (const i of FILLER_BLOCK_SIZES.keys()) fs.rmSync(join(path, `filler${i}`))
    },
    /** Discards all that has not reached the device: EXT4_IOC_SHUTDOWN without a flush of the log. */
    cutPower() {
      const script = 'open(D, "<", shift) && ioctl(D, 0x8004587d, $flags = pack("L", 2)) or die $!'
      execFileSync('perl', ['-e', script, path])
      // Another mount namespace may keep the dead file system mounted, so the next mount needs a new device.
      fs.copyFileSync(image, `${image}.new`)
      fs.renameSync(`${image}.new`, image)
    },
  }
  disk.mount()
  t.after(() => {
    disk.unmount()
    fs.rmSync(base, { recursive: true })
  })
  return disk
}

/** Mounts a mergerfs pool of two ext4 file systems of `megabytes` each. */
export function mountMergerfs(t: TestContext, megabytes = 16) {
  const base = fs.mkdtempSync(join(tmpdir(), 'skep-pool-'))
  const path = join(base, 'a disk')
  fs.mkdirSync(path)
  const unmount = (): void => void spawnSync('umount', ['-l', path])
  t.after(() => {
    unmount()
    fs.rmSync(base, { recursive: true })
  })
  const branches = [mountExt4(t, megabytes), mountExt4(t, megabytes)]
  const options = 'use_ino,category.create=mfs,minfreespace=1M'
  const mount = (...moreOptions: string[]): void =>
    void execFileSync('mergerfs', [
      '-o',
      [options, ...moreOptions].join(),
      branches.map(({ path }) => path).join(':'),
      path,
    ])
  mount()
  return {
    path,
    mount,
    unmount,
    fill: () => branches.forEach((branch) => void branch.fill()),
    free: () => branches.forEach((branch) => void branch.free()),
  }
}

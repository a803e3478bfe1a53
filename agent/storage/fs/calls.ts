// The functions of `node:fs/promises` for the disks that hold torrents. Node.js runs all such calls on a few
// I/O threads, and a call to an unresponsive disk keeps its thread. So each disk gets only some of them, and
// its further calls wait here. A waiting call never times out: a failed `stat` would look like a missing
// file.

import fs from 'node:fs/promises'
import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import * as platform from '@skep/runtime/platform.ts'
import { PerDisk } from './mount-points.ts'

export type { FileHandle } from 'node:fs/promises'

/** One less than the number of I/O threads that Node.js has by default. `skep agent` starts more. */
const MAX_CALLS_PER_DISK = 3
const HANDLE_METHODS =
  'appendFile chmod close datasync read readv stat sync truncate utimes write writev'.split(' ')

/** Limits the calls on I/O threads. A call must not wait for another one. */
export const diskCalls = new PerDisk(() => limitConcurrency(MAX_CALLS_PER_DISK))

type Calls = Record<string, (...args: unknown[]) => Promise<unknown>>

const portableFs = Object.assign(Object.create(fs) as typeof fs, {
  rename: platform.rename,
  syncPath: platform.syncPath,
})

/** Each call waits for the disk of its first argument. */
const limited = new Proxy<typeof portableFs>(portableFs, {
  get:
    (all: object, name: string) =>
    (path: string, ...args: unknown[]) =>
      diskCalls.of(path)(() => (all as Calls)[name]!(path, ...args)),
})

export const {
  access,
  link,
  lstat,
  mkdir,
  mkdtemp,
  readdir,
  readFile,
  readlink,
  realpath,
  rename,
  rm,
  rmdir,
  stat,
  statfs,
  syncPath,
  unlink,
  writeFile,
} = limited

/** Opens a file. The calls of its handle wait for its disk too. */
export async function open(path: string, flags: string | number, mode?: number): Promise<fs.FileHandle> {
  const handle = await limited.open(path, flags, mode)
  const [calls, limit] = [handle as object as Calls, diskCalls.of(path)]
  for (const name of HANDLE_METHODS) {
    const call = calls[name]!
    calls[name] = (...args) => limit(() => call.apply(handle, args))
  }
  return handle
}

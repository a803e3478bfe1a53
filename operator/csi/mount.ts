// Bind mounts through libc, because the image has no `mount` program. This is the operator's only use of
// koffi.

import { getSystemErrorName } from 'node:util'
// biome-ignore lint/style/noRestrictedImports: this file wraps the package
import koffi from 'koffi'

// Flags of mount(2) and umount2(2).
const MS_RDONLY_NOSUID_NODEV = 7
const MS_REMOUNT = 32
const MS_BIND = 4096
const MNT_DETACH = 2

const libc = koffi.load(null)
const mount = libc.func('int mount(str source, str target, str type, ulong flags, str data)')
const umount = libc.func('int umount2(str target, int flags)')

/**
 * Mounts the directory `source` on `target`, read-only. A remount does not propagate to the host, but a bind
 * mount inherits the flags of its source. So `source` is first made a read-only mount of its own.
 */
export function mountReadOnly(source: string, target: string): void {
  bind(source, source, 0)
  try {
    bind(source, source, MS_REMOUNT | MS_RDONLY_NOSUID_NODEV)
    bind(source, target, 0)
  } finally {
    unmount(source)
  }
}

/** Unmounts `target`, even if a process still uses it. Does nothing if it is not a mount point. */
export function unmount(target: string): void {
  if (umount(target, MNT_DETACH) !== 0 && !['EINVAL', 'ENOENT'].includes(lastErrorName()))
    throw new Error(`cannot unmount ${target}: ${lastErrorName()}`)
}

function bind(source: string, target: string, flags: number): void {
  if (mount(source, target, null, MS_BIND | flags, null) !== 0)
    throw new Error(`cannot mount ${target}: ${lastErrorName()}`)
}

const lastErrorName = (): string => getSystemErrorName(-koffi.errno())

// Bind mounts for the CSI plugin, whose image has no `mount` program.

import { declareFunction, errnoName } from './koffi.ts'

// Flags of mount(2) and umount2(2).
const MS_RDONLY_NOSUID_NODEV = 7
const MS_REMOUNT = 32
const MS_BIND = 4096
const MNT_DETACH = 2

const mount = declareFunction('int mount(str source, str target, str type, ulong flags, str data)')
const umount = declareFunction('int umount2(str target, int flags)')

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
  if (umount(target, MNT_DETACH) !== 0 && !['EINVAL', 'ENOENT'].includes(errnoName()))
    throw new Error(`cannot unmount ${target}: ${errnoName()}`)
}

function bind(source: string, target: string, flags: number): void {
  if (mount(source, target, null, MS_BIND | flags, null) !== 0)
    throw new Error(`cannot mount ${target}: ${errnoName()}`)
}

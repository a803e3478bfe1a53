// The volumes of a node. Each is a directory of hard links to one version of a dataset, so its files stay
// when the agent deletes that version. The directories are the plugin's only state:
//
//   HOST-PATH/datasets/NAMESPACE/NAME/INFO-HASH/...   a complete version, which belongs to the agent
//   HOST-PATH/volumes/POD-UID_VOLUME-NAME/...         hard links to its files
//
// The functions are synchronous, so that they never interleave. Volumes are named relative to the working
// directory: the agent's user owns HOST-PATH, and could replace `volumes` with a symbolic link.

import {
  closeSync,
  existsSync,
  fsyncSync,
  linkSync,
  mkdirSync,
  openSync,
  readdirSync,
  realpathSync,
  renameSync,
  rmdirSync,
  rmSync,
  statSync,
} from 'node:fs'
import { join, relative } from 'node:path'
import { mountReadOnly, unmount } from '@skep/native/mount.ts'
import { ExitError } from '@skep/runtime/command.ts'

/** Holds a volume while it is being created or deleted. */
const INCOMPLETE_DIR = 'incomplete'

function removeTree(path: string): void {
  rmSync(path, { recursive: true, force: true })
}

/** Makes HOST-PATH/volumes the working directory. Call it before the other functions. */
export function enterVolumesDir(hostPath: string): void {
  const path = join(realpathSync(hostPath), 'volumes')
  mkdirSync(path, { recursive: true, mode: 0o700 })
  process.chdir(path)
  if (process.cwd() !== path || statSync('.').uid !== process.getuid!())
    throw new ExitError(`${path} must be a directory that belongs to the plugin's user; remove it`)
  // A pod may run as any user.
  process.umask(0o022)
}

/** Creates a volume from the directory of a version. Throws if the agent deletes the version meanwhile. */
export function createVolume(volume: string, versionDir: string): void {
  const files = readdirSync(versionDir, { recursive: true, withFileTypes: true }).filter((one) =>
    one.isFile(),
  )
  // The agent renames a version before it deletes any file. So if a link succeeds, the list was complete.
  if (files.length === 0) throw new Error(`${versionDir} has no files`)
  removeTree(INCOMPLETE_DIR)
  for (const [parent, entries] of Map.groupBy(files, ({ parentPath }) => parentPath)) {
    const directory = join(INCOMPLETE_DIR, relative(versionDir, parent))
    mkdirSync(directory, { recursive: true })
    for (const { name } of entries) linkSync(join(parent, name), join(directory, name))
  }
  renameSync(INCOMPLETE_DIR, volume)
  // The pod keeps its version after a power failure.
  const fd = openSync('.', 'r')
  fsyncSync(fd)
  closeSync(fd)
}

/** Mounts a volume, unless it is mounted already. */
export function mountVolume(volume: string, target: string): void {
  if (!existsSync(target)) mkdirSync(target)
  // Every volume has a file, so an empty target is not mounted.
  if (readdirSync(target).length === 0) mountReadOnly(volume, target)
}

/** Unmounts and deletes a volume, as far as it exists. */
export function deleteVolume(volume: string, target: string): void {
  unmount(target)
  if (existsSync(target)) rmdirSync(target)
  removeTree(INCOMPLETE_DIR)
  if (existsSync(volume)) renameSync(volume, INCOMPLETE_DIR)
  removeTree(INCOMPLETE_DIR)
}

/** Deletes the volumes of pods that the kubelet has removed without notice, as it can after a reboot. */
export function deleteOrphanedVolumes(podsDir: string): void {
  const podUids = new Set(readdirSync(podsDir))
  for (const volume of readdirSync('.')) if (!podUids.has(volume.split('_')[0]!)) removeTree(volume)
}

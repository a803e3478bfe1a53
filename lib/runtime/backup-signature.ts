// The first bytes of a tracker's backup file. The tracker and the operator both delete old backups.

import { createReadStream } from 'node:fs'
import { join } from 'node:path'

export const BACKUP_MAGIC = 'SKEPSNAP'
export const BACKUP_FORMAT_VERSION = 3
const SIGNATURE = BACKUP_MAGIC + String.fromCharCode(BACKUP_FORMAT_VERSION)
/** Enough for the JSON header, which follows the signature. */
const START_BYTES = 16_384

/**
 * Returns the backups among the `names` in `folder`, except for those in another format version. Only the
 * release that wrote those can restore them, as after a rollback, so they neither count as backups nor are
 * deleted.
 */
export async function withoutOtherBackupFormats(folder: string, names: readonly string[]): Promise<string[]> {
  const kept: string[] = []
  for (const name of names.filter((name) => name.includes('.skep'))) {
    const start = await readStart(join(folder, name))
    if (!start.startsWith(BACKUP_MAGIC) || start.startsWith(SIGNATURE)) kept.push(name)
  }
  return kept
}

/** Returns the ID of the cluster that a file is a backup of, or undefined for a file in another format. */
export async function readBackupClusterId(path: string): Promise<string | undefined> {
  const start = await readStart(path)
  return start.startsWith(SIGNATURE) ? /"clusterId":"(\w+)"/.exec(start)?.[1] : undefined
}

/** Returns the first bytes of a file, or '' if it cannot be read. */
async function readStart(path: string): Promise<string> {
  const stream = createReadStream(path, { end: START_BYTES, encoding: 'latin1' })
  return (await stream.toArray().catch(() => [])).join('')
}

// The first bytes of a tracker's backup file. The tracker and the operator both delete old backups.

import { createReadStream } from 'node:fs'
import { join } from 'node:path'

export const BACKUP_MAGIC = 'SKEPSNAP'
export const BACKUP_FORMAT_VERSION = 3

/**
 * Returns the backups among the `names` in `folder`, except for those in another format version. Only the
 * release that wrote those can restore them, as after a rollback, so they neither count as backups nor are
 * deleted.
 */
export async function withoutOtherBackupFormats(folder: string, names: readonly string[]): Promise<string[]> {
  const kept: string[] = []
  for (const name of names.filter((name) => name.includes('.skep'))) {
    const [start] = await createReadStream(join(folder, name), {
      end: BACKUP_MAGIC.length,
      encoding: 'latin1',
    })
      .toArray()
      .catch(() => [])
    if (!start?.startsWith(BACKUP_MAGIC) || start.charCodeAt(BACKUP_MAGIC.length) === BACKUP_FORMAT_VERSION)
      kept.push(name)
  }
  return kept
}

// The first bytes of a tracker's backup file. The tracker and the operator both delete old backups.

import { open } from 'node:fs/promises'

export const BACKUP_MAGIC = 'SKEPSNAP'
export const BACKUP_FORMAT_VERSION = 3
/** The maximum size of the header, and of each chunk that follows it. */
export const MAX_BACKUP_FRAME_BYTES = 1024 * 1024
/** The magic and the version. The length of the JSON header follows. */
const SIGNATURE = `${BACKUP_MAGIC}${String.fromCharCode(BACKUP_FORMAT_VERSION)}\0\0\0`

/** Returns three fields of a backup's header, or null if the file is unreadable or in another format. */
export async function readBackupSignature(
  path: string,
): Promise<{ clusterId: string; isForced: boolean; hasCredentials: boolean } | null> {
  try {
    await using file = await open(path)
    const { buffer: start } = await file.read(Buffer.alloc(SIGNATURE.length + 4))
    const headerBytes = start.readUInt32LE(SIGNATURE.length)
    if (!start.toString('latin1').startsWith(SIGNATURE) || headerBytes > MAX_BACKUP_FRAME_BYTES) return null
    const { buffer: header } = await file.read(Buffer.alloc(headerBytes))
    const { clusterId, isForced = false, hasCredentials } = JSON.parse(header.toString())
    return { clusterId, isForced, hasCredentials }
  } catch {
    return null
  }
}

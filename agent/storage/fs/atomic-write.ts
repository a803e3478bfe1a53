// Replaces small files atomically, so that a crash or power failure leaves either the old or the new
// contents.

import { open, rename } from 'node:fs/promises'
import { dirname } from 'node:path'

/** Owner-only access, because these files contain keys and the user's torrent list. */
const FILE_MODE = 0o600

/**
 * Resolves once the new contents are durable under `path`. After a file system error, the previous file is
 * intact.
 */
export async function replaceFile(path: string, bytes: string | Uint8Array): Promise<void> {
  const part = `${path}.part`
  const file = await open(part, 'w', FILE_MODE)
  try {
    await file.writeFile(bytes)
    await file.sync()
  } finally {
    await file.close()
  }
  await rename(part, path)
  await syncFolder(dirname(path))
}

/**
 * Syncs a directory so that its new entries survive a power failure. Does nothing where this is unsupported.
 */
export async function syncFolder(path: string): Promise<void> {
  const folder = await open(path, 'r').catch(() => null)
  if (folder === null) return
  try {
    await folder.sync()
  } catch {
    // This file system does not support syncing directories.
  } finally {
    await folder.close()
  }
}

// Replaces small files atomically, so that a crash or power failure leaves either the old or the new
// contents.

import { dirname } from 'node:path'
import { rename, syncPath, writeFile } from './calls.ts'

/** Owner-only permissions for the agent's state files, which contain keys and the user's torrent list. */
const OWNER_ONLY_FILE_MODE = 0o600

/**
 * Replaces a file atomically by writing, syncing and renaming a temporary file. Resolves once the new
 * contents are durable. If the write fails, the previous file is intact.
 */
export async function replaceFileAtomically(path: string, bytes: string | Uint8Array): Promise<void> {
  const part = `${path}.part`
  await writeFile(part, bytes, { mode: OWNER_ONLY_FILE_MODE, flush: true })
  await rename(part, path)
  await fsyncDirectory(dirname(path))
}

/**
 * Syncs a directory so that its new entries survive a power failure. Does nothing where this is unsupported.
 */
export async function fsyncDirectory(path: string): Promise<void> {
  await syncPath(path).catch(() => {})
}

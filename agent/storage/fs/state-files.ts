// Helpers for the agent's small state files, which are written atomically, and for creating directories.

import { readFileSync } from 'node:fs'
import { mkdir, rm } from 'node:fs/promises'
import { replaceFileAtomically } from './atomic-write.ts'

/** Owner-only access, for the agent's private directories. */
const OWNER_ONLY_DIR_MODE = 0o700

/** Creates a directory for user data, with the permissions that the umask allows. */
export const makeFolder = async (path: string): Promise<void> => {
  await mkdir(path, { recursive: true })
}

/** Creates a directory that only the agent's user can access, regardless of the umask. */
export const makePrivateFolder = async (path: string): Promise<void> => {
  await mkdir(path, { recursive: true, mode: OWNER_ONLY_DIR_MODE })
}

/** The last pending write for each path. */
const pendingWriteByPath = new Map<string, Promise<void>>()

/** Replaces a file atomically and resolves once it is durable. Writes to the same path run in call order. */
export function writeFileAtomic(path: string, bytes: string | Uint8Array): Promise<void> {
  const before = pendingWriteByPath.get(path) ?? Promise.resolve()
  const write = before.catch(() => {}).then(() => replaceFileAtomically(path, bytes))
  pendingWriteByPath.set(path, write)
  const done = (): void => {
    if (pendingWriteByPath.get(path) === write) pendingWriteByPath.delete(path)
  }
  write.then(done, done)
  return write
}

/**
 * Returns a file's contents, or null if it does not exist. The read is synchronous: a restart reads several
 * small files per torrent, and the thread pool would multiply their cost.
 */
export async function readFileIfExists(path: string): Promise<Buffer | null> {
  try {
    return readFileSync(path)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
    throw error
  }
}

export const removeFile = (path: string): Promise<void> => rm(path, { force: true })

// Writes the file of `skep ctl snapshot save` and `merge`, and decides what that file may replace.

import { lstatSync, realpathSync, statSync } from 'node:fs'
import { readdir, rm } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { findLoss, readBackupSignature } from '@skep/runtime/backups/signature.ts'
import { ExitError } from '@skep/runtime/command.ts'
import { IO, USAGE } from '@skep/runtime/exit-codes.ts'
import { type EncodedBackup, targetOfPartialFile, writeBackup } from '../../replica-thread/backup-file.ts'
import { foreignOwnerOf, returnToOwner } from '../../replica-thread/file-owner.ts'
import type { BackupHeader } from '../../swarm/backup/records.ts'

/** An unfinished file that has not changed for this long is from a save that was killed. */
const ABANDONED_AFTER_MS = 120_000

type SaveOptions = { readonly force: boolean; readonly dataDir: string }

/** Writes `backup` to `file`, or to the file that it links to. File errors become an `ExitError`. */
export async function saveBackupFile(
  file: string,
  { header, pieces }: EncodedBackup,
  { force, dataDir }: SaveOptions,
): Promise<void> {
  async function* checkedPieces(): AsyncGenerator<Uint8Array> {
    yield* pieces
    // A file may have appeared during a long download.
    await assertMayReplace(file, header, force)
  }
  try {
    await assertMayReplace(file, header, force)
    const path = statSync(file, { throwIfNoEntry: false }) ? realpathSync(file) : file
    await deleteAbandonedFiles(path).catch(() => {})
    await writeBackup(path, checkedPieces())
    // In the folder of the replica's user, that user must be able to read and replace the file later.
    const owner = foreignOwnerOf(dataDir)
    if (owner?.uid === statSync(dirname(path)).uid) returnToOwner(path, owner)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).syscall === undefined) throw error
    throw new ExitError(`${file}: ${describeSaveError(error as NodeJS.ErrnoException)}`, IO)
  }
}

async function assertMayReplace(file: string, header: BackupHeader, force: boolean): Promise<void> {
  const refusal = await findRefusal(file, header, force)
  if (refusal !== null) throw new ExitError(`cannot save to ${file}: ${refusal}`, USAGE)
}

/** Returns why the backup with this header must not be written to `file`, or null if it may. */
async function findRefusal(file: string, header: BackupHeader, force: boolean): Promise<string | null> {
  const found = statSync(file, { throwIfNoEntry: false }) ?? lstatSync(file, { throwIfNoEntry: false })
  if (found === undefined) return null
  if (!found.isFile()) return 'it is not a regular file; choose another name'
  // Scripts create an empty file with mktemp.
  if (found.size === 0) return null
  if (header.isForced)
    return 'a backup from a replica that is not serving replaces no other file; choose another name'
  if (force) return null
  const existing = await readBackupSignature(file)
  const loss = existing === null ? 'is not a backup that Skep can read' : findLoss(existing, header)
  return loss && `the existing file ${loss}; choose another name, or add --force to replace it`
}

async function deleteAbandonedFiles(path: string): Promise<void> {
  for (const name of await readdir(dirname(path))) {
    const part = join(dirname(path), name)
    if (
      targetOfPartialFile(name) === basename(path) &&
      lstatSync(part).mtimeMs < Date.now() - ABANDONED_AFTER_MS
    )
      await rm(part)
  }
}

function describeSaveError({ code, message }: NodeJS.ErrnoException): string {
  if (code === 'ENOENT') return 'the directory does not exist; create it or choose another path'
  return code === 'EACCES' ? 'permission denied; choose a writable directory' : message
}

// What a torrent may do with a file when it gives the file up, by a move or by `remove --data`.

import { readFile, unlink } from '../fs/calls.ts'
import { type FileState, statRegularFile } from '../fs/file-state.ts'
import { type FileLocation, fullPath, isWritableRole, type OwnershipLedger } from '../guard/ledger.ts'
import type { TorrentPathManager } from '../guard/paths.ts'
import type { TorrentUsingFile } from '../guard/registry.ts'
import type { FileInspectionResult, TorrentFilesContext } from './inspect.ts'

/**
 * True if the file is known to be the torrent's data. A preexisting file without any verified piece may be an
 * unrelated file of the same name and length.
 */
export function isConfirmedTorrentData(
  { layout }: TorrentFilesContext,
  { verdicts, filesWithVerifiedPieces }: FileInspectionResult,
  file: number,
): boolean {
  const verdict = verdicts[file]!
  if (verdict === 'adopted')
    return filesWithVerifiedPieces.has(file) || layout.contents.files[file]!.lengthBytes === 0
  return verdict === 'published' || isWritableRole(verdict)
}

/** Returns the other torrents that use each existing file. No further one joins until it is disposed. */
export async function otherTorrentsByFile(
  { ledger, disk }: TorrentFilesContext,
  { fileStats }: FileInspectionResult,
): Promise<Map<number, TorrentUsingFile[]> & Disposable> {
  const existing = new Map<number, FileState>()
  for (const [file, state] of fileStats.entries())
    if (state !== null && file !== ledger.partsFileIndex) existing.set(file, state)
  const inodes = new Set(fileStats.map((state) => state?.inode))
  disk.registry.releases.add(inodes)
  return Object.assign(await disk.registry.otherTorrentsUsingFiles(ledger, existing), {
    [Symbol.dispose]: () => disk.registry.releases.delete(inodes),
  })
}

/**
 * Passes the ownership of a file that the agent created to the other torrents that use it, so that removing
 * the last of them deletes the file. The caller must save their ledgers.
 */
export function passOwnershipToOtherTorrents(
  ledger: OwnershipLedger,
  path: string,
  state: FileState,
  users: readonly TorrentUsingFile[],
): void {
  for (const { ledger: newOwner, file, symlink } of users) {
    for (const directory of ledger.directories) newOwner.recordCreatedDirectory(directory)
    if (symlink) {
      newOwner.updateFileRecord(file, { ownedTarget: path })
      continue
    }
    // Note the transfer in memory too. Otherwise a running file check of the new owner would record the file
    // as preexisting (`adopted`).
    newOwner.writes.inherited.set(file, state)
    if (newOwner.files[file]?.role === 'adopted')
      newOwner.updateFileRecord(file, { role: 'created', id: state.fileId, inherited: true })
  }
}

/** The names that BEP 47 recommends for padding files, and BitComet's. */
const PADDING_PATH = /[/\\](\.pad[/\\]\d+$|_____padding_file_)/

/**
 * Deletes the padding files that another client has stored, once all data files have left their directory.
 * `locations` has one entry per file. A file with anything but zeros stays. Returns the vacated locations.
 */
export async function deletePaddingFiles(
  { contents }: OwnershipLedger,
  paths: TorrentPathManager,
  locations: readonly FileLocation[],
): Promise<FileLocation[]> {
  const vacated: FileLocation[] = []
  for (const [file, { padding }] of contents.files.entries()) {
    const location = locations[file]!
    if (!padding || !PADDING_PATH.test(location.path)) continue
    const path = fullPath(location)
    try {
      const state = await statRegularFile(path)
      const mustStay =
        state === null ||
        state.sizeBytes > contents.pieceLengthBytes ||
        (await paths.pathContainsSymlink(location)) ||
        !(await paths.isInAllowedDirectory(location)) ||
        (await readFile(path)).some(Boolean)
      if (mustStay) continue
      await unlink(path)
      vacated.push(location)
    } catch {
      // A padding file that cannot be read or deleted stays.
    }
  }
  return vacated
}

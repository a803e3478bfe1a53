// The `import` command, which adds a torrent with the files and the history that another client has saved.

import { sep } from 'node:path'
import type { ImportedTorrent, ImportResult } from '@skep/wire/agent/import.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { type Metainfo, swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { Session } from '../session/session.ts'
import { resolveTorrentSource } from '../session/sources.ts'
import type { AllowedPaths } from '../session/state/allowed-paths.ts'
import { CommandError } from '../session/state/command-error.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import { POSIX_RULES, sanitizedFilePaths } from '../storage/fs/names.ts'
import type { LedgerRegistry } from '../storage/guard/registry.ts'
import { hash } from '../storage/io/hashing/hash.ts'
import { type ImportedFiles, inspectImportedFiles } from '../storage/ownership/import.ts'
import { hasBit, isValidBitfield } from '../torrent/state/bitfield.ts'
import { PieceRoots } from '../torrent/state/piece-layers.ts'

/** Imports a torrent. With `dryRun`, it returns the same result or error, and changes nothing. */
export async function importTorrent(
  session: Session,
  { torrent, dryRun }: { readonly torrent: ImportedTorrent; readonly dryRun: boolean },
): Promise<ImportResult> {
  const { allowedPaths, context } = session
  const { source, name, folder, searchFolders, files, incompleteSuffix, pieces, trustedUntil, ...fields } =
    torrent
  if (source.kind === 'url')
    throw new CommandError('malformed', 'an import needs a .torrent file or a magnet link')
  const found = await resolveTorrentSource(source, context)
  const existing = session.findByInfoHashes(found)
  if (!dryRun) await session.scheduledRemovals.cancel(existing)
  const known = existing[0]?.record
  if (known !== undefined)
    return {
      infoHash: known.infoHash,
      name: known.name,
      known: true,
      folder: known.folder,
      progress: 0,
      bytesToHash: 0,
    }
  const infoHash = swarmHashes(found)[0]!.toHex()
  const finalFolder = await allowedPaths.resolveDestination(folder)
  const contents = found.file?.contents
  const imported =
    contents && (await findFiles(contents, torrent, allowedPaths, context.peerManager.disk.registry))
  const root = imported?.root ?? finalFolder
  const progress = contents && imported ? wantedProgress(contents, torrent, imported.resumeData.have) : 0
  const result = {
    infoHash,
    name,
    known: false,
    folder: root,
    progress,
    bytesToHash: imported?.bytesToHash ?? 0,
  }
  if (dryRun) return result
  if (torrent.category !== null) await session.settingsStore.ensureCategory(torrent.category)
  if (imported) await allowedPaths.boundary.createDownloadDir(root)
  const priorities = files.flatMap(({ priority }, file) =>
    priority === 'normal' || contents?.files[file]?.padding !== false ? [] : [[file, priority] as const],
  )
  const added = await session.add(
    found,
    {
      ...fields,
      folder: finalFolder,
      givenFolders: [folder, ...searchFolders].map((dir) => allowedPaths.toAbsolute(dir)),
      name,
      files: Object.fromEntries(priorities),
      filesWithSuffix: imported?.filesWithSuffix ?? [],
    },
    { incompleteDir: root, keepsExisting: true, importedFiles: imported },
  )
  return { ...result, known: added.known }
}

/** Inspects the first directory that has any of the files. Rejects if downloaded files are missing. */
async function findFiles(
  contents: Metainfo,
  torrent: ImportedTorrent,
  allowedPaths: AllowedPaths,
  registry: LedgerRegistry,
): Promise<ImportedFiles> {
  const have = Buffer.from(torrent.pieces, 'base64')
  if (!isValidBitfield(have, contents.piecesCount) || torrent.files.length !== contents.files.length)
    throw new CommandError('malformed', 'the saved pieces or files do not match the .torrent file')
  const paths = sanitizedFilePaths(contents, POSIX_RULES).map(
    (path, file) => torrent.files[file]!.path?.replaceAll('/', sep) ?? path,
  )
  const dataPaths = paths.filter((_, file) => !contents.files[file]!.padding)
  if (new Set(dataPaths).size < dataPaths.length)
    throw new CommandError('malformed', 'two files of the torrent have the same path')
  const isFileWanted = (file: number): boolean => torrent.files[file]!.priority !== 'skip'
  // Without the piece hashes of a v2 torrent, no file could pass.
  const doubtsFiles =
    contents.pieceHashes !== null || new PieceRoots(contents, contents.pieceLayers, hash).hasAllHashes
  let found: ImportedFiles | undefined
  // An unfinished download is in the incomplete directory, even if its destination has a file of that name.
  const folders = torrent.completedAt === null ? torrent.searchFolders.toReversed() : torrent.searchFolders
  for (const folder of new Set([...folders, torrent.folder])) {
    const root = await allowedPaths.resolveDestination(folder)
    // A directory that the client did not use may hold unrelated files, so none of them is trusted.
    const trustedUntil = torrent.searchFolders.includes(folder) ? torrent.trustedUntil : 0
    const next = await inspectImportedFiles(
      contents,
      { ...torrent, root, paths, have, isFileWanted, trustedUntil, doubtsFiles },
      registry,
    )
    if (found === undefined || next.existingFileCount > 0) found = next
    if (found.existingFileCount > 0) break
  }
  const [missing, ...more] = found!.missingPaths
  if (missing === undefined) return found!
  throw new CommandError(
    'impossible',
    `files are missing: ${missing}${more.length > 0 ? ` and ${more.length} more` : ''}. Connect their disk, or give their new location with --map-path`,
  )
}

/** Returns the share of the wanted pieces that `have` contains. */
function wantedProgress(contents: Contents, { files }: ImportedTorrent, have: Uint8Array): number {
  const layout = new FileLayout(contents)
  let [wanted, present] = [0, 0]
  for (let piece = 0; piece < contents.piecesCount; piece++) {
    if (layout.filesOverlappingPiece(piece).every((file) => files[file]!.priority === 'skip')) continue
    wanted++
    if (hasBit(have, piece)) present++
  }
  return present / Math.max(1, wanted)
}

// The files of one dataset. The agent downloads and seeds each version in a store that only it can read. A
// complete version is hard-linked into the visible directory, which therefore never has partial data:
//
//   DATASET-DIR/.store/NAMESPACE.NAME/INFO-HASH/NAMESPACE.NAME/...   the torrent's files
//   DATASET-DIR/NAMESPACE/NAME/INFO-HASH/...                         hard links to them
//
// The CSI plugin (operator/csi) creates the volumes of pods from the visible directory.

import { constants } from 'node:fs'
import { copyFile, link, mkdir, readdir, rm, rmdir, unlink } from 'node:fs/promises'
import { dirname, join, sep } from 'node:path'
import { mapConcurrently } from '@skep/runtime/concurrency.ts'
import { rename, syncPath } from '@skep/runtime/platform.ts'
import type { ContentFile, Contents } from '@skep/wire/bittorrent/contents.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'
import { fsyncDirectory } from '../storage/fs/atomic-write.ts'
import { exists, sameInode, statRegularFile, statRegularFiles } from '../storage/fs/file-state.ts'
import type { Download } from '../storage/fs/space-reserve.ts'
import { makeFolder, makePrivateFolder } from '../storage/fs/state-files.ts'
import { preferredFilePaths } from '../storage/ownership/place.ts'

export const STORE_DIR_NAME = '.store'
const INFO_HASH_PATTERN = /^[0-9a-f]{40}$/

/** Claims the bytes that one of a dataset's writers has yet to write. See `SpaceReserve.claim`. */
export type ClaimSpace = (writer: string, neededBytes: number, download?: Download) => Promise<void>

/** A file of a complete version. `path` is below the version's directory, and `storedAt` is absolute. */
export type StoredFile = { readonly file: ContentFile; readonly path: string; readonly storedAt: string }

export function removeTree(path: string): Promise<void> {
  return rm(path, { recursive: true, force: true })
}

/** Returns the names in a directory, or none if it does not exist. */
export function listNames(path: string): Promise<string[]> {
  return readdir(path).catch((error: NodeJS.ErrnoException) => {
    if (error.code === 'ENOENT') return []
    throw error
  })
}

/** Returns the path of each file below the version's directory, by file index. */
async function relativePathsOf(contents: Contents, root: string): Promise<string[]> {
  return (await preferredFilePaths(contents, root)).map((path) => path.slice(path.indexOf(sep) + 1))
}

/** Returns the files of a torrent that is seeding. */
export async function storedFilesOf({ record, fileManager }: TorrentHandle): Promise<StoredFile[]> {
  const contents = await fileManager!.readContents()
  const paths = await relativePathsOf(contents, record.folder)
  return contents.files.flatMap((file, i) =>
    file.padding
      ? []
      : { file, path: paths[i]!, storedAt: join(record.folder, fileManager!.relativePathOf(i)) },
  )
}

function contentKeyOf({ piecesRoot, lengthBytes, executable }: ContentFile): string {
  return `${piecesRoot?.toHex()} ${lengthBytes} ${executable}`
}

export class DatasetFiles {
  /** The name of the dataset's torrents. It gives equal files in different datasets different info-hashes. */
  readonly torrentName: string
  readonly storeDir: string
  readonly visibleDir: string

  constructor(datasetDir: string, name: string) {
    this.torrentName = name.replace('/', '.')
    this.storeDir = join(datasetDir, STORE_DIR_NAME, this.torrentName)
    this.visibleDir = join(datasetDir, name)
  }

  async createDirectories(): Promise<void> {
    await makePrivateFolder(this.storeDir)
    await makeFolder(this.visibleDir)
  }

  async listStoredVersions(): Promise<string[]> {
    return (await listNames(this.storeDir)).filter((name) => INFO_HASH_PATTERN.test(name))
  }

  /**
   * Fills the store of a new version with the data that the node already has, and returns its directory. An
   * unchanged file (BEP 52 `pieces root`) becomes a hard link. A changed file starts as a copy of its
   * predecessor, so that only the pieces that differ are downloaded. The torrent then verifies both.
   * Rejects if the missing files do not fit.
   */
  async prepareVersion(
    infoHash: string,
    contents: Contents,
    known: readonly StoredFile[],
    claimSpace: ClaimSpace,
  ): Promise<string> {
    const folder = join(this.storeDir, infoHash)
    await removeTree(folder)
    await mkdir(folder)
    const paths = await relativePathsOf(contents, folder)
    const knownByContent = new Map(known.map(({ file, storedAt }) => [contentKeyOf(file), storedAt]))
    const changed: string[] = []
    let missingBytes = 0
    for (const [i, file] of contents.files.entries()) {
      if (file.padding || file.lengthBytes === 0) continue
      const target = join(folder, this.torrentName, paths[i]!)
      await makeFolder(dirname(target))
      // The visible directory can already have this version, if it was retained after a deletion.
      const same = knownByContent.get(contentKeyOf(file)) ?? join(this.visibleDir, infoHash, paths[i]!)
      if ((await statRegularFile(same))?.isSymlink === false) await link(same, target)
      else {
        changed.push(paths[i]!)
        missingBytes += file.lengthBytes
      }
    }
    // The pieces that overwrite a copy also count as new data. If both do not fit, download whole files.
    const mayCopy = await claimSpace(infoHash, 2 * missingBytes).then(
      () => true,
      () => false,
    )
    await claimSpace(infoHash, missingBytes)
    const knownByPath = new Map(known.map(({ path, storedAt }) => [path, storedAt]))
    for (const path of changed.filter((path) => mayCopy && knownByPath.has(path)))
      await copyFile(knownByPath.get(path)!, join(folder, this.torrentName, path), constants.COPYFILE_FICLONE)
    return folder
  }

  /**
   * Makes a complete version visible with one rename. If it is already visible, restores the files that are
   * missing or differ from the store.
   */
  async showVersion(infoHash: string, files: readonly StoredFile[]): Promise<void> {
    const [final, temporary] = [join(this.visibleDir, infoHash), join(this.storeDir, 'new')]
    const isVisible = await exists(final)
    await removeTree(temporary)
    // A file system commits concurrent syncs together.
    const missing = await mapConcurrently(files, async ({ path, storedAt }) => {
      const target = join(isVisible ? final : temporary, path)
      const [stored, shown] = isVisible ? await statRegularFiles([storedAt, target]) : []
      if (stored && shown && sameInode(stored, shown)) return []
      await syncPath(storedAt)
      return [{ storedAt, target }]
    })
    const changedDirs = new Set<string>()
    for (const { storedAt, target } of missing.flat()) {
      if (!changedDirs.has(dirname(target))) await makeFolder(dirname(target))
      await link(storedAt, isVisible ? temporary : target)
      if (isVisible) await rename(temporary, target)
      changedDirs.add(dirname(target))
    }
    for (const directory of changedDirs) await fsyncDirectory(directory)
    if (isVisible) return
    await this.removeOldLink()
    await rename(temporary, final)
    await fsyncDirectory(this.visibleDir)
  }

  /** Deletes the visible versions other than `keep`. Each disappears with one rename. */
  async hideVersionsExcept(keep: readonly string[]): Promise<void> {
    const trash = join(this.storeDir, 'old')
    for (const name of await listNames(this.visibleDir)) {
      if (!INFO_HASH_PATTERN.test(name) || keep.includes(name)) continue
      await removeTree(trash)
      await rename(join(this.visibleDir, name), trash)
      await removeTree(trash)
    }
  }

  /** Deletes the store and, unless `retainFiles` is set, the visible versions. Other files are left alone. */
  async remove(retainFiles: boolean): Promise<void> {
    if (!retainFiles) {
      await makePrivateFolder(this.storeDir)
      await this.removeOldLink()
      await this.hideVersionsExcept([])
    }
    // The namespace's directory stays, because another dataset may be creating its own in it.
    await rmdir(this.visibleDir).catch(() => {})
    await removeTree(this.storeDir)
  }

  /** A directory may have a link `current` to its newest version. The link stays until it would be wrong. */
  private removeOldLink(): Promise<void> {
    return unlink(join(this.visibleDir, 'current')).catch(() => {})
  }
}

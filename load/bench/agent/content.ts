// Quickly generates random files and their torrents (BEP 3) for benchmarks.

import { createHash, hash as hashOnce, randomBytes, randomFillSync } from 'node:crypto'
import { closeSync, mkdirSync, openSync, writeFileSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { encode } from '@skep/wire/bittorrent/bencode.ts'

export type Content = {
  readonly fileName: string
  readonly fileBytes: number
  readonly pieceBytes: number
  readonly pieceHashes: Uint8Array
  /** 20 bytes. */
  readonly infoHash: Uint8Array
  readonly torrentFilePath: string
  /** If set, leechers get this magnet link instead of the .torrent file. */
  readonly magnetLink?: string
  /** Directory that holds the complete file. */
  readonly contentDir: string
}

/** Writes the file `contentDir/fileName` and the torrent `contentDir-fileName.torrent`. */
export function makeContent(
  contentDir: string,
  fileName: string,
  fileBytes: number,
  pieceBytes: number,
  announce: string,
): Content {
  const file = openSync(join(contentDir, fileName), 'w')
  const piece = new Uint8Array(pieceBytes)
  const hashes = new Uint8Array(20 * Math.ceil(fileBytes / pieceBytes))
  randomFillSync(piece)
  for (let at = 0, number = 0; at < fileBytes; at += pieceBytes, number++) {
    // Randomizing part of each piece makes all pieces distinct, and is ten times faster.
    randomFillSync(piece, 0, Math.min(4096, pieceBytes))
    const part = piece.subarray(0, Math.min(pieceBytes, fileBytes - at))
    writeSync(file, part)
    hashes.set(hashOnce('sha1', part, 'buffer'), 20 * number)
  }
  closeSync(file)
  const info = { length: fileBytes, name: fileName, 'piece length': pieceBytes, pieces: hashes }
  const torrentFilePath = `${contentDir}-${fileName}.torrent`
  writeFileSync(torrentFilePath, encode({ announce, 'creation date': 1, info }))
  const infoHash = new Uint8Array(createHash('sha1').update(encode(info)).digest())
  return { fileName, fileBytes, pieceBytes, pieceHashes: hashes, infoHash, torrentFilePath, contentDir }
}

/** A torrent, and the paths of its files below the content directory. */
export type LibraryEntry = { readonly torrentFilePath: string; readonly paths: readonly string[] }

/** Writes files with the given lengths into `contentDir/name`, and a private torrent of them. */
export function makePrivateTorrent(
  contentDir: string,
  name: string,
  lengths: readonly number[],
  pieceBytes: number,
  announce: string,
): LibraryEntry {
  const files = lengths.map((length, i) => ({ length, path: [`${i}.bin`] }))
  const paths = files.map(({ path }) => join(name, ...path))
  const contents = lengths.map((length) => randomBytes(length))
  mkdirSync(join(contentDir, name))
  for (const [i, path] of paths.entries()) writeFileSync(join(contentDir, path), contents[i]!)
  const data = Buffer.concat(contents)
  const hashes = Array.from({ length: Math.ceil(data.length / pieceBytes) }, (_, i) =>
    hashOnce('sha1', data.subarray(i * pieceBytes, (i + 1) * pieceBytes), 'buffer'),
  )
  const info = { files, name, 'piece length': pieceBytes, pieces: Buffer.concat(hashes), private: 1 }
  const torrentFilePath = `${contentDir}-${name}.torrent`
  writeFileSync(torrentFilePath, encode({ announce, info }))
  return { torrentFilePath, paths }
}

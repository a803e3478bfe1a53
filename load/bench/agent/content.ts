// Quickly generates large random files and their single-file torrents (BEP 3) for benchmarks.

import { createHash, hash as hashOnce, randomFillSync } from 'node:crypto'
import { closeSync, openSync, writeFileSync, writeSync } from 'node:fs'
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

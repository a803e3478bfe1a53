// The torrents of the session simulator. Three have the same file, and all but one have the same length.

import { readTorrent } from '../../session/sources.ts'
import { PIECE_BYTES, testTorrent } from '../../test/fixtures/seeder.ts'
import { PIECES } from './world.ts'

export { PIECE_BYTES }

export const TORRENTS = ['film', 'film', 'film', 'song', 'book'].map((content, i) => {
  const data = Buffer.alloc(PIECES * PIECE_BYTES - Number(content === 'book'), content)
  const { infoHash, torrentFileBytes } = testTorrent(content, data, String(i))
  return { label: `${content}${i}`, content, infoHash, data, source: readTorrent(torrentFileBytes) }
})

export type SimulatedTorrent = (typeof TORRENTS)[number]

export function torrentOf(infoHash: string): SimulatedTorrent {
  return TORRENTS.find((torrent) => torrent.infoHash === infoHash)!
}

export function contentOf(infoHash: string): string {
  return torrentOf(infoHash).content
}

export function dataOf(infoHash: string): Buffer {
  return torrentOf(infoHash).data
}

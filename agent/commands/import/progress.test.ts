// Tests how the saved progress of other clients is read, in known and unknown formats.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ImportedTorrent } from '@skep/wire/agent/import.ts'
import { type Encodable, encode } from '@skep/wire/bittorrent/bencode.ts'
import { readTorrent } from '../../session/sources.ts'
import { PIECE_BYTES, testTorrent } from '../../test/fixtures/seeder.ts'
import { parseQbittorrentTorrent } from './qbittorrent.ts'
import { decodeResumeFile } from './saved-torrent.ts'
import { parseTransmissionTorrent } from './transmission.ts'

const TORRENT = testTorrent('f', Buffer.alloc(10 * PIECE_BYTES)).torrentFileBytes
/** What libtorrent 2.1.1 wrote for 10 pieces, of which the first two were missing. */
const BITFIELD = Uint8Array.of(0x3f, 0xc0)
const FOLDERS = { defaultFolder: null, folderByCategory: new Map() }

function summarize({ pieces, trustedUntil }: ImportedTorrent): string {
  return `${Uint8Array.fromBase64(pieces).toHex()} ${trustedUntil > 0 ? 'trusted' : 'hashed'}`
}

function libtorrent(fields: Encodable): string {
  return summarize(parseQbittorrentTorrent(decodeResumeFile(encode(fields)), TORRENT, 1, FOLDERS))
}

function transmission(fields: Encodable): string {
  return summarize(parseTransmissionTorrent(decodeResumeFile(encode(fields)), readTorrent(TORRENT), 1))
}

test('libtorrent 2.0 saves a byte per piece, and 2.1 a bit', () => {
  assert.equal(libtorrent({ 'file-version': 1, pieces: new Uint8Array(10).fill(1, 2) }), '3fc0 trusted')
  assert.equal(libtorrent({ 'file-version': 2, pieces: BITFIELD }), '3fc0 trusted')
})

test('files are hashed if the version or the length of the saved pieces is unexpected', () => {
  for (const version of [undefined, 1, 3])
    assert.equal(libtorrent({ 'file-version': version, pieces: BITFIELD }), '0000 hashed')
  assert.equal(libtorrent({ 'file-version': 3, pieces: BITFIELD, completed_time: 1 }), 'ffc0 hashed')
  assert.equal(transmission({ progress: { blocks: BITFIELD } }), '3fc0 trusted')
  assert.equal(transmission({ progress: { blocks: new Uint8Array(10).fill(1) } }), '0000 hashed')
  assert.equal(transmission({ progress: { have: 'all' }, 'done-date': 1 }), 'ffc0 hashed')
})

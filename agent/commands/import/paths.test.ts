// Tests the paths under which the import looks for qBittorrent's files. The expected names are those that the
// named libtorrent versions created on disk.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { parseCategories, parseQbittorrentTorrent } from './qbittorrent.ts'
import { decodeResumeFile } from './saved-torrent.ts'

/** A file's path in the torrent, on disk with libtorrent 2.0.8, and with 2.1.1 if that differs. */
const NAMES: readonly [(string | Uint8Array)[], string, string?][] = [
  [['AC/DC', 'x'], 'ACDC/x'],
  [['a\\b'], 'ab'],
  [['l\u200er\u202e\u200b\u0085x'], 'lr\u200b\u0085x', 'lr_x'],
  [['c\x01\x7f\nd'], 'c_\x7f_d', 'c___d'],
  [[`${'n'.repeat(246)}.mkv`], `${'n'.repeat(240)}.mkv`],
  [[`${'q'.repeat(238)}.mkv`], `${'q'.repeat(238)}.m`],
  [[`${'r'.repeat(245)}.longextension`], 'r'.repeat(240)],
  [[`${'é'.repeat(119)}x${'€'.repeat(9)}.flac`], `${'é'.repeat(119)}x€.flac`],
  [['..', 'y'], 'y', '_/y'],
  [[Buffer.from('bad\xffx', 'latin1')], 'bad_x'],
]

for (const [version, fileVersion] of [
  ['2.0.8', 1],
  ['2.1.1', 2],
] as const)
  test(`finds the names that libtorrent ${version} changes without recording it`, () => {
    const files = NAMES.map(([path]) => ({ path, length: 1 }))
    const torrent = encode({
      info: { name: 'Ro/ot', files, 'piece length': 16_384, pieces: new Uint8Array(20) },
    })
    const resume = decodeResumeFile(encode({ 'file-version': fileVersion }))
    const imported = parseQbittorrentTorrent(resume, torrent, 1, {
      defaultFolder: null,
      folderByCategory: new Map(),
    })
    assert.deepEqual(
      imported.files.map(({ path }) => path),
      NAMES.map(([, old, changed = old]) => `Root/${fileVersion === 1 ? old : changed}`),
    )
  })

test("a subcategory is below its parent's directory in qBittorrent 5.1.0, but not in 4.5.2", () => {
  const text = JSON.stringify({ a: { save_path: '/media' }, 'a/b': { save_path: '' } })
  assert.equal(parseCategories(text, '/default', true).get('a/b'), '/media/b')
  assert.equal(parseCategories(text, '/default', false).get('a/b'), '/default/a/b')
})

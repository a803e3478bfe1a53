// Tests the file and piece layout of v1, v2 and hybrid info dictionaries, including unusual names.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { type Encodable, encode } from './bencode.ts'
import { type Contents, fileAt, type Hash, pieceBytes, readContents, sizeOf } from './contents.ts'
import { readMetainfo } from './metainfo.ts'

const hash: Hash = (name, bytes) => createHash(name).update(bytes).digest()
const PIECE_BYTES = 16_384

function parseValid(info: Uint8Array): Contents {
  const read = readContents(info, hash)
  assert(read.ok, JSON.stringify(read))
  return read.contents
}

function pieceSizes(contents: Contents) {
  return Array.from({ length: contents.piecesCount }, (_, piece) => pieceBytes(contents, piece))
}

/** Expected layouts of torrents that libtorrent 2.1.1 created from files of 20,000, 0 and 5 bytes. */
const EXPECTED_LAYOUTS = {
  v1: { files: ['a.bin 0+20000', 'empty 20000+0', 'sub/ü.txt 20000+5'], pieces: [PIECE_BYTES, 3621] },
  v2: { files: ['a.bin 0+20000', 'empty 32768+0', 'sub/ü.txt 32768+5'], pieces: [PIECE_BYTES, 3616, 5] },
  hybrid: {
    files: ['a.bin 0+20000', '- 20000+12768', 'empty 32768+0', 'sub/ü.txt 32768+5', '- 32773+16379'],
    pieces: [PIECE_BYTES, PIECE_BYTES, PIECE_BYTES],
  },
}
for (const [name, wanted] of Object.entries(EXPECTED_LAYOUTS))
  test(`reads the file offsets and piece sizes of libtorrent's ${name} torrent`, () => {
    const read = readMetainfo(
      readFileSync(new URL(`../testdata/metainfo/${name}.torrent`, import.meta.url)),
      hash,
    )
    assert(read.ok)
    const contents = parseValid(read.metainfo.infoBytes)
    assert.deepEqual(
      contents.files.map(
        ({ path, padding, offsetBytes, lengthBytes }) =>
          `${padding ? '-' : path.join('/')} ${offsetBytes}+${lengthBytes}`,
      ),
      wanted.files,
    )
    assert.deepEqual(pieceSizes(contents), wanted.pieces)
    assert.deepEqual(
      [contents.folder, contents.name, sizeOf(contents)],
      [true, 'c', { filesCount: 3, sizeBytes: 20_005 }],
    )
    assert.deepEqual({ ...read.metainfo, ...contents }, read.metainfo)
  })

test('maps an offset to its file despite empty files and alignment gaps', () => {
  const file = (length: number) => ({
    '': { length, ...(length > 0 && { 'pieces root': hash('sha256', new Uint8Array()) }) },
  })
  const tree = { a: file(0), b: file(5), c: file(0), d: file(0), e: file(PIECE_BYTES + 1), f: file(0) }
  const contents = parseValid(
    encode({ name: 'n', 'piece length': PIECE_BYTES, 'meta version': 2, 'file tree': tree }),
  )
  const at = (offsetBytes: number) => contents.files[fileAt(contents, offsetBytes)]!.path[0]
  assert.deepEqual([0, 4, 5, PIECE_BYTES - 1, PIECE_BYTES, 2 * PIECE_BYTES, 3 * PIECE_BYTES - 1].map(at), [
    'b',
    'b',
    'b',
    'b',
    'e',
    'e',
    'e',
  ])
  assert.deepEqual(pieceSizes(contents), [5, PIECE_BYTES, 1])
})

test('a single-file torrent is not a folder in any version', () => {
  const one = { length: 5, name: 'a', 'piece length': PIECE_BYTES, pieces: new Uint8Array(20) }
  const tree = { a: { '': { length: 5, 'pieces root': new Uint8Array(32) } } }
  const second = { name: 'a', 'piece length': PIECE_BYTES, 'meta version': 2, 'file tree': tree }
  for (const info of [one, second, { ...one, ...second }]) {
    const { folder, files } = parseValid(encode(info))
    assert.equal(folder, false)
    assert.deepEqual(
      files.map(({ path }) => path),
      [['a']],
    )
  }
})

function encodeInfoWithPath(path: Encodable, more: Record<string, Encodable> = {}) {
  return encode({
    name: 'n',
    'piece length': PIECE_BYTES,
    pieces: new Uint8Array(20),
    files: [{ length: 5, path }],
    ...more,
  })
}

const root = new Uint8Array(32)

function encodeHybridInfo(path: string, first: number, second: number, before = 0) {
  return encode({
    name: 'n',
    'piece length': PIECE_BYTES,
    pieces: new Uint8Array(20),
    files: [
      ...(before > 0 ? [{ length: before, path: ['-'], attr: 'p' }] : []),
      { length: first, path: [path] },
    ],
    'meta version': 2,
    'file tree': { a: { '': { length: second, 'pieces root': root } } },
  })
}

const invalidInputs: readonly (readonly [string, Uint8Array, RegExp])[] = [
  ['a file without a path', encodeInfoWithPath([]), /^info.files\[0\].path is an empty list; expected/],
  ['a path of numbers', encodeInfoWithPath(['a', 7]), /^info.files\[0\].path\[1\] is 7; expected a string/],
  [
    'a long name that is repeated in the paths of many files',
    encodeInfoWithPath([], {
      name: 'n'.repeat(2 ** 17),
      files: Array(1024).fill({ length: 1, path: ['a'] }),
    }),
    /paths of all files have 134219776 characters; the limit is 134217728/,
  ],
  [
    'a size that needs too many pieces',
    encode({
      name: 'n',
      'piece length': PIECE_BYTES,
      'meta version': 2,
      'file tree': { x: { '': { length: 2 ** 50, 'pieces root': root } } },
    }),
    /the limit is 2097152/,
  ],
  ['a list', encode([]), /^info is an empty list; expected a dictionary/],
]
for (const [name, info, reason] of invalidInputs)
  test(`rejects ${name}`, () => {
    const read = readContents(info, hash)
    assert(!read.ok)
    assert.match(read.reason, reason)
  })

test('names are returned as the torrent spells them, without empty path components', () => {
  for (const name of ['.', '..', 'AC/DC', '/etc', 'a/../../x', 'a\\b', 'a\0b']) {
    const v1 = parseValid(encodeInfoWithPath(['', name, '', 'f'], { name }))
    assert.deepEqual([v1.name, v1.files[0]!.path], [name, [name, 'f']])
    const tree = { [name]: { f: { '': { length: 0 } } } }
    const v2 = parseValid(encode({ name, 'piece length': PIECE_BYTES, 'meta version': 2, 'file tree': tree }))
    assert.deepEqual(v2.files[0]!.path, [name, 'f'])
  }
  assert.deepEqual(parseValid(encodeInfoWithPath(['', ''])).files[0]!.path, ['_'])
  const nameless = parseValid(encodeInfoWithPath(['a'], { name: '' }))
  assert.equal(nameless.name, nameless.infoHashV1!.toHex())
})

test('a hybrid torrent with an unusable v2 half is read as v1', () => {
  assert.notEqual(parseValid(encodeHybridInfo('a', 5, 5)).infoHashV2, null)
  for (const info of [
    encodeHybridInfo('b', 5, 5),
    encodeHybridInfo('a', 5, 6),
    encodeHybridInfo('a', 5, 5, 7),
    encodeInfoWithPath(['a'], { 'meta version': 2 }),
    encodeInfoWithPath(['a'], { 'meta version': 3 }),
  ]) {
    const { infoHashV1, infoHashV2, files } = parseValid(info)
    assert.deepEqual([infoHashV1, infoHashV2, files.at(-1)!.piecesRoot], [hash('sha1', info), null, null])
  }
})

test('irregular fields that another client accepts do not reject the torrent', () => {
  const file = { length: 5, path: ['a'] }
  const paths = (more: Record<string, Encodable>) =>
    parseValid(encodeInfoWithPath(['a'], more)).files.map(({ path }) => path[0])
  assert.deepEqual(paths({ files: [{ attr: 'l', path: ['link'] }, file] }), ['link', 'a'])
  assert.deepEqual(paths({ files: [{ ...file, 'path.utf-8': 'b' }] }), ['a'])
  assert.deepEqual(paths({ files: '', length: 5 }), ['n'])
  for (const version of [0, '2']) assert.deepEqual(paths({ 'meta version': version }), ['a'])
  assert.equal(parseValid(encodeInfoWithPath(['a'], { pieces: new Uint8Array(24) })).pieceHashes!.length, 20)
})

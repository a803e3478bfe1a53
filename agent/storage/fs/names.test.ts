// Whatever a torrent's names are, its files stay in their directory and each gets a path of its own.

import assert from 'node:assert/strict'
import { existsSync, readdirSync } from 'node:fs'
import { join, posix, win32 } from 'node:path'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { SharedDiskResources } from '../io/disk.ts'
import {
  BLOCK_BYTES,
  createTempDir,
  deliverBlockToStore,
  makeTorrentMetadata,
  recordStoreEvents,
} from '../sim/torrent.ts'
import { openStore } from '../store.ts'
import { detectFileNameRules } from './name-rules.ts'
import { foldCase, POSIX_RULES, pathsAsInTorrent, sanitizedFilePaths } from './names.ts'

function metadataWithFilePaths(name: string, ...paths: string[][]): Contents {
  const contents = makeTorrentMetadata(
    paths.map(() => BLOCK_BYTES),
    BLOCK_BYTES,
    new Random(1).bytes(paths.length * BLOCK_BYTES),
  )
  return { ...contents, name, files: contents.files.map((file, i) => ({ ...file, path: paths[i]! })) }
}

const WINDOWS_RULES = { ...POSIX_RULES, hasWindowsRestrictions: true, toComparisonKey: foldCase }

function pathsUnderWindowsRules(...paths: string[][]): string[] {
  return sanitizedFilePaths(metadataWithFilePaths('t', ...paths), WINDOWS_RULES).map((path) =>
    path.slice('t/'.length),
  )
}

test('file names stay unchanged on a POSIX file system unless they exceed its length limit', async () => {
  const paths = [
    'Live: 1999/Why?.flac',
    'R.E.M./a',
    'aux.c',
    'Docs/a',
    'docs/b',
    'a\\b ',
    `${'é'.repeat(125)}x.mkv`,
  ]
  const contents = metadataWithFilePaths('t', ...paths.map((path) => path.split('/')), [
    `${'x'.repeat(300)}.mkv`,
  ])
  const root = createTempDir()
  const found = sanitizedFilePaths(contents, await detectFileNameRules(root, pathsAsInTorrent(contents)))
  assert.deepEqual(
    found.map((path) => path.slice('t/'.length)),
    [...paths, `${'x'.repeat(251)}.mkv`],
  )
  assert.deepEqual(readdirSync(root), [])
})

test('file names that are invalid on Windows are sanitized under the Windows rules', () => {
  for (const [from, to] of [
    ['..', '__'],
    ['.', '_'],
    ['', '_'],
    ['a/../../b', 'a_.._.._b'],
    ['a\\b', 'a_b'],
    ['C:', 'C_'],
    ['nul.txt', '_nul.txt'],
    ['COM1', '_COM1'],
    ['end. ', 'end__'],
    ['\u202egpj.exe', '_gpj.exe'],
    ['new\nline\0', 'new_line_'],
    ['.skep-parts', '_.skep-parts'],
    ['.hidden', '.hidden'],
    ['日本語 – ok.txt', '日本語 – ok.txt'],
  ] as const)
    assert.deepEqual(pathsUnderWindowsRules([from]), [to], JSON.stringify(from))
})

test('file names that collide after case folding or Unicode normalization get a suffix such as (2)', () => {
  assert.deepEqual(pathsUnderWindowsRules(['a.txt'], ['A.TXT'], ['a.txt']), [
    'a.txt',
    'A (2).TXT',
    'a (3).txt',
  ])
  assert.deepEqual(pathsUnderWindowsRules(['caf\u00e9'], ['cafe\u0301']), ['caf\u00e9', 'cafe\u0301 (2)'])
  // Directories that differ only in case are merged. A file with a directory's name is numbered.
  assert.deepEqual(pathsUnderWindowsRules(['Sub', 'x'], ['sub', 'y'], ['SUB']), ['Sub/x', 'Sub/y', 'SUB (2)'])
})

test('random names never produce a duplicate path or escape the directory, on POSIX or Windows', () => {
  const random = new Random(5)
  const parts = [
    '..',
    '.',
    '/',
    '\\',
    ':',
    'CON',
    'nul',
    ' ',
    '\0',
    'a',
    'A',
    '\ud800',
    'é',
    'e\u0301',
    '~',
    '%2e',
  ]
  const name = (): string =>
    Array.from({ length: random.below(6) }, () => parts[random.below(parts.length)]!).join('')
  for (let round = 0; round < 500; round++) {
    const paths = Array.from({ length: 1 + random.below(6) }, () =>
      Array.from({ length: 1 + random.below(4) }, name),
    )
    const found = sanitizedFilePaths(metadataWithFilePaths(name(), ...paths), WINDOWS_RULES)
    for (const path of found)
      for (const { resolve, sep } of [posix, win32]) {
        const root = resolve(sep, 'root')
        assert.ok(resolve(root, path).startsWith(root + sep), JSON.stringify([paths, path]))
      }
    const actual = sanitizedFilePaths(metadataWithFilePaths(name(), ...paths), POSIX_RULES)
    for (const path of actual) assert.equal(posix.resolve('/root', path), `/root/${path}`)
    assert.equal(new Set(actual).size, actual.length)
    const keys = found.map((path) => path.normalize('NFKC').toLowerCase())
    assert.equal(new Set(keys).size, keys.length, JSON.stringify([paths, found]))
  }
})

test('keeps the files of a torrent with path traversal inside its directory', async () => {
  const top = createTempDir()
  const folder = join(top, 'a/b/downloads')
  const contents = metadataWithFilePaths('..', ['..', '..', 'evil'], ['/etc/evil'])
  const disk = new SharedDiskResources()
  const events = recordStoreEvents()
  const store = await openStore(contents, folder, disk, events)
  const bytes = new Random(1).bytes(2 * BLOCK_BYTES)
  for (const piece of [0, 1]) {
    await deliverBlockToStore(
      disk,
      store,
      piece,
      0,
      bytes.subarray(piece * BLOCK_BYTES, (piece + 1) * BLOCK_BYTES),
    )
    store.verifyPiece(piece)
    assert.equal((await events.waitForEvent('onPieceHashChecked'))[1], true)
  }
  await store.close()
  await disk.close()
  assert.deepEqual([readdirSync(top), readdirSync(join(top, 'a/b'))], [['a'], ['downloads']])
  for (const path of sanitizedFilePaths(contents, POSIX_RULES)) assert.ok(existsSync(join(folder, path)))
})

// Tests torrent creation: info-hashes match those of other tools, and unsuitable files are skipped or
// rejected.

import assert from 'node:assert/strict'
import { chmodSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, test } from 'node:test'
import { HashPool } from '../storage/io/hashing/pool.ts'
import { type CreatedTorrent, type CreateTorrentOptions, createTorrent } from './create.ts'

const folder = mkdtempSync(join(tmpdir(), 'skep-making-'))
const hashPool = new HashPool()
after(async () => {
  await hashPool.close()
  rmSync(folder, { recursive: true, force: true })
})

function writeTestFile(path: string, lengthBytes: number): void {
  mkdirSync(dirname(join(folder, path)), { recursive: true })
  const bytes = Uint8Array.from({ length: lengthBytes }, (_, i) => (i * i + lengthBytes) % 251)
  writeFileSync(join(folder, path), bytes)
}

writeTestFile('made/a', 40_000)
writeTestFile('made/b/c/y', 5)
writeTestFile('made/b/empty', 0)
writeTestFile('made/b/long', 100_000)
writeTestFile('made/c.run', 16_384)
writeTestFile('made/é', 1)
chmodSync(join(folder, 'made/c.run'), 0o755)

async function createTestTorrent(options: Partial<CreateTorrentOptions> = {}): Promise<CreatedTorrent> {
  const path = join(folder, 'made')
  const done = await createTorrent({ path, version: 'v1', pieceLengthBytes: 32_768, hashPool, ...options })
  assert(done.ok, JSON.stringify(done))
  return done
}

test('matches the info-hashes that libtorrent and mktorrent compute for the same files', async () => {
  const hashes = async (version: CreateTorrentOptions['version']): Promise<unknown> => {
    const { infoHashV1, infoHashV2 } = (await createTestTorrent({ version })).metainfo
    return [infoHashV1?.toHex(), infoHashV2?.toHex()]
  }
  const V2 = '6dad3a15bf40425171719abee856f0c8da2cd461b6dfcdd86af75d2f7e7400ff'
  assert.deepEqual(await hashes('v2'), [undefined, V2])
  assert.deepEqual(await hashes('hybrid'), [
    'e0b2764b84c43698755d5f84e29586a2bf0ce010',
    '9900395ed689f82d093d9a2e769d7576c22c1fc8a1b0326a1e297be5db07a8b0',
  ])
  // Clear the executable bit before comparing info-hashes, because mktorrent does not record it.
  chmodSync(join(folder, 'made/c.run'), 0o644)
  assert.deepEqual(await hashes('v1'), ['6128379fbbc722cc4859db61d1d156833cb9152a', undefined])
})

test('skips symbolic links, and includes hidden files, system files and keys only on request', async () => {
  writeTestFile('mixed/kept', 5)
  writeTestFile('mixed/.hidden', 5)
  writeTestFile('mixed/.folder/in-it', 5)
  writeTestFile('mixed/Thumbs.db', 5)
  writeTestFile('mixed/skep-data/network.key', 5)
  symlinkSync('/etc/passwd', join(folder, 'mixed/link'))
  const names = async (includeHiddenFiles: boolean): Promise<unknown> => {
    const { metainfo, skipped } = await createTestTorrent({
      path: join(folder, 'mixed'),
      includeHiddenFiles,
    })
    return [skipped, ...metainfo.files.map(({ path }) => path.join('/'))]
  }
  assert.deepEqual(await names(false), [['.folder', '.hidden', 'Thumbs.db', 'link', 'skep-data'], 'kept'])
  assert.deepEqual(await names(true), [
    ['link'],
    '.folder/in-it',
    '.hidden',
    'Thumbs.db',
    'kept',
    'skep-data/network.key',
  ])
})

test("skips a NAS's deleted files, snapshots and thumbnails at any depth", async () => {
  const names = ['#recycle', '#snapshot', '@Recently-Snapshot', '@Recycle', 'sub/@eaDir']
  for (const name of [...names, '#recycled']) writeTestFile(`nas/${name}/photo`, 5)
  const { metainfo, skipped } = await createTestTorrent({ path: join(folder, 'nas') })
  assert.deepEqual([skipped, metainfo.files.map(({ path }) => path)], [names, [['#recycled', 'photo']]])
})

test('stores the name, trackers and web seeds, and maps a renamed torrent to its source files', async () => {
  const trackerTiers = [['http://a.example/announce', 'http://b.example/announce'], ['udp://c.example:1']]
  const shares: number[] = []
  const {
    metainfo,
    customPaths,
    seedDirectory: from,
  } = await createTestTorrent({
    path: join(folder, 'made/b'),
    name: 'Other',
    version: 'hybrid',
    private: true,
    trackerTiers,
    webSeeds: ['http://w.example/'],
    onProgress: (share) => shares.push(share),
  })
  assert.deepEqual([metainfo.name, metainfo.private, metainfo.tiers], ['Other', true, trackerTiers])
  assert.deepEqual(metainfo.webSeeds, ['http://w.example/'])
  assert.equal(shares.at(-1), 1)
  assert.equal(from, join(folder, 'made'))
  assert.deepEqual(
    Object.entries(customPaths).map(([file, path]) => [metainfo.files[Number(file)]!.path.join('/'), path]),
    [
      ['c/y', 'b/c/y'],
      ['empty', 'b/empty'],
      ['long', 'b/long'],
    ],
  )
})

test('createTorrent returns a readable reason for a missing or empty source, a bad piece length or a bad name', async () => {
  writeTestFile('nothing/empty', 0)
  writeTestFile('blank/ /a', 1)
  for (const [options, reason] of [
    [{ path: join(folder, 'not-there') }, /no such file/],
    [{ path: join(folder, 'nothing') }, /no data to publish/],
    [{ pieceLengthBytes: 20_000 }, /power of two/],
    [{ path: join(folder, 'blank') }, /"blank\/ \/a": some clients reject/],
    [{ name: 'two\nlines' }, /some clients reject/],
    [{ name: 'a/b' }, /contains "\/"/],
  ] as const) {
    const done = await createTorrent({ path: join(folder, 'made'), version: 'v1', hashPool, ...options })
    assert(!done.ok && reason.test(done.reason), JSON.stringify(done))
  }
})

test('fails if a file changes while it is being hashed', async () => {
  writeTestFile('changing/a', 100_000)
  writeTestFile('changing/b', 100_000)
  const path = join(folder, 'changing')
  const onProgress = (): void => writeTestFile('changing/a', 99_999)
  const done = await createTorrent({ path, version: 'v2', hashPool, onProgress })
  assert(!done.ok && /changed during hashing/.test(done.reason), JSON.stringify(done))
})

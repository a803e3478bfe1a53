// Tests that libtorrent, mktorrent and Skep compute the same info-hash for random directories, in each
// torrent version.

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { installLibtorrent } from '@skep/testing/tools/packages.ts'
import { readMetainfo } from '@skep/wire/bittorrent/metainfo.ts'
import { hash } from '../storage/hashing/hash.ts'
import { HashPool } from '../storage/hashing/pool.ts'
import { createTorrent } from './create.ts'

const RANDOM_FOLDER_COUNT = 12
const FILE_SIZES_BYTES = [0, 1, 5000, 16_384, 16_385, 65_536, 100_000, 1_048_576, 3_000_001]

const LIBTORRENT_SCRIPT = `
import os, sys
import libtorrent as lt
path = sys.argv[1]
for flags in (lt.create_torrent.v2_only, 0):
    made = lt.create_torrent(lt.list_files(path), 0, flags)
    lt.set_piece_hashes(made, os.path.dirname(path))
    hashes = lt.torrent_info(made.generate()).info_hashes()
    print(hashes.v1, hashes.v2)
`

/**
 * Creates random files with names that sort the same in v1 and v2 order. See
 * findings/libtorrent-hybrid-file-order.sh.
 */
function writeRandomFiles(folder: string, random: Random): void {
  for (let i = 0; i <= random.below(9); i++) {
    const depth = random.below(3)
    const path = join(folder, ...Array.from({ length: depth }, (_, d) => `d${d}${random.below(2)}`), `f${i}`)
    mkdirSync(dirname(path), { recursive: true })
    writeFileSync(path, randomBytes(FILE_SIZES_BYTES[random.below(FILE_SIZES_BYTES.length)]!))
    if (random.below(4) === 0) chmodSync(path, 0o755)
  }
  writeFileSync(join(folder, 'never-empty'), 'x')
}

test('produces the same info-hashes as libtorrent and mktorrent', async (t: TestContext) => {
  const baseDir = mkdtempSync(join(tmpdir(), 'skep-same-'))
  const hashPool = new HashPool()
  t.after(async () => {
    await hashPool.close()
    rmSync(baseDir, { recursive: true, force: true })
  })
  const env = { ...process.env, PYTHONPATH: await installLibtorrent() }
  const random = new Random(5)
  const create = async (path: string, version: 'v1' | 'v2' | 'hybrid', pieceLengthBytes?: number) => {
    const done = await createTorrent({ path, version, hashPool, pieceLengthBytes })
    assert(done.ok, JSON.stringify(done))
    return done.metainfo
  }
  for (let i = 0; i < RANDOM_FOLDER_COUNT; i++) {
    const path = join(baseDir, `folder${i}`)
    mkdirSync(path)
    writeRandomFiles(path, random)
    const output = spawnSync('python3', ['-c', LIBTORRENT_SCRIPT, path], { env, encoding: 'utf8' })
    const [v2, hybrid] = [await create(path, 'v2'), await create(path, 'hybrid')]
    const actual = [`${'0'.repeat(40)} ${v2.infoHashV2!.toHex()}`]
    actual.push(`${hybrid.infoHashV1!.toHex()} ${hybrid.infoHashV2!.toHex()}`)
    assert.deepEqual(output.stdout.trim().split('\n'), actual, `${path}: ${output.stderr}`)

    // Clear the executable bits before comparing info-hashes, because mktorrent does not record them.
    spawnSync('chmod', ['-R', '-x+X', path])
    const file = join(baseDir, `${i}.torrent`)
    const other = spawnSync('mktorrent', ['-l', '16', '-o', file, path])
    if (other.error !== undefined) {
      t.skip('mktorrent: not installed, so only libtorrent was compared')
      continue
    }
    assert.equal(other.status, 0, String(other.stderr))
    const read = readMetainfo(readFileSync(file), hash)
    assert(read.ok)
    assert.equal(
      (await create(path, 'v1', 65_536)).infoHashV1!.toHex(),
      read.metainfo.infoHashV1!.toHex(),
      path,
    )
  }
})

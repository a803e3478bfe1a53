// Tests which files the `import` command trusts and takes over. agent/e2e/import tests the profiles
// of real clients.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import {
  existsSync,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs'
import { dirname, join } from 'node:path'
import { type TestContext, test } from 'node:test'
import type { ImportedTorrent } from '@skep/wire/agent/import.ts'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { isSeeding, makeTempDir, startTestAgent, waitForTorrent } from './fixtures/running-agent.ts'

const PIECE_BYTES = 16_384
const DATA = Buffer.alloc(2 * PIECE_BYTES, 'data')
const HALF_WRITTEN = Buffer.from(DATA).fill('x', PIECE_BYTES + 100)
const USER_DATA = Buffer.alloc(PIECE_BYTES + 4096, 'mine')
const PIECE_HASH = createHash('sha1').update(DATA.subarray(0, PIECE_BYTES)).digest()
const INFO = {
  name: 'a',
  length: DATA.length,
  'piece length': PIECE_BYTES,
  pieces: Buffer.concat([PIECE_HASH, PIECE_HASH]),
}
const SOURCE = { kind: 'torrent', torrent: encode({ info: INFO }).toBase64() } as const
const FIRST_PIECE_ONLY = { pieces: Uint8Array.of(0x80).toBase64(), completedAt: null }

async function setUp(t: TestContext, dataDirName = 'data') {
  const base = await makeTempDir(t)
  const folder = join(base, 'files')
  const agent = await startTestAgent(base, { dataDir: join(base, dataDirName) })
  const importTorrent = (changed: Partial<ImportedTorrent> = {}) =>
    agent.client.request({
      command: 'import',
      torrent: {
        source: SOURCE,
        name: 'a',
        folder,
        searchFolders: [folder],
        incompleteSuffix: '.part',
        files: [{ path: null, priority: 'normal' }],
        pieces: Uint8Array.of(0xc0).toBase64(),
        tiers: [],
        webSeeds: [],
        category: null,
        labels: [],
        goal: {},
        downLimit: null,
        upLimit: null,
        paused: false,
        forced: false,
        sequential: false,
        downloadedBytes: DATA.length,
        uploadedBytes: 0,
        seedingSeconds: 0,
        addedAt: 1,
        completedAt: 1,
        trustedUntil: Date.now() + 1000,
        ...changed,
      },
    })
  const removeData = (infoHash: string) =>
    agent.client.request({ command: 'remove', torrents: [infoHash], data: true })
  const connectSeeder = async (torrent: string): Promise<void> => {
    const seeder = await startTestAgent(join(base, 'seeder'))
    writeFileSync(join(base, 'seeder/files/a'), DATA)
    await seeder.client.request({ command: 'add', source: SOURCE })
    await waitForTorrent(seeder.client, isSeeding)
    await agent.client.request({ command: 'add-peers', torrent, peers: [seeder.peer] })
    await waitForTorrent(agent.client, isSeeding)
  }
  const keepBoth = async (torrent: string): Promise<void> => {
    await waitForTorrent(agent.client, ({ hasConflict }) => hasConflict === true)
    await agent.client.request({ command: 'verify', torrents: [torrent], keepBoth: true })
    await connectSeeder(torrent)
  }
  return { ...agent, base, folder, importTorrent, removeData, connectSeeder, keepBoth }
}

test('an unmodified file is not hashed', async (t) => {
  const { client, folder, importTorrent } = await setUp(t)
  // Only a hash check could reveal that these are the wrong bytes.
  writeFileSync(join(folder, 'a'), HALF_WRITTEN)
  assert.equal((await importTorrent()).bytesToHash, 0)
  await waitForTorrent(client, isSeeding)
})

for (const [what, bytes, deleted] of [
  ['intact', DATA, 1],
  ['edited', HALF_WRITTEN, 0],
] as const) {
  for (const paused of [true, false])
    test(`remove --data ${deleted ? 'deletes' : 'keeps'} a file with old times that is ${what}, ${paused ? 'paused' : 'seeding'}`, async (t) => {
      const { client, folder, importTorrent, removeData } = await setUp(t)
      writeFileSync(join(folder, 'a'), bytes)
      const { infoHash, bytesToHash } = await importTorrent({ paused })
      if (!paused) await waitForTorrent(client, isSeeding)
      assert.deepEqual([bytesToHash, (await removeData(infoHash)).deleted], [0, deleted])
    })

  test(`remove --data ${deleted ? 'deletes' : 'keeps'} a newer file that is ${what}, even before the first start`, async (t) => {
    const { folder, importTorrent, removeData } = await setUp(t)
    writeFileSync(join(folder, 'a'), bytes)
    const { infoHash, bytesToHash } = await importTorrent({ trustedUntil: 1, paused: true })
    assert.deepEqual([bytesToHash, (await removeData(infoHash)).deleted], [DATA.length, deleted])
  })
}

test('a v2 torrent without its piece hashes is seeded, although no piece can be checked', async (t) => {
  const { client, folder, importTorrent } = await setUp(t)
  writeFileSync(join(folder, 'a'), DATA)
  const leaf = createHash('sha256').update(DATA.subarray(0, PIECE_BYTES)).digest()
  const file = { length: DATA.length, 'pieces root': createHash('sha256').update(leaf).update(leaf).digest() }
  const info = { name: 'a', 'meta version': 2, 'piece length': PIECE_BYTES, 'file tree': { a: { '': file } } }
  await importTorrent({ source: { kind: 'torrent', torrent: encode({ info }).toBase64() } })
  await waitForTorrent(client, isSeeding)
})

for (const [clue, history, modifiedAt] of [
  ['it has downloaded nothing', { downloadedBytes: 0 }],
  ['it has downloaded less than the file', { downloadedBytes: 100 }],
  ['the file is older than the torrent', { addedAt: 5000 }, 1],
] as const)
  test(`remove --data keeps a file that the other client only found: ${clue}`, async (t) => {
    const { client, folder, importTorrent, removeData } = await setUp(t)
    const path = join(folder, 'a')
    writeFileSync(path, DATA)
    if (modifiedAt) utimesSync(path, modifiedAt, modifiedAt)
    const { infoHash, bytesToHash } = await importTorrent(history)
    await waitForTorrent(client, isSeeding)
    assert.deepEqual([bytesToHash, (await removeData(infoHash)).kept], [0, [{ path, reason: 'adopted' }]])
    await importTorrent(history)
    await client.request({ command: 'remove', torrents: [infoHash], data: true, adopted: true })
    assert.deepEqual(readdirSync(folder), [])
  })

test('a partial file that the other client only found is finished in place, and stays', async (t) => {
  const { folder, importTorrent, connectSeeder, removeData } = await setUp(t)
  writeFileSync(join(folder, 'a'), HALF_WRITTEN)
  const { infoHash } = await importTorrent({ ...FIRST_PIECE_ONLY, downloadedBytes: 0 })
  await connectSeeder(infoHash)
  await removeData(infoHash)
  assert.deepEqual([readdirSync(folder), readFileSync(join(folder, 'a'))], [['a'], DATA])
})

for (const [what, downloadedBytes] of [
  ['a download', DATA.length],
  ['a found file', 0],
])
  test(`${what} finishes in the incomplete directory, and then gets its final path`, async (t) => {
    const { folder, importTorrent, connectSeeder } = await setUp(t)
    const incomplete = join(folder, 'incomplete')
    mkdirSync(incomplete)
    writeFileSync(join(incomplete, 'a.part'), HALF_WRITTEN)
    await connectSeeder(
      (await importTorrent({ ...FIRST_PIECE_ONLY, downloadedBytes, searchFolders: [folder, incomplete] }))
        .infoHash,
    )
    assert.deepEqual([readFileSync(join(folder, 'a')), readdirSync(incomplete)], [DATA, []])
  })

test("a download continues in the file with the suffix, not in the user's file of that name", async (t) => {
  const { folder, importTorrent, connectSeeder, removeData } = await setUp(t)
  writeFileSync(join(folder, 'a'), USER_DATA)
  writeFileSync(join(folder, 'a.part'), HALF_WRITTEN)
  const { infoHash } = await importTorrent(FIRST_PIECE_ONLY)
  await connectSeeder(infoHash)
  await removeData(infoHash)
  assert.deepEqual(readdirSync(folder), ['a'])
  assert.ok(readFileSync(join(folder, 'a')).equals(USER_DATA))
})

test("a download continues in the incomplete directory, not in the user's file at the destination", async (t) => {
  const { folder, importTorrent, connectSeeder, removeData } = await setUp(t)
  const incomplete = join(folder, 'incomplete')
  mkdirSync(incomplete)
  writeFileSync(join(folder, 'a'), USER_DATA)
  writeFileSync(join(incomplete, 'a.part'), HALF_WRITTEN)
  const { infoHash } = await importTorrent({ ...FIRST_PIECE_ONLY, searchFolders: [folder, incomplete] })
  await connectSeeder(infoHash)
  await removeData(infoHash)
  assert.deepEqual([readdirSync(folder), readdirSync(incomplete)], [['a', 'incomplete'], []])
  assert.ok(readFileSync(join(folder, 'a')).equals(USER_DATA))
})

test("remove --data keeps the user's own file at the path of a skipped file", async (t) => {
  const { folder, importTorrent, removeData } = await setUp(t)
  const files = [
    { path: ['wanted'], length: 100 },
    { path: ['skipped'], length: DATA.length - 100 },
  ]
  const { length: _, ...info } = { ...INFO, files }
  mkdirSync(join(folder, 'a'))
  writeFileSync(join(folder, 'a/wanted'), DATA.subarray(0, 100))
  writeFileSync(join(folder, 'a/skipped'), USER_DATA)
  const { infoHash } = await importTorrent({
    source: { kind: 'torrent', torrent: encode({ info }).toBase64() },
    files: [
      { path: null, priority: 'normal' },
      { path: null, priority: 'skip' },
    ],
    pieces: FIRST_PIECE_ONLY.pieces,
    paused: true,
  })
  await removeData(infoHash)
  assert.deepEqual(readdirSync(join(folder, 'a')), ['skipped'])
})

test('verify does not overwrite an edit that kept the size and the modification time', async (t) => {
  const { client, folder, importTorrent, keepBoth } = await setUp(t)
  writeFileSync(join(folder, 'a'), HALF_WRITTEN)
  utimesSync(join(folder, 'a'), 1, 1)
  const { infoHash } = await importTorrent({ trustedUntil: 2000 })
  await waitForTorrent(client, isSeeding)
  await client.request({ command: 'verify', torrents: [infoHash] })
  await keepBoth(infoHash)
  assert.ok(readFileSync(join(folder, 'a')).equals(HALF_WRITTEN))
})

test('verify asks before it repairs an imported file, whose times can hide an edit', async (t) => {
  const { client, folder, importTorrent, connectSeeder } = await setUp(t)
  writeFileSync(join(folder, 'a'), HALF_WRITTEN)
  const { infoHash } = await importTorrent()
  await client.request({ command: 'verify', torrents: [infoHash] })
  const checked = await waitForTorrent(client, ({ state }) => state === 'failed' || state === 'downloading')
  assert.equal(checked.hasConflict, true)
  await client.request({ command: 'verify', torrents: [infoHash], overwrite: true })
  await waitForTorrent(client, ({ state }) => state === 'downloading')
  await connectSeeder(infoHash)
  assert.deepEqual([readdirSync(folder), readFileSync(join(folder, 'a'))], [['a'], DATA])
})

test("verify keeps an edit of an unfinished file that preceded the other client's last save", async (t) => {
  const { client, folder, importTorrent, connectSeeder } = await setUp(t)
  const edited = Buffer.from(DATA.subarray(0, PIECE_BYTES)).fill('x', 0, 10)
  writeFileSync(join(folder, 'a'), edited)
  const { infoHash } = await importTorrent(FIRST_PIECE_ONLY)
  await client.request({ command: 'verify', torrents: [infoHash] })
  await waitForTorrent(client, ({ state, progress }) => state === 'downloading' && progress === 0)
  await connectSeeder(infoHash)
  assert.ok(readFileSync(join(folder, 'a')).equals(edited))
})

test('a download never writes to a file with a second hard link', async (t) => {
  const { base, folder, importTorrent, keepBoth } = await setUp(t)
  writeFileSync(join(base, 'mine'), HALF_WRITTEN)
  linkSync(join(base, 'mine'), join(folder, 'a'))
  await keepBoth((await importTorrent(FIRST_PIECE_ONLY)).infoHash)
  assert.deepEqual(readFileSync(join(base, 'mine')), HALF_WRITTEN)
})

test('a file outside the allowed directories is hashed and not deleted', async (t) => {
  const { base, folder, importTorrent, removeData } = await setUp(t)
  writeFileSync(join(base, 'a'), DATA)
  symlinkSync(base, join(folder, 'link'))
  const { infoHash, bytesToHash } = await importTorrent({ files: [{ path: 'link/a', priority: 'normal' }] })
  await removeData(infoHash)
  assert.deepEqual([bytesToHash, existsSync(join(base, 'a'))], [DATA.length, true])
})

test("paths that lead out of the torrent's directory or to the agent's secrets are rejected", async (t) => {
  const { client, importTorrent } = await setUp(t, 'files/state')
  const withPath = (path: string) => importTorrent({ files: [{ path, priority: 'normal' }] })
  for (const path of ['../a', '/etc/passwd', 'b//a', '.skep-parts/a'])
    await assert.rejects(withPath(path), /must stay below/)
  await assert.rejects(withPath('state/control-token'), /data directory/)
  await assert.rejects(importTorrent({ pieces: '' }), /do not match/)
  assert.deepEqual((await client.request({ command: 'list' })).torrents, [])
})

const BITCOMET_PADDING =
  '_____padding_file_0_if you see this file, please update to BitComet 0.85 or above____'

/** Imports a complete torrent with one padding file, which is on disk if `storedPadding` is given. */
async function importPaddedTorrent(t: TestContext, paddingPath: string, storedPadding?: Uint8Array) {
  const scene = await setUp(t)
  const attr = paddingPath === BITCOMET_PADDING ? undefined : 'p'
  const files = [
    { path: ['one'], length: 100 },
    { path: paddingPath.split('/'), length: PIECE_BYTES - 100, attr },
    { path: ['two'], length: PIECE_BYTES },
  ]
  const firstHash = createHash('sha1')
    .update(Buffer.from(DATA.subarray(0, PIECE_BYTES)).fill(0, 100))
    .digest()
  const { length: _, ...info } = { ...INFO, files, pieces: Buffer.concat([firstHash, PIECE_HASH]) }
  const source = { kind: 'torrent', torrent: encode({ info }).toBase64() } as const
  const top = join(scene.folder, 'a')
  mkdirSync(dirname(join(top, paddingPath)), { recursive: true })
  writeFileSync(join(top, 'one'), DATA.subarray(0, 100))
  writeFileSync(join(top, 'two'), DATA.subarray(0, PIECE_BYTES))
  if (storedPadding) writeFileSync(join(top, paddingPath), storedPadding)
  const { infoHash } = await scene.importTorrent({
    source,
    files: files.map(() => ({ path: null, priority: 'normal' })),
  })
  await waitForTorrent(scene.client, isSeeding)
  return { ...scene, source, top, infoHash }
}

test("BitComet's padding files, which libtorrent 2.0.8 and 2.1.1 do not store, need not exist", async (t) => {
  const { client, source, top, infoHash } = await importPaddedTorrent(t, BITCOMET_PADDING)
  await client.request({ command: 'remove', torrents: [infoHash] })
  await client.request({ command: 'add', source })
  await waitForTorrent(client, isSeeding)
  assert.deepEqual(readdirSync(top), ['one', 'two'])
})

const ZEROS = new Uint8Array(PIECE_BYTES - 100)

for (const [what, path, bytes, stays] of [
  ["deletes BitComet's padding file, which Transmission 3.00 stores", BITCOMET_PADDING, ZEROS, false],
  ['deletes the BEP 47 padding file that Transmission 4 stores', `.pad/${ZEROS.length}`, ZEROS, false],
  ['keeps a padding file that holds data', BITCOMET_PADDING, ZEROS.with(-1, 1), true],
  ["keeps a user's file that the torrent calls padding", 'disk.img', ZEROS, true],
] as const)
  test(`\`remove --data\` ${what}`, async (t) => {
    const { top, infoHash, removeData } = await importPaddedTorrent(t, path, bytes)
    await removeData(infoHash)
    assert.deepEqual([existsSync(top), existsSync(join(top, path))], [stays, stays])
  })

test('`remove --data` keeps the padding files of data that stays', async (t) => {
  const { top, infoHash, removeData } = await importPaddedTorrent(t, BITCOMET_PADDING, ZEROS)
  writeFileSync(join(top, 'two'), USER_DATA)
  await removeData(infoHash)
  assert.deepEqual(readdirSync(top), [BITCOMET_PADDING, 'two'])
})

test('a move leaves no padding files behind', async (t) => {
  const { client, folder, top, infoHash } = await importPaddedTorrent(t, BITCOMET_PADDING, ZEROS)
  await client.request({ command: 'move', torrent: infoHash, folder: join(folder, 'new') })
  await waitForTorrent(client, (row) => isSeeding(row) && row.folder.endsWith('new'))
  assert.deepEqual([existsSync(top), readdirSync(join(folder, 'new/a'))], [false, ['one', 'two']])
})

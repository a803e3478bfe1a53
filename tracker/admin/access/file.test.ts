// Tests the access list watcher on a real file system: invalid content, renames, symlink swaps and restarts.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { openLogger } from '@skep/runtime/log.ts'
import { readInfoHash } from '@skep/wire/bittorrent/info-hash.ts'
import { watchAccessFile } from './file.ts'
import { INFO_HASH_ENTRY_TYPE, parseAccessList } from './info-hash-list.ts'

const HASH_A = 'aa'.repeat(20)
const HASH_B = 'bb'.repeat(20)

/**
 * Creates a temporary directory and a watcher fixture that records commits and log messages. The fixture's
 * `next()` resolves at the next commit.
 */
async function createWatcherFixture(
  t: TestContext,
  path: (folder: string) => string,
  before?: (folder: string) => void,
) {
  const folder = mkdtempSync(join(tmpdir(), 'skep-access-'))
  before?.(folder)
  const commits: string[] = []
  const lines: string[] = []
  const parsedLines: string[] = []
  let next = Promise.withResolvers<string>()
  let failuresLeft = 0
  const options = {
    path: path(folder),
    flagName: '--deny-list',
    entryType: {
      ...INFO_HASH_ENTRY_TYPE,
      parseToHex: (line: string) => {
        parsedLines.push(line)
        return INFO_HASH_ENTRY_TYPE.parseToHex(line)
      },
    },
    digestPath: join(folder, 'memory'),
    clusterId: 'cluster-1',
    activeEntryCount: () => (commits.at(-1) ?? '').length / 40,
    log: openLogger(
      { level: 'info', format: 'json', name: 'r0' },
      { write: (line) => lines.push(JSON.parse(line).msg) },
    ),
    commitList: async (hashes: { packedEntries: Uint8Array }) => {
      if (failuresLeft-- > 0) throw new Error('no leader')
      commits.push(Buffer.from(hashes.packedEntries).toString('hex'))
      next.resolve(commits.at(-1)!)
      next = Promise.withResolvers()
    },
  }
  const open: { stop(): void }[] = []
  t.after(() => {
    for (const file of open) file.stop()
    rmSync(folder, { recursive: true })
  })
  return {
    folder,
    commits,
    lines,
    parsedLines,
    next: () => next.promise,
    failNextCommit: () => {
      failuresLeft = 1
    },
    async start(clusterId = options.clusterId) {
      const file = await watchAccessFile({ ...options, clusterId })
      open.push(file)
      await file.checkNow()
      return file
    },
  }
}

const POSIX_ONLY = process.platform === 'win32' ? { skip: 'posix: Windows has no FIFOs' } : {}

/** Creates an empty file and returns its path, so that the caller can extend it to a huge sparse file. */
function createEmptyFile(path: string): string {
  writeFileSync(path, '')
  return path
}

function denyListPath(folder: string): string {
  return join(folder, 'deny.txt')
}

// These tests mostly wait for their files to settle.
describe('a watched list', { concurrency: true }, () => {
  test('commits the access list at startup and on change, but not when only comments or order change', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), `# mine\n${HASH_A}\n`),
    )
    const file = await w.start()
    assert.deepEqual(w.commits, [HASH_A])
    writeFileSync(denyListPath(w.folder), `${HASH_B}\n${HASH_A} # the second\n`)
    await w.next()
    assert.equal(w.commits.at(-1), HASH_A + HASH_B)
    writeFileSync(denyListPath(w.folder), `# nothing new\n${HASH_A.toUpperCase()}\n\n${HASH_B}\n`)
    await file.checkNow()
    assert.equal(w.commits.length, 2)
  })

  test('rejects a file with invalid lines entirely and logs the line numbers once', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), `${HASH_A}\n`),
    )
    const file = await w.start()
    writeFileSync(denyListPath(w.folder), `${HASH_A}\nnot a hash\n${HASH_B}x\n`)
    await file.checkNow()
    await file.checkNow()
    assert.deepEqual(w.commits, [HASH_A])
    const errors = w.lines.filter((line) => line.includes('not an info_hash'))
    assert.equal(errors.length, 1)
    assert.match(errors[0]!, /line 2: "not a hash".*line 3/)
  })

  test('keeps the current list when the file is deleted', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    const file = await w.start()
    rmSync(denyListPath(w.folder))
    await file.checkNow()
    assert.deepEqual(w.commits, [HASH_A])
    assert.ok(w.lines.some((line) => line.includes('no such file')))
    writeFileSync(denyListPath(w.folder), HASH_B)
    assert.equal(await w.next(), HASH_B)
  })

  test('keeps the list when the file has no entries, and clears it when the file is a single #', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    const file = await w.start()
    for (const text of ['', '# Generated from a template\n', '#\n# Do not edit\n#\n']) {
      writeFileSync(denyListPath(w.folder), text)
      await file.checkNow()
      assert.deepEqual(w.commits, [HASH_A])
      assert.match(
        file.loadError(),
        /--deny-list .*deny.txt: the file is empty.*, but the active list has 1 entry;/,
      )
    }
    writeFileSync(denyListPath(w.folder), '#\n')
    await file.checkNow()
    assert.deepEqual([w.commits, file.loadError()], [[HASH_A, ''], ''])
  })

  test('rejects pipes, devices, directories and oversized files without blocking', POSIX_ONLY, async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    const file = await w.start()
    for (const [make, error] of [
      [() => execFileSync('mkfifo', [denyListPath(w.folder)]), /it is a named pipe, not a regular file/],
      [() => symlinkSync('/dev/zero', denyListPath(w.folder)), /it is a device/],
      [() => mkdirSync(denyListPath(w.folder)), /it is a directory/],
      [
        () => truncateSync(createEmptyFile(denyListPath(w.folder)), 2 ** 40),
        /has 1,099,511,627,776 bytes, which is larger/,
      ],
    ] as const) {
      rmSync(denyListPath(w.folder), { recursive: true })
      make()
      await file.checkNow()
      assert.match(file.loadError(), error)
    }
    assert.deepEqual(w.commits, [HASH_A])
  })

  test('detects a file that is replaced by a rename, without waiting for the next poll', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    await w.start()
    writeFileSync(join(w.folder, 'new'), HASH_B)
    const next = w.next()
    renameSync(join(w.folder, 'new'), denyListPath(w.folder))
    assert.equal(await next, HASH_B)
  })

  test('detects a symlink swap, as in a Kubernetes ConfigMap volume update', async (t) => {
    const linked = (folder: string): string => join(folder, 'volume', 'deny.txt')
    const version = (folder: string, name: string, text: string): void => {
      mkdirSync(join(folder, 'volume', name), { recursive: true })
      writeFileSync(join(folder, 'volume', name, 'deny.txt'), text)
      symlinkSync(name, join(folder, 'volume', '..data_tmp'))
      renameSync(join(folder, 'volume', '..data_tmp'), join(folder, 'volume', '..data'))
    }
    const w = await createWatcherFixture(t, linked, (folder) => {
      version(folder, '..1', HASH_A)
      symlinkSync('..data/deny.txt', linked(folder))
    })
    await w.start()
    for (const [name, hash] of [
      ['..2', HASH_B],
      ['..3', HASH_A],
    ] as const) {
      const next = w.next()
      version(w.folder, name, hash)
      rmSync(join(w.folder, 'volume', `..${Number(name.slice(2)) - 1}`), { recursive: true })
      assert.equal(await next, hash)
    }
  })

  test('after a restart, commits the file only if its content or the cluster ID changed', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    await (await w.start()).stop()
    await (await w.start()).stop()
    assert.deepEqual(w.commits, [HASH_A])
    writeFileSync(denyListPath(w.folder), HASH_B)
    await (await w.start()).stop()
    assert.deepEqual(w.commits, [HASH_A, HASH_B])
    await w.start('cluster-2')
    assert.deepEqual(w.commits, [HASH_A, HASH_B, HASH_B])
  })

  test('parses a file once, however often it is checked or its commit is retried', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    w.failNextCommit()
    const file = await w.start()
    for (let i = 0; i < 2; i++) await file.checkNow()
    assert.deepEqual([w.commits, w.parsedLines], [[HASH_A], [HASH_A]])
    writeFileSync(denyListPath(w.folder), 'invalid')
    for (let i = 0; i < 2; i++) await file.checkNow()
    assert.deepEqual(w.parsedLines, [HASH_A, 'invalid'])
    assert.match(file.loadError(), /line 1/)
  })

  test('retries a failed commit at the next check', async (t) => {
    const w = await createWatcherFixture(t, denyListPath, (folder) =>
      writeFileSync(denyListPath(folder), HASH_A),
    )
    w.failNextCommit()
    const file = await w.start()
    await file.checkNow()
    assert.deepEqual(w.commits, [HASH_A])
    assert.ok(w.lines.some((line) => line.includes('no leader; retrying')))
  })
})

test('parses info_hashes as hex, base32 or magnet links and rejects other text', () => {
  const hex = '0123456789abcdef0123456789abcdef01234567'
  const base32 = 'AERUKZ4JVPG66AJDIVTYTK6N54ASGRLH'
  const v2 = `${hex}${'f'.repeat(24)}`
  for (const spelling of [
    hex,
    hex.toUpperCase(),
    base32,
    base32.toLowerCase(),
    v2,
    `magnet:?xt=urn:btih:${hex}&dn=a%20name`,
    `magnet:?dn=x&xt=urn:btih:${base32}`,
    `magnet:?xt.1=urn:ed2k:354b15e68fb8f36d7cd88ff94116cdc1&xt.2=urn:btih:${hex}`,
    `magnet:?xt=urn:btmh:1220${v2}`,
  ])
    assert.equal(readInfoHash(spelling), hex, spelling)
  for (const invalid of [
    '',
    'abc',
    `${hex}0`,
    `${base32}a`,
    'magnet:?dn=x',
    'magnet:?xt=urn:btih:zz',
    `${hex.slice(1)}g`,
  ])
    assert.equal(readInfoHash(invalid), null, invalid)
})

test('lists the first 10 invalid lines and counts the rest', async () => {
  const read = await parseAccessList('x\n'.repeat(1000))
  assert.ok(!read.ok && read.errors.length === 12 && read.errors[10] === 'and 990 more')
})

test('accepts CRLF line endings and a file without entries', async () => {
  const read = await parseAccessList(`# mine\r\n${HASH_A} # first\r\n${HASH_B}\r\n`)
  assert.ok(read.ok && read.entries.entryCount === 2)
  const empty = await parseAccessList('# nothing\n')
  assert.ok(empty.ok && empty.entries.entryCount === 0)
})

test('lets the event loop run while it parses a long list, which it sorts and deduplicates', async () => {
  const hashes = Array.from({ length: 20_000 }, (_, i) => hash('sha1', String(i % 19_000)))
  let turns = 0
  let timer = setImmediate(function count() {
    turns++
    timer = setImmediate(count)
  })
  const read = await parseAccessList(hashes.join('\n'))
  clearImmediate(timer)
  assert.ok(read.ok && turns > 100, `${turns} turns`)
  assert.equal(read.entries.packedEntries.toHex(), [...new Set(hashes)].sort().join(''))
  assert.equal(read.entries.sha256Hex, hash('sha256', read.entries.packedEntries))
})

// The fixture of the file ownership tests: an in-process agent, a seeder, and a directory with user files.
// Tests see the agent only through its control protocol and the file system.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import * as fs from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, relative, resolve } from 'node:path'
import type { TestContext } from 'node:test'
import type { AgentRequest, Removed, TorrentRow } from '@skep/wire/agent/control.ts'
import type { AgentClient } from '../commands/connection.ts'
import { watchAgentState } from '../commands/watch.ts'
import type { AgentConfig } from '../startup/options.ts'
import { captureState, editState, writeState } from '../storage/sim/state.ts'
import { startTestAgent } from './running-agent.case.ts'
import { PIECE_BYTES, Seeder, type TestTorrent, testTorrent } from './seeder.case.ts'

/** The tests mostly wait for state updates, so they run concurrently. */
export const CONCURRENT_TEST_OPTIONS = { concurrency: 12 }
const WAIT_TIMEOUT_MS = 120_000
const SECOND_FILE_SYSTEM_DIR = '/dev/shm'

export const SKIP_WITHOUT_SECOND_FS = {
  skip:
    !(
      fs.existsSync(SECOND_FILE_SYSTEM_DIR) &&
      fs.statSync(SECOND_FILE_SYSTEM_DIR).dev !== fs.statSync(tmpdir()).dev
    ) && 'shm: needs /dev/shm as a second file system',
}

/** Returns a single-file torrent of three pieces with random content. */
export function singleFileTorrent(name = 'film.mkv'): TestTorrent {
  return testTorrent(name, randomBytes(40_000))
}

/** Returns a multi-file torrent with random content, whose files share pieces. */
export function twoFileTorrent(): TestTorrent {
  return testTorrent('album', { 'one.flac': randomBytes(40_000), 'cd2/two.flac': randomBytes(50_000) })
}

/** Returns a torrent of `count` files with 1,000 random bytes each, in directories of 100 files. */
export function manyFilesTorrent(count: number, pieceBytes = PIECE_BYTES): TestTorrent {
  const files = Array.from({ length: count }, (_, i) => [
    `${Math.floor(i / 100)}/${i}.bin`,
    randomBytes(1000),
  ])
  return testTorrent('many', Object.fromEntries(files), '', pieceBytes)
}

/** Returns a torrent with the same files and another info-hash. */
export function makeCrossSeedTorrent({ name, files, data }: TestTorrent): TestTorrent {
  const entries = files.map((file) => [file.path.slice(name.length + 1), file.data])
  return testTorrent(name, files[0]!.path === name ? data : Object.fromEntries(entries), 'other tracker')
}

/** Returns a torrent's files by path, optionally below a directory. */
export function fileContentsByPath({ files }: TestTorrent, directory = ''): Record<string, Buffer> {
  return Object.fromEntries(files.map(({ path, data }) => [join(directory, path), data]))
}

/** Simulates a user's edit: returns a copy of `data` in which 12 bytes at `offset` are overwritten. */
export function copyWithUserEdit(data: Buffer, offset = 100): Buffer {
  return Buffer.from(data).fill('user edit 12', offset, offset + 12)
}

type TorrentRef = { readonly infoHash: string }
type CommandOptions<C> = Partial<Omit<Extract<AgentRequest, { command: C }>, 'command'>>

/**
 * An agent, a seeder and their temporary directories. Its methods resolve relative paths against the download
 * directory.
 */
export class Fixture {
  readonly baseDir = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'skep-ownership-')))
  /** A directory that the agent may not use. */
  readonly forbiddenDir = join(this.baseDir, 'outside')
  /** An allowed directory, on another file system if there is one. */
  readonly shareDir = fs.mkdtempSync(
    join(SKIP_WITHOUT_SECOND_FS.skip ? this.baseDir : SECOND_FILE_SYSTEM_DIR, 'skep-ownership-'),
  )
  readonly downloadDir = join(this.baseDir, 'files')
  seeder!: Seeder
  client!: AgentClient
  /** The agent's control address and peer address, as `HOST:PORT`. */
  addresses = { control: '', peer: '' }
  stopAgent = async (): Promise<void> => {}
  unmount = (): void => {}

  /** Creates the directories and the seeder. The agent is not started. */
  static async createWithoutAgent(t: TestContext): Promise<Fixture> {
    const f = new Fixture()
    for (const path of [f.downloadDir, f.forbiddenDir]) fs.mkdirSync(path)
    f.seeder = await Seeder.open()
    t.after(async () => {
      await f.stopAgent()
      f.seeder.close()
      f.unmount()
      for (const path of [f.shareDir, f.baseDir]) fs.rmSync(path, { recursive: true })
    })
    return f
  }

  /** Writes the user's files and starts the agent. */
  static async startWithFiles(t: TestContext, files: Record<string, Buffer> = {}): Promise<Fixture> {
    const f = await Fixture.createWithoutAgent(t)
    f.writeFiles(files)
    await f.restartAgent()
    return f
  }

  async restartAgent(config: Partial<AgentConfig> = {}): Promise<void> {
    await this.stopAgent()
    const { client, stop, control, peer } = await startTestAgent(this.baseDir, {
      shareDirs: [this.shareDir],
      ...config,
    })
    this.client = client
    this.addresses = { control, peer }
    this.stopAgent = stop
  }

  downloadPath(path: string): string {
    return resolve(this.downloadDir, path)
  }

  /** Creates files, or overwrites them in place. */
  writeFiles(files: Record<string, Buffer>): void {
    for (const [path, data] of Object.entries(files)) {
      fs.mkdirSync(dirname(this.downloadPath(path)), { recursive: true })
      fs.writeFileSync(this.downloadPath(path), data, {
        flag: fs.existsSync(this.downloadPath(path)) ? 'r+' : 'wx',
      })
    }
  }

  createSymlink(target: string, path: string): void {
    fs.mkdirSync(dirname(this.downloadPath(path)), { recursive: true })
    fs.symlinkSync(this.downloadPath(target), this.downloadPath(path))
  }

  /** Asserts that the regular files below `directory` are exactly these. Symlinks are not followed. */
  assertExactFiles(expected: Record<string, Buffer>, directory = '.'): void {
    const root = this.downloadPath(directory)
    const list = (path: string): string[] =>
      fs.readdirSync(path, { withFileTypes: true }).flatMap((entry) => {
        const child = join(path, entry.name)
        return entry.isDirectory() ? list(child) : entry.isFile() ? [relative(root, child)] : []
      })
    const [found, wanted] = [list(root).sort(), Object.keys(expected).sort()]
    assert.deepEqual(found, wanted, `found files [${found}], expected [${wanted}]`)
    for (const [path, data] of Object.entries(expected)) this.assertFileContent(join(root, path), data)
  }

  assertFileContent(path: string, data: Buffer): void {
    const found = fs.readFileSync(this.downloadPath(path))
    assert.ok(
      found.equals(data),
      `${path} has other content (${found.length} bytes, expected ${data.length})`,
    )
  }

  /** Asserts that the torrent's data is where the agent reports it. Returns the paths below its folder. */
  async assertComplete(torrent: TestTorrent): Promise<string[]> {
    const { folder } = await this.waitForState(torrent, 'seeding')
    const { files } = await this.client.request({
      command: 'show',
      torrent: torrent.infoHash,
      parts: ['files'],
    })
    const paths = files!.map(({ savedAs }, i) => savedAs ?? torrent.files[i]!.path)
    for (const [i, path] of paths.entries())
      this.assertFileContent(join(folder, path), torrent.files[i]!.data)
    return paths
  }

  /**
   * Waits until the torrent reaches a state or meets a condition. A timeout error shows the last state seen.
   */
  async waitForState(
    { infoHash }: TorrentRef,
    wanted: TorrentRow['state'] | ((row: TorrentRow) => boolean),
  ): Promise<TorrentRow> {
    const reached = typeof wanted === 'string' ? (row: TorrentRow) => row.state === wanted : wanted
    let row = (await this.client.request({ command: 'list' })).torrents.find(
      (torrent) => torrent.infoHash === infoHash,
    )
    if (row === undefined || !reached(row))
      await watchAgentState(this.client, AbortSignal.timeout(WAIT_TIMEOUT_MS), ({ torrents }) => {
        row = torrents.find((torrent) => torrent.infoHash === infoHash)
        return row !== undefined && reached(row)
      })
    assert.ok(row && reached(row), `expected ${wanted}, but the torrent is ${row?.state} (${row?.problem})`)
    return row
  }

  /** Waits until the torrent has finished checking its files. */
  waitUntilChecked(torrent: TorrentRef): Promise<TorrentRow> {
    return this.waitForState(torrent, ({ state }) => state !== 'checking')
  }

  async addAndCheck(torrent: TestTorrent, options: CommandOptions<'add'> = {}): Promise<TorrentRow> {
    const source = { kind: 'torrent', torrent: torrent.torrentFileBytes.toString('base64') } as const
    await this.client.request({ command: 'add', source, ...options })
    return this.waitUntilChecked(torrent)
  }

  async connectSeeder(torrent: TestTorrent, pieces?: number): Promise<void> {
    this.seeder.offerPieces(torrent, pieces)
    await this.client.request({
      command: 'add-peers',
      torrent: torrent.infoHash,
      peers: [this.seeder.address],
    })
  }

  /** Connects the seeder and waits until the torrent has its first `pieces` pieces, by default all. */
  async fetchFromSeeder(torrent: TestTorrent, pieces = Number.POSITIVE_INFINITY): Promise<void> {
    const size = torrent.data.length
    const missingBytes = (Math.ceil(size / PIECE_BYTES) - pieces) * PIECE_BYTES
    await this.connectSeeder(torrent, pieces)
    await this.waitForState(
      torrent,
      missingBytes <= 0 ? 'seeding' : (row) => (1 - row.progress) * size < missingBytes + 1,
    )
  }

  async addAndDownload(torrent: TestTorrent, options: CommandOptions<'add'> = {}): Promise<void> {
    await this.addAndCheck(torrent, options)
    await this.fetchFromSeeder(torrent)
  }

  async publishAndSeed(path: string): Promise<TorrentRef> {
    const options = { version: 'v1', pieceLengthBytes: PIECE_BYTES } as const
    const published = await this.client.request({
      command: 'publish',
      path: this.downloadPath(path),
      ...options,
    })
    return this.waitForState(published, 'seeding')
  }

  async runAndWaitForCheck(command: 'pause' | 'resume' | 'verify', torrent: TorrentRef): Promise<TorrentRow> {
    await this.client.request({ command, torrents: [torrent.infoHash] })
    return this.waitUntilChecked(torrent)
  }

  /** Waits until the torrent asks what to do with files that differ, and makes the choice. */
  async resolveConflict(torrent: TorrentRef, choice: 'overwrite' | 'keepBoth'): Promise<TorrentRow> {
    const { state } = await this.waitForState(torrent, ({ hasConflict }) => hasConflict === true)
    assert.equal(state, 'failed')
    await this.client.request({ command: 'verify', torrents: [torrent.infoHash], [choice]: true })
    return this.waitUntilChecked(torrent)
  }

  /** Streams a byte range of a file, such as `0-99`. Returns null if the agent refuses or ends the stream. */
  async stream({ infoHash }: TorrentRef, file = 0, range = '0-'): Promise<Buffer | null> {
    try {
      const { path } = await this.client.request({ command: 'media', torrent: infoHash, file })
      const response = await fetch(`http://${this.addresses.control}${path}`, {
        headers: { range: `bytes=${range}` },
      })
      return response.ok ? Buffer.from(await response.arrayBuffer()) : null
    } catch (error) {
      // A stream that waits for data until `fetch` gives up has not been refused.
      if (/TIMEOUT/.test((error as { cause?: { code?: string } }).cause?.code ?? '')) throw error
      return null
    }
  }

  async move({ infoHash }: TorrentRef, folder: string): Promise<void> {
    await this.client.request({ command: 'move', torrent: infoHash, folder: this.downloadPath(folder) })
  }

  async rename({ infoHash }: TorrentRef, file: number, name: string): Promise<void> {
    await this.client.request({ command: 'rename', torrent: infoHash, file, name })
  }

  /** Runs `remove --data`. */
  removeWithData({ infoHash }: TorrentRef, options: CommandOptions<'remove'> = {}): Promise<Removed> {
    return this.client.request({ command: 'remove', torrents: [infoHash], data: true, ...options })
  }

  /** Changes fields of a torrent's stored record, as a crash could have left them. */
  editStoredRecord({ infoHash }: TorrentRef, fields: Record<string, unknown>): void {
    editState(this.statePath, `record/${infoHash}`, (text) =>
      JSON.stringify({ ...JSON.parse(text), ...fields }),
    )
  }

  get statePath(): string {
    return join(this.baseDir, 'data/state.db')
  }

  /** Returns a function that puts the present stored state back, once the agent has stopped. */
  captureState(prefix = ''): () => void {
    const changes = captureState(this.statePath, prefix)
    return () => writeState(this.statePath, changes)
  }
}

/**
 * Asserts that `remove --data` reported exactly the `expected` files as kept. `expected` maps a path suffix
 * to the reason for keeping that file.
 */
export function assertReportedKeptFiles(removed: Removed, expected: Record<string, string>): void {
  assert.ok(removed, 'remove did not report which files it kept')
  const shorten = (path: string): string => Object.keys(expected).find((end) => path.endsWith(end)) ?? path
  assert.deepEqual(
    Object.fromEntries(removed.kept.map(({ path, reason }) => [shorten(path), reason])),
    expected,
  )
  assert.equal(removed.keptCount, removed.kept.length)
}

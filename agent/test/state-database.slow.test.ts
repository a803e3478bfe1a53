// What the agent saves in one transaction, and how it recovers from a damaged state database.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { dirname, join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { formatAgentSummary } from '../commands/format.ts'
import { StateDatabase } from '../storage/database/database.ts'
import type { Change } from '../storage/database/table.ts'
import { Table } from '../storage/database/table.ts'
import { DatabaseThread } from '../storage/database/thread-client.ts'
import { editState, openTestDatabase, readStateText, writeState } from '../storage/sim/state.ts'
import { readFiles } from '../storage/sim/state-files.ts'
import {
  assertReportedKeptFiles,
  CONCURRENT_TEST_OPTIONS,
  copyWithUserEdit,
  Fixture,
  fileContentsByPath,
  makeCrossSeedTorrent,
  singleFileTorrent,
  twoFileTorrent,
} from './fixtures/ownership.ts'
import { assertSurvivesCrashAtEachStep } from './fixtures/state-crashes.ts'

const DAMAGES: Record<string, (path: string) => void> = {
  'is overwritten': (path) => fs.writeFileSync(path, Buffer.alloc(20_000, 'garbage')),
  'is cut': (path) => fs.truncateSync(path, 5000),
  'is empty': (path) => fs.truncateSync(path),
  'is missing': (path) => fs.rmSync(path),
  'has a changed value': (path) =>
    fs.writeFileSync(path, fs.readFileSync(path, 'latin1').replaceAll('"removing"', '"removinG"'), 'latin1'),
}

/** Stops the agent, and makes its state the one that a restore finds. */
async function stopAndCopy(f: Fixture, edit = () => {}): Promise<void> {
  await f.stopAgent()
  edit()
  fs.copyFileSync(f.statePath, `${f.statePath}.copy`)
}

async function damageAndRestart(f: Fixture, damage = DAMAGES['is cut']!): Promise<void> {
  await f.stopAgent()
  damage(f.statePath)
  await f.restartAgent()
}

test("notices that a damaged log has lost a removal, so that the kept file stays the user's", async (t) => {
  const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
  await f.addAndDownload(torrent)
  await f.stopAgent()
  const older = fs.readFileSync(f.statePath)
  await f.restartAgent()
  await f.client.request({ command: 'remove', torrents: [torrent.infoHash], data: false })
  // SQLite drops the transactions of a damaged log, which leaves the database as it was before them.
  await damageAndRestart(f, (path) => fs.writeFileSync(path, older))
  assert.match((await f.client.request({ command: 'list' })).agent.warning!, /older than its last change/)
  assertReportedKeptFiles(await f.removeWithData(torrent), { 'film.mkv': 'adopted' })
})

test('reports a removal that cannot be synced', async (t) => {
  const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
  await f.addAndDownload(torrent)
  const { call } = DatabaseThread.prototype
  const failing = t.mock.method(
    DatabaseThread.prototype,
    'call',
    function (this: DatabaseThread<'writer'>, ...args: unknown[]) {
      const isSync = args[0] === 'commit' && (args[1] as Change[]).length === 0
      return isSync ? Promise.reject(new Error('the disk has failed')) : Reflect.apply(call, this, args)
    },
  )
  await assert.rejects(
    f.client.request({ command: 'remove', torrents: [torrent.infoHash], data: false }),
    /may return after a power failure: .*the disk has failed/,
  )
  failing.mock.restore()
  assert.deepEqual((await f.client.request({ command: 'list' })).torrents, [])
})

test('a removal keeps the file of a paused cross-seed whose state cannot be read for its check', async (t) => {
  const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
  const crossSeed = makeCrossSeedTorrent(torrent)
  await f.addAndDownload(torrent)
  await f.addAndCheck(crossSeed, { start: 'paused' })
  const { call } = DatabaseThread.prototype
  const failing = t.mock.method(
    DatabaseThread.prototype,
    'call',
    function (this: DatabaseThread<'reader'>, ...args: unknown[]) {
      const isForCheck = args[0] === 'get' && args[2] === `leftover/${crossSeed.infoHash}`
      return isForCheck ? Promise.reject(new Error('the disk has failed')) : Reflect.apply(call, this, args)
    },
  )
  await assert.rejects(f.removeWithData(torrent), /may use them and is unchecked: .*the disk has failed/)
  failing.mock.restore()
  await f.runAndWaitForCheck('resume', crossSeed)
  await f.waitForState(crossSeed, 'seeding')
})

describe('a restore from the copy', CONCURRENT_TEST_OPTIONS, () => {
  for (const [name, damage] of Object.entries(DAMAGES))
    test(`restores a database that ${name}, tells the user, and deletes no file afterwards`, async (t) => {
      const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
      await f.addAndDownload(torrent)
      await f.client.request({ command: 'settings', up: 1_000_000 })
      assert.equal((await f.client.request({ command: 'list' })).agent.warning, undefined)
      await stopAndCopy(f)
      await damageAndRestart(f, damage)
      await f.assertComplete(torrent)
      await f.restartAgent()
      assert.match(formatAgentSummary(await f.client.request({ command: 'list' })), / its copy of 2/)
      assert.equal((await f.client.request({ command: 'settings' })).up, 1_000_000)
      assertReportedKeptFiles(await f.removeWithData(torrent), { 'film.mkv': 'adopted' })
      f.assertExactFiles(fileContentsByPath(torrent))
    })

  test('starts without torrents and says so if the copy is damaged too', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await stopAndCopy(f)
    DAMAGES['is cut']!(`${f.statePath}.copy`)
    await damageAndRestart(f)
    const { agent, torrents } = await f.client.request({ command: 'list' })
    assert.deepEqual([torrents, fs.statSync(`${f.statePath}.damaged`).size], [[], 5000])
    assert.match(agent.warning!, /no usable copy/)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('resumes no removal or move after a restore, and the move can be repeated', async (t) => {
    const [f, removed, moved] = [await Fixture.startWithFiles(t), singleFileTorrent(), twoFileTorrent()]
    for (const torrent of [removed, moved]) await f.addAndDownload(torrent)
    await stopAndCopy(f, () => {
      f.editStoredRecord(removed, { removing: true })
      f.editStoredRecord(moved, { folder: f.downloadPath('new'), previousFolders: [f.downloadDir] })
    })
    await damageAndRestart(f)
    for (const torrent of [removed, moved]) await f.assertComplete(torrent)
    f.assertExactFiles({ ...fileContentsByPath(removed), ...fileContentsByPath(moved) })
    await f.move(moved, 'new')
    await f.assertComplete(moved)
    assert.deepEqual(fs.readdirSync(f.downloadDir).sort(), ['film.mkv', 'new'])
  })

  test('hashes every file after a restore, and does not download a deleted one again', async (t) => {
    const [f, edited, deleted] = [await Fixture.startWithFiles(t), singleFileTorrent(), twoFileTorrent()]
    for (const torrent of [edited, deleted]) await f.addAndDownload(torrent)
    await stopAndCopy(f, () => f.editStoredRecord(edited, { overwrite: true }))
    const copy = fs.readFileSync(`${f.statePath}.copy`)
    await f.restartAgent()
    await f.removeWithData(deleted)
    await f.stopAgent()
    const userData = { 'film.mkv': copyWithUserEdit(edited.data) }
    f.writeFiles(userData)
    fs.writeFileSync(`${f.statePath}.copy`, copy)
    await damageAndRestart(f)
    assert.equal((await f.waitUntilChecked(edited)).problemCode, 'conflict')
    assert.equal((await f.waitUntilChecked(deleted)).problemCode, 'missing-files')
    f.assertExactFiles(userData)
  })

  test('continues an unfinished download after a restore', async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndCheck(torrent)
    await f.fetchFromSeeder(torrent, 1)
    await stopAndCopy(f)
    await damageAndRestart(f)
    await f.waitUntilChecked(torrent)
    await f.fetchFromSeeder(torrent)
    f.assertExactFiles(fileContentsByPath(torrent))
  })

  test('forgets the paired devices and their subscriptions at a restore', async (t) => {
    const f = await Fixture.startWithFiles(t)
    await f.client.request({ command: 'push-key' })
    const phone = { name: 'phone', tokenHash: 'a'.repeat(64), pairedAt: 1, seenAt: 1 }
    await stopAndCopy(f, () => writeState(f.statePath, [['devices', JSON.stringify([phone])]]))
    await f.restartAgent()
    assert.equal((await f.client.request({ command: 'devices' })).devices.length, 1)
    assert.notEqual(readStateText(f.statePath, 'push'), '')
    await damageAndRestart(f)
    assert.deepEqual((await f.client.request({ command: 'devices' })).devices, [])
    assert.equal(readStateText(f.statePath, 'push'), '')
  })
})

test('the first start can be interrupted at each step', async (t) => {
  const f = await Fixture.createWithoutAgent(t)
  fs.mkdirSync(dirname(f.statePath))
  await assertSurvivesCrashAtEachStep(t, dirname(f.statePath), 4)
})

const INTERRUPTED_DAMAGES: Record<string, { damage(path: string): void; keepsOwnership: boolean }> = {
  'a damaged row': {
    damage: (path) => writeState(path, [['settings', '"text"']]),
    keepsOwnership: true,
  },
  'a damaged header': {
    damage: (path) => fs.writeFileSync(path, 'damage', { flag: 'r+' }),
    keepsOwnership: true,
  },
  'a missing commit file': { damage: (path) => fs.rmSync(`${path}.commit`), keepsOwnership: false },
  'the copy in its place': {
    damage: (path) => fs.copyFileSync(`${path}.copy`, path),
    keepsOwnership: false,
  },
}

for (const [name, { damage, keepsOwnership }] of Object.entries(INTERRUPTED_DAMAGES))
  test(`the salvage of a killed agent's state with ${name} can be interrupted at each step`, async (t) => {
    const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
    await f.addAndDownload(torrent)
    await f.stopAgent()
    const database = await openTestDatabase(f.statePath)
    // A transaction that keeps the size of the database leaves its header out of the log.
    await database.write([['agent-id', 'only in the log']])
    const path = join(f.baseDir, 'killed/state.db')
    fs.cpSync(dirname(f.statePath), dirname(path), { recursive: true })
    await database.close()
    damage(path)
    await assertSurvivesCrashAtEachStep(t, dirname(path), 4)
    assert.equal(readStateText(path, 'ledger').includes('"created"'), keepsOwnership)
  })

test('an older log and commit file revive nothing, even if the log covers all pages', async (t) => {
  const f = await Fixture.createWithoutAgent(t)
  fs.mkdirSync(dirname(f.statePath))
  const database = await openTestDatabase(f.statePath)
  await database.write([['link/a', '{"secret":"revoked"}']])
  const older = readFiles(dirname(f.statePath))
  await database.write([['link/a', null]])
  await database.close()
  for (const name of ['state.db-wal', 'state.db.commit'])
    fs.writeFileSync(join(dirname(f.statePath), name), older.get(name)!)
  await assertSurvivesCrashAtEachStep(t, dirname(f.statePath), 4)
  assert.equal(readStateText(f.statePath, 'link'), '')
})

test("rejects a newer release's database, and leaves it as it is", async (t) => {
  const f = await Fixture.startWithFiles(t)
  await stopAndCopy(f, () => {
    using table = new Table(f.statePath)
    table.exec('PRAGMA user_version = 4; PRAGMA application_id = 4')
  })
  const before = fs.readFileSync(f.statePath)
  await assert.rejects(f.restartAgent(), /a newer release has written it/)
  assert.deepEqual(fs.readFileSync(f.statePath), before)
})

test('rejects a database of an earlier format, and leaves its files as they are', async (t) => {
  const f = await Fixture.startWithFiles(t)
  await f.stopAgent()
  {
    using table = new Table(f.statePath)
    table.exec('PRAGMA user_version = 2; PRAGMA application_id = 2')
  }
  fs.writeFileSync(`${f.statePath}.commit`, '7')
  const readFiles = () => fs.globSync(`${f.statePath}*`).map((path) => [path, fs.readFileSync(path)])
  const before = readFiles()
  await assert.rejects(f.restartAgent(), /older than format 3.*Nothing was changed/)
  assert.deepEqual(readFiles(), before)
})

test('an invalid record does not keep the other torrents from loading', async (t) => {
  const [f, invalid, valid] = [await Fixture.startWithFiles(t), singleFileTorrent(), twoFileTorrent()]
  for (const torrent of [invalid, valid]) await f.addAndDownload(torrent)
  await f.stopAgent()
  fs.rmSync(`${f.statePath}.copy`)
  editState(f.statePath, `record/${invalid.infoHash}`, (text) =>
    text.replace('"removing":false', '"removing":1'),
  )
  await f.restartAgent()
  assert.deepEqual(
    (await f.client.request({ command: 'list' })).torrents.map(({ infoHash }) => infoHash),
    [valid.infoHash],
  )
  f.assertExactFiles({ ...fileContentsByPath(invalid), ...fileContentsByPath(valid) })
})

/** Returns a function that gives the text of the first transaction that matches `pattern`. */
function watchTransactions(t: TestContext): (pattern: RegExp) => string {
  const { mock } = t.mock.method(DatabaseThread.prototype, 'call')
  return (pattern) =>
    mock.calls
      .filter((call) => call.arguments[0] === 'commit')
      .map((call) =>
        (call.arguments[1] as Change[]).flatMap(([key, value]) => (value ? `${key}=${value}` : [])).join(),
      )
      .find((text) => pattern.test(text))!
}

test('an add is one transaction, and so is the plan of a move', async (t) => {
  const [f, torrent] = [await Fixture.startWithFiles(t), singleFileTorrent()]
  const firstWith = watchTransactions(t)
  await f.addAndDownload(torrent)
  assert.match(firstWith(/record\//), /metainfo\//)
  await f.move(torrent, 'new')
  assert.match(firstWith(/"previousFolders":\["/), /"transfer"/)
})

/** Starts an agent. `closeDatabase` makes the copy and closes the files, as an idle agent does. */
async function startAgent(t: TestContext) {
  const write = t.mock.method(StateDatabase.prototype, 'write')
  const f = await Fixture.startWithFiles(t)
  const closeDatabase = async (): Promise<void> => {
    const database = write.mock.calls[0]!.this as StateDatabase
    await database.copy()
    await database.release()
  }
  return { f, closeDatabase }
}

test('a download waits while nothing can be saved, and all but refused changes are saved afterward', async (t) => {
  const { f, closeDatabase } = await startAgent(t)
  const [torrent, refused] = [singleFileTorrent(), twoFileTorrent()]
  await f.addAndCheck(torrent)
  await closeDatabase()
  fs.renameSync(f.statePath, `${f.statePath}.away`)
  await assert.rejects(f.addAndCheck(refused), /cannot save the state/)
  await assert.rejects(
    f.client.request({ command: 'settings', up: 1_000_000 }),
    /cannot save the state.*The change applies now/,
  )
  await f.connectSeeder(torrent)
  await f.waitForState(torrent, ({ problem }) => problem !== null)
  assert.match((await f.client.request({ command: 'list' })).agent.warning!, /cannot save the state/)
  fs.renameSync(`${f.statePath}.away`, f.statePath)
  await f.assertComplete(torrent)
  await f.restartAgent()
  const { agent, torrents } = await f.client.request({ command: 'list' })
  assert.deepEqual([agent.upLimit, agent.warning, torrents.length], [1_000_000, undefined, 1])
  assert.equal((await f.removeWithData(torrent)).deleted, 1)
})

test('resume data that is damaged while the agent runs does not let it overwrite an edit', async (t) => {
  const [{ f, closeDatabase }, torrent] = [await startAgent(t), singleFileTorrent()]
  await f.addAndDownload(torrent)
  await f.runAndWaitForCheck('pause', torrent)
  await closeDatabase()
  fs.writeFileSync(
    f.statePath,
    fs.readFileSync(f.statePath, 'latin1').replaceAll('skepres1', 'skepres0'),
    'latin1',
  )
  const userData = { 'film.mkv': copyWithUserEdit(torrent.data) }
  f.writeFiles(userData)
  assert.equal((await f.runAndWaitForCheck('resume', torrent)).problemCode, 'conflict')
  assert.match((await f.client.request({ command: 'list' })).agent.warning!, /resume\/\w+ .* is damaged/)
  f.assertExactFiles(userData)
})

for (const priority of ['skip', 'high'] as const)
  test(`a seed with the file priority ${priority} seeds after a check and a move that cannot be saved`, async (t) => {
    const [{ f, closeDatabase }, torrent] = [await startAgent(t), twoFileTorrent()]
    const torrents = [torrent.infoHash]
    await f.addAndCheck(torrent)
    await f.client.request({
      command: 'prioritize',
      torrent: torrent.infoHash,
      files: [{ file: 1, priority }],
    })
    await f.connectSeeder(torrent)
    await f.waitForState(torrent, ({ state }) => state === 'seeding')
    await f.runAndWaitForCheck('pause', torrent)
    await closeDatabase()
    // SQLite cannot create its log.
    fs.mkdirSync(`${f.statePath}-wal`)
    fs.utimesSync(f.downloadPath('album/one.flac'), 1, 1)
    for (const command of ['verify', 'resume'] as const)
      await assert.rejects(f.client.request({ command, torrents }), /cannot save the state/)
    // A pinned peer keeps the torrent from becoming dormant.
    const peers = [{ peer: '127.0.0.1:1', priority: 'pin' as const }]
    await assert.rejects(f.client.request({ command: 'prioritize', torrent: torrent.infoHash, peers }))
    // A move responds only after the files are open again.
    await assert.rejects(f.move(torrent, 'new'), /cannot save the state/)
    const { state, problem } = await f.waitUntilChecked(torrent)
    assert.deepEqual([state, problem], ['seeding', null])
  })

test('a removal says that it has kept the files if the state is unreadable', async (t) => {
  const [{ f, closeDatabase }, torrent] = [await startAgent(t), singleFileTorrent()]
  await f.addAndDownload(torrent)
  await f.runAndWaitForCheck('pause', torrent)
  await closeDatabase()
  fs.rmSync(f.statePath)
  await assert.rejects(
    f.removeWithData(torrent),
    /was removed, but not all of its files.*cannot save the state/,
  )
  f.assertExactFiles(fileContentsByPath(torrent))
})

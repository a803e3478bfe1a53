// The state database: its transactions, its thread and its copy.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { openTestDatabase, readStateText } from '../sim/state.ts'
import { createTempDir } from '../sim/torrent.ts'
import { CopySchedule } from './copy-schedule.ts'
import { DatabaseThread } from './thread-client.ts'

async function open(t: TestContext) {
  const dir = createTempDir()
  const path = join(dir, 'a ?#%20 name')
  const database = await openTestDatabase(path)
  t.after(() => database.close())
  return { database, path, dir }
}

test('concurrent writes share one transaction, unless they are large', async (t) => {
  const { database } = await open(t)
  const { mock } = t.mock.method(DatabaseThread.prototype, 'call')
  for (const [bytes, expected] of [
    [1, 1],
    [30_000, 3],
  ] as const) {
    mock.resetCalls()
    await Promise.all(
      Array.from({ length: 100 }, (_, i) => database.write([[`resume/${i}`, Buffer.alloc(bytes)]])),
    )
    assert.equal(mock.calls.filter((call) => call.arguments[0] === 'commit').length, expected)
    let count = 0
    await database.forEach('resume', () => count++)
    assert.equal(count, 100)
  }
})

test('reads the same before and after a save, and deletes only the keys below a key', async (t) => {
  const { database, dir } = await open(t)
  const keys = ['resume/a', 'resume/a/1', 'resume/a0', 'resume/ab/1'] as const
  const readAll = async () => (await Promise.all(keys.map((key) => database.get(key)))).map(String)
  const saved = database.write([...keys.map((key) => [key, key] as const), ['dht', new Uint8Array()]])
  for (const step of [() => {}, () => saved, () => database.finishStartup(), () => database.release()]) {
    await step()
    assert.deepEqual([await readAll(), (await database.get('dht'))?.length], [keys, 0])
    assert.deepEqual(fs.globSync('*-shm', { cwd: dir }), [])
  }
  await database.write([['resume/a', null]])
  assert.deepEqual(await readAll(), ['null', 'null', 'resume/a0', 'resume/ab/1'])
})

test('a write is in the files when it resolves, even if it is not synced yet', async (t) => {
  const { database, path } = await open(t)
  await database.write([['a', 'saved']], { isDurable: false })
  assert.equal(readStateText(path, 'a'), 'saved')
})

test('a copy is due soon after an add, later after other changes, and at a stop', async (t) => {
  const { path } = await open(t)
  t.mock.timers.enable({ apis: ['setTimeout', 'Date'], now: Date.now() })
  let copies = 0
  const schedule = new CopySchedule(path, () => copies++)
  const copiesAfter = (key: string, seconds: number): number => {
    schedule.onCommit([[key, '']], 100_000)
    t.mock.timers.tick(seconds * 1000)
    return copies
  }
  assert.deepEqual(
    [
      copiesAfter('dht', 3),
      copiesAfter('dht', 599),
      copiesAfter('dht', 1),
      copiesAfter('metainfo/a', 3),
      copiesAfter('dht', 3),
    ],
    [1, 1, 2, 3, 3],
  )
  assert.ok(schedule.stop())
  t.mock.timers.reset()
})

test('a damaged row is read from the copy unless it is a secret, and the copies continue', async (t) => {
  const { database, path } = await open(t)
  await database.write([
    ['metainfo/a', 'intact'],
    ['link/a', '{"secret":"intact"}'],
  ])
  await database.copy()
  await database.release()
  fs.writeFileSync(path, fs.readFileSync(path, 'latin1').replaceAll('intact', 'broken'), 'latin1')
  await database.write([['metainfo/b', ' later']])
  await database.copy()
  assert.equal(readStateText(`${path}.copy`, 'metainfo'), 'intact later')
  assert.deepEqual([await database.get('link/a'), String(await database.get('metainfo/a'))], [null, 'intact'])
  assert.match(database.health.warning, /metainfo\/a .* is damaged/)
  assert.equal(database.problem, null)
})

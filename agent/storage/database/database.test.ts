// The state database: its transactions, its thread and its copy.

import assert from 'node:assert/strict'
import * as fs from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { captureState, openTestDatabase, readStateText } from '../sim/state.ts'
import { createTempDir } from '../sim/torrent.ts'
import { isDamage, Table } from './table.ts'
import { DatabaseThread } from './thread-client.ts'

async function open(t: TestContext) {
  const dir = createTempDir()
  const path = join(dir, 'a ?#%20 name')
  const database = await openTestDatabase(path)
  t.after(() => database.close())
  return { database, path, dir }
}

test('concurrent writes share one transaction, and fail together', async (t) => {
  const { database } = await open(t)
  const call = t.mock.method(DatabaseThread.prototype, 'call')
  await Promise.all(Array.from({ length: 100 }, (_, i) => database.write([[`a/${i}`, `${i}`]])))
  assert.equal(call.mock.callCount(), 1)
  const writes = [database.write([['a', null]]), database.write([[null as never, 'no key']])]
  for (const write of writes) await assert.rejects(write)
  assert.equal(database.readAllSync('a').length, 100)
})

test('reads the same with and without its thread, and deletes only the keys below a key', async (t) => {
  const { database, dir } = await open(t)
  const keys = ['a', 'a/1', 'a/2', 'a0', 'ab/1']
  await database.write([...keys.map((key) => [key, key] as const), ['empty', new Uint8Array()]])
  assert.deepEqual(fs.globSync('*-shm', { cwd: dir }), [])
  for (let run = 0; run < 2; run++) {
    const pending = database.read('a0')
    assert.deepEqual(database.readAllSync('a').map(String), ['a', 'a/1', 'a/2'])
    assert.deepEqual([String(await pending), database.readSync('empty')?.length], ['a0', 0])
    await database.release()
  }
  await database.write([['a', null]])
  assert.deepEqual(
    keys.filter((key) => database.readSync(key)),
    ['a0', 'ab/1'],
  )
})

test('a write is in the files when it resolves, even if it is not synced yet', async (t) => {
  const { database, path } = await open(t)
  await database.write([['a', 'saved']], { isDurable: false })
  assert.equal(readStateText(path, 'a'), 'saved')
})

test('copies itself at first and then periodically, but a damaged database keeps its copy', async (t) => {
  const { database, path } = await open(t)
  t.mock.timers.enable({ apis: ['setInterval', 'Date'], now: Date.now() })
  const copy = t.mock.method(database, 'copy')
  const errors: Error[] = []
  database.startCopying((error) => errors.push(error))
  const afterMinutes = async (minutes: number) => {
    t.mock.timers.tick(minutes * 60_000)
    await copy.mock.calls.at(-1)!.result!.catch(() => {})
    return readStateText(`${path}.copy`, 'a')
  }
  assert.equal(await afterMinutes(0), '')
  await database.write([['a', 'first']])
  assert.deepEqual([await afterMinutes(9), await afterMinutes(1)], ['', 'first'])
  await database.write([['a', 'second']])
  await database.release()
  fs.writeFileSync(path, fs.readFileSync(path, 'latin1').replaceAll('second', 'sekond'), 'latin1')
  assert.equal(await afterMinutes(10), 'first')
  assert.match(String(errors), /wrong checksum for a\. Restart the agent/)
})

test('a changed bit is either noticed or harmless', async (t) => {
  const { database, path } = await open(t)
  await database.write([
    ['record/1', 'one'],
    ['record/2', 'two'],
  ])
  await database.close()
  const [bytes, rows] = [fs.readFileSync(path), captureState(path, '').filter(([, value]) => value)]
  for (const [i, byte] of bytes.entries()) {
    if (byte === 0 && !bytes[i - 1] && !bytes[i + 1]) continue
    fs.writeFileSync(path, Uint8Array.from(bytes).with(i, byte ^ 1))
    try {
      using table = new Table(path)
      table.verify()
      assert.deepEqual([...table.pages()].flat(), rows, `byte ${i}`)
      table.commit([['record/1', 'one']])
    } catch (error) {
      // One byte of the header makes the file read-only, which each write reports.
      assert.ok(isDamage(error) || /readonly/.test(String(error)), `byte ${i}: ${error}`)
    }
  }
})

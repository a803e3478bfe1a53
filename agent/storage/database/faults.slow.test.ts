// The state database while its disk is read-only or frozen, and while another process has locked it.

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { dirname, join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { mountExt4, NEEDS_ROOT } from '../../test/fixtures/disks.ts'
import { captureState, readStateText } from '../sim/state.ts'
import { StateDatabase } from './database.ts'
import { isStateError } from './errors.ts'
import { createOrSalvage } from './salvage.ts'

/** Starts a fault, and returns the function that ends it. */
type Fault = (path: string) => Promise<() => unknown>

function commandFault(command: string, start: string[], end: string[]): Fault {
  return async (path) => {
    execFileSync(command, [...start, dirname(path)])
    return () => execFileSync(command, [...end, dirname(path)])
  }
}

async function lock(path: string) {
  const script = `db = new sqlite.DatabaseSync(process.argv[1])
    db.exec('PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE'); console.log(); process.stdin.resume()`
  const child = spawn(process.execPath, ['-e', `const sqlite = require('node:sqlite'); ${script}`, path])
  await once(child.stdout, 'data')
  return () => child.kill()
}

const makeImmutable = commandFault('chattr', ['-R', '+i'], ['-R', '-i'])

async function assertSurvives(t: TestContext, fault: Fault, isOpen: boolean): Promise<void> {
  const path = join(mountExt4(t).path, 'state.db')
  const levels: string[] = []
  const logAs = (level: string) => () => void levels.push(level)
  await createOrSalvage(path)
  const database = new StateDatabase(path, { info: logAs('info'), warn() {}, error: logAs('error') })
  database.finishStartup()
  try {
    await database.write([
      ['agent-id', 'saved'],
      ['link/a', 'secret'],
    ])
    await (isOpen ? database.get('dht') : database.release())
    const endFault = await fault(path)
    try {
      let hasFailed = false
      const failure = assert
        .rejects(database.write([['link/a', null]]), isStateError)
        .finally(() => (hasFailed = true))
      do assert.equal(await sleep(100).then(() => database.get('agent-id')), 'saved')
      while (!hasFailed)
      await failure
      for (const value of ['first', 'latest'])
        await assert.rejects(database.write(Array.from({ length: 10_000 }, (_, i) => [`resume/${i}`, value])))
      await database.release()
      assert.deepEqual(
        [await database.get('agent-id'), String(await database.get('resume/1'))],
        ['saved', 'latest'],
      )
      assert.match(database.health.warning, /cannot save the state/)
    } finally {
      endFault()
    }
    while (database.problem !== null) await sleep(50, null, { signal: t.signal })
    await database.release()
    assert.equal(readStateText(path, 'resume'), 'latest'.repeat(10_000))
    assert.deepEqual(captureState(path, 'link'), [['link', null]])
    assert.deepEqual([levels, database.health.warning], [['error', 'info'], ''])
  } finally {
    await database.close()
  }
}

describe('the state database', { concurrency: true }, () => {
  for (const [name, fault, isOpen] of [
    ['its disk is read-only', commandFault('mount', ['-o', 'remount,ro'], ['-o', 'remount,rw']), false],
    ['its closed files are immutable', makeImmutable, false],
    ['its open files are immutable', makeImmutable, true],
    ['another process has locked it', lock, false],
    ['its disk is frozen', commandFault('fsfreeze', ['-f'], ['-u']), true],
  ] as const)
    test(`reads while ${name}, and saves the changes afterward`, NEEDS_ROOT, (t) =>
      assertSurvives(t, fault, isOpen),
    )
})

// Checks that opening a data directory gives the same state wherever a crash interrupts it.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { openLogger } from '@skep/runtime/log.ts'
import { runShutdownCleanups, type StartupContext } from '../startup/agent.ts'
import { openStateDatabase } from '../startup/database.ts'
import { captureState } from '../storage/sim/state.ts'

async function openAndRead(dataDir: string) {
  const log = openLogger({ level: 'silent', format: 'json', name: '' })
  const context = { config: { dataDir }, log, shutdownCleanups: [] } as unknown as StartupContext
  await openStateDatabase(context)
  await runShutdownCleanups(context)
  const files = fs.globSync('**', { cwd: dataDir }).filter((name) => !name.startsWith('state.db'))
  return { rows: captureState(join(dataDir, 'state.db'), ''), files: files.sort() }
}

/** Copies the directory before each step, as `kill -9` would leave it, and then opens each copy. */
export async function assertSurvivesCrashAtEachStep(
  t: TestContext,
  dataDir: string,
  minSteps: number,
): Promise<void> {
  const copies: string[] = []
  const mocks = (['renameSync', 'rmSync', 'copyFileSync', 'writeFileSync'] as const).map((name) => {
    const original = fs[name] as (...args: unknown[]) => never
    return t.mock.method(fs, name, (...args: unknown[]) => {
      copies.push(`${dataDir}-${copies.length}`)
      execFileSync('cp', ['-a', dataDir, copies.at(-1)!])
      return original(...args)
    })
  })
  syncBuiltinESMExports()
  const expected = await openAndRead(dataDir).finally(() => {
    for (const { mock } of mocks) mock.restore()
    syncBuiltinESMExports()
  })
  assert.ok(copies.length >= minSteps)
  for (const copy of copies) assert.deepEqual(await openAndRead(copy), expected, copy)
}

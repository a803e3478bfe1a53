// Tests that the suite runner cannot report success for a run that failed or tested nothing.

import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { runProgram } from './processes.ts'

const SAMPLE_SUITE_SOURCE = `
import { runSuite, nameListParser, suiteCommand } from '${import.meta.resolve('./suite.ts')}'
const command = suiteCommand('sample', '').option('--only <names>', '', nameListParser(['good', 'bad']), [])
await runSuite(command, {
  namespaces: process.env.NAMESPACES,
  async run(suite, { only }) {
    for (const name of only) await suite.scenario(name, async () => { if (name === 'bad') throw new Error('boom') })
  },
})`

/** Runs the sample suite. The empty PATH hides `unshare`, so namespaces are unavailable even for root. */
async function runSampleSuite(t: TestContext, args: readonly string[], env: NodeJS.ProcessEnv = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'skep-suite-'))
  t.after(() => rmSync(folder, { recursive: true }))
  const program = join(folder, 'main.mjs')
  writeFileSync(program, SAMPLE_SUITE_SOURCE)
  const result = await runProgram([process.execPath, program, '--folder', folder, ...args], {
    env: { PATH: folder, ...env },
  })
  return { ...result, kept: readdirSync(folder).length > 1 }
}

test('a passing run exits with 0 and deletes its directory', async (t) => {
  const { code, kept, out } = await runSampleSuite(t, ['--only', 'good'])
  assert.deepEqual([code, kept], [0, false])
  assert.match(out, /^sample: 1 passed, 0 failed/m)
})

test('a failed scenario does not stop later ones, fails the run and keeps the directory', async (t) => {
  const { code, kept, out } = await runSampleSuite(t, ['--only', 'bad,good'])
  assert.deepEqual([code, kept], [1, true])
  assert.match(out, /^FAILED {2}bad: boom\nok +good/m)
})

test('an empty selection fails, and an unknown name is a usage error', async (t) => {
  assert.equal((await runSampleSuite(t, [])).code, 1)
  assert.equal((await runSampleSuite(t, ['--only', 'good,typo'])).code, 64)
})

test('missing namespaces skip a suite, but fail it with CI=true', async (t) => {
  const skipped = await runSampleSuite(t, ['--only', 'good'], { NAMESPACES: 'required' })
  assert.deepEqual([skipped.code, /^skipped, missing root/.test(skipped.out)], [0, true])
  for (const NAMESPACES of ['required', 'preferred'])
    assert.equal((await runSampleSuite(t, ['--only', 'good'], { NAMESPACES, CI: 'true' })).code, 1)
})

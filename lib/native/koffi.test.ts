// Tests that the library loads no native code until it is used, and how it behaves when Koffi is missing.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, globSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { disableNativeCalls } from '@skep/testing/native.ts'
import { hasNativeCalls, requireNativeCalls } from './koffi.ts'

const skip = !hasNativeCalls() && 'ffi: native calls are unavailable'
const modules = globSync('*.ts', { cwd: import.meta.dirname, exclude: ['*.test.ts'] })

/** Runs a script in which the exports of all modules in `folder` are globals. Returns its output. */
function runWithLibrary(folder: string, script: string): string {
  const imports = modules.map((name) => `Object.assign(globalThis, await import('./${name}'));`).join('')
  const args = ['--input-type=module', '--eval', imports + script]
  return execFileSync(process.execPath, args, { cwd: folder, encoding: 'utf8' })
}

test('loads Koffi at the first call, and not on import', { skip }, () => {
  const report = `console.log(process.report.getReport().sharedObjects.some((path) => /koffi/.test(path)));`
  const output = runWithLibrary(import.meta.dirname, `${report} interfaceIndexOf('lo'); ${report}`)
  assert.equal(output, 'false\ntrue\n')
})

test('without Koffi, optional calls do nothing and the others name the reason', { skip }, () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'skep-native-'))
  cpSync(import.meta.dirname, folder.path, { recursive: true })
  const output = runWithLibrary(
    folder.path,
    `await trimHeap(); setHeapThresholds(1 << 20); releaseZeroPages(new Uint8Array(1 << 20))
    console.log(hasNativeCalls())
    try { mountReadOnly('missing', 'missing') } catch (error) { console.log(error.message) }`,
  )
  assert.match(output, /^false\n.* needs native calls .*, but koffi cannot be loaded \(Cannot find module/)
})

test('SKEP_NO_NATIVE turns native calls off', (t) => {
  disableNativeCalls(t)
  assert.equal(hasNativeCalls(), false)
  assert.throws(() => requireNativeCalls('mounting'), /^Error: mounting needs native calls .* SKEP_NO_NATIVE/)
})

// Rebuilds the WebAssembly module and compares it byte for byte with the committed one. Requires Go 1.21 or
// later, which downloads the exact version in go.mod if necessary.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { readWasmBytes } from './artifact.ts'

const goModuleDir = fileURLToPath(new URL('./core/', import.meta.url))
const requiredGoVersion = `go${/^go (\S+)$/m.exec(readFileSync(join(goModuleDir, 'go.mod'), 'utf8'))![1]}`

function runGo(args: string[]): string {
  return execFileSync('go', args, {
    cwd: goModuleDir,
    encoding: 'utf8',
    stdio: 'pipe',
    env: { ...process.env, GOTOOLCHAIN: requiredGoVersion },
  })
}

/** Returns the reason why this machine cannot build the core, or false if it can. */
function skipReason(): string | false {
  try {
    runGo(['mod', 'download'])
    return false
  } catch (error) {
    return `go: cannot get ${requiredGoVersion} and the modules: ${(error as Error).message}`
  }
}

const skip = skipReason()

test('the committed WebAssembly module matches a fresh build', { skip }, () => {
  const out = mkdtempSync(join(tmpdir(), 'core-'))
  try {
    const file = join(out, 'raft.wasm')
    execFileSync(join(goModuleDir, 'build.sh'), [file], { stdio: 'pipe' })
    const built = readFileSync(file)
    const committed = readWasmBytes()
    assert.ok(
      built.equals(committed),
      `${built.length} bytes built, ${committed.length} committed: run core/build.sh`,
    )
  } finally {
    rmSync(out, { recursive: true })
  }
})

test('the Go tests of the core pass', { skip }, () => {
  assert.match(runGo(['test', './...']), /^ok/)
})

// Bundles tiny programs with the plugins, and checks that they still do what their sources say.

import assert from 'node:assert/strict'
import { mkdirSync, mkdtempDisposableSync, realpathSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { pathToFileURL } from 'node:url'
import { rolldown } from 'rolldown'
import { OUTPUT_OPTIONS } from '../bundle.ts'
import { fewChunks } from './chunks.ts'

/** Bundles a command and a library from `sources`, and returns what the library's `run` returns. */
async function runLibrary(sources) {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'skep-plugins-'))
  const root = realpathSync(folder.path)
  for (const [path, code] of Object.entries({ 'cli/main.ts': '', ...sources })) {
    mkdirSync(dirname(join(root, path)), { recursive: true })
    writeFileSync(join(root, path), code)
  }
  const input = { main: join(root, 'cli/main.ts'), index: join(root, 'index.ts') }
  await using bundle = await rolldown({ input, platform: 'node', plugins: [fewChunks(root)] })
  await bundle.write({ ...OUTPUT_OPTIONS, dir: join(root, 'out') })
  return await (await import(pathToFileURL(join(root, 'out/index.mjs')))).run()
}

test("a module that the library loads on demand does not bring the command's modules along", async () => {
  const result = await runLibrary({
    'cli/main.ts': `import { name } from '../shared.ts'; import '../setup.ts'; console.log(name)`,
    'setup.ts': `throw new Error('the process was set up')`,
    'shared.ts': `export const name = String('shared')`,
    'index.ts': `export const run = async () => (await import('./shared.ts')).name`,
  })
  assert.equal(result, 'shared')
})

test('a package can inspect a built-in module, and call its functions and classes', async () => {
  const result = await runLibrary({
    'index.ts': `import zlib from 'node:zlib'
      import * as http2 from 'node:http2'
      import { Agent } from 'node:https'
      import { checkServerIdentity } from 'node:tls'
      export const run = () =>
        ['crc32' in zlib, http2.constants.NGHTTP2_CANCEL, new Agent().protocol, checkServerIdentity('a', {}).host]`,
  })
  assert.deepEqual(result, [true, 8, 'https:', 'a'])
})

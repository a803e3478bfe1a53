// Packs the npm package, installs it in a temporary project, runs the README's example and checks its types.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, before, test } from 'node:test'
import { fileURLToPath } from 'node:url'

const packageDir = dirname(fileURLToPath(import.meta.url))
let tempDir: string
let consumerProjectDir: string

/** Runs a command and returns its stdout. On failure, the thrown error contains the output. */
const run = (command: string, args: string[], cwd: string): string =>
  execFileSync(command, args, { cwd, encoding: 'utf8', stdio: 'pipe' })

before(() => {
  tempDir = mkdtempSync(join(tmpdir(), 'package-'))
  consumerProjectDir = join(tempDir, 'user')
  const dist = join(tempDir, 'dist')
  run(process.execPath, [join(packageDir, 'pack.ts'), dist], packageDir)
  const [packed] = JSON.parse(run('npm', ['pack', '--json', dist], tempDir)) as [{ filename: string }]
  mkdirSync(consumerProjectDir)
  writeFileSync(join(consumerProjectDir, 'package.json'), '{ "type": "module", "private": true }')
  const offline = ['install', '--offline', '--no-audit', '--no-fund', join(tempDir, packed.filename)]
  run('npm', offline, consumerProjectDir)
})

after(() => rmSync(tempDir, { recursive: true }))

test('the README example prints the documented output', () => {
  const readme = readFileSync(join(consumerProjectDir, 'node_modules/@skep/raft/README.md'), 'utf8')
  const block = (language: string): string =>
    new RegExp(`\`\`\`${language}\n([\\s\\S]*?)\`\`\``).exec(readme)![1]!
  writeFileSync(join(consumerProjectDir, 'example.js'), block('js'))
  assert.equal(run(process.execPath, ['example.js'], consumerProjectDir), block('text'))
})

test('the type declarations resolve and type-check', () => {
  const compiler = join(dirname(createRequire(import.meta.url).resolve('typescript/package.json')), 'bin/tsc')
  const source = `
    import { type Core, loadCore, RaftPanic, type Ready } from '@skep/raft'
    import { messageInfo } from '@skep/raft/message'
    const core: Core = await loadCore({ random: () => 0.5 })
    const ready: Ready | null = core.ready(1)
    export const index: number | undefined = messageInfo(new Uint8Array())?.snapshot?.index
    export const trace = (e: RaftPanic): string => e.trace
    // @ts-expect-error: a handle is a number
    core.tick('1')
    export default ready
  `
  writeFileSync(join(consumerProjectDir, 'use.ts'), source)
  const flags = [
    '--noEmit',
    '--strict',
    '--module',
    'nodenext',
    '--target',
    'es2022',
    '--lib',
    'es2022',
    '--types',
    '',
  ]
  run(process.execPath, [compiler, ...flags, 'use.ts'], consumerProjectDir)
})

test('the package includes the license notices of bundled code', () => {
  const installed = (file: string): string =>
    readFileSync(join(consumerProjectDir, 'node_modules/@skep/raft', file), 'utf8')
  assert.match(installed('NOTICE'), /go\.etcd\.io\/raft\/v3[\s\S]*Apache License 2\.0/)
  assert.match(installed('licenses/etcd-raft.txt'), /Apache License\s+Version 2\.0/)
  const names = [...installed('NOTICE').matchAll(/licenses\/\S+\.txt/g)].map(([name]) => name)
  for (const name of names) assert.ok(installed(name).length > 500, name)
  assert.equal(names.length, 3)
})

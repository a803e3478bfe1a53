// Builds the library's part of the npm package: its entry point, its type declarations and the .proto files.

import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempDisposableSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, relative } from 'node:path'
import { type Entry, fileEntriesAt, textEntry } from './archive.ts'
import { BUNDLE_DIR } from './bundle.ts'
import { RUNTIME_CHECK } from './runtimes.ts'
import { ROOT } from './version.ts'

const TYPES_DIR = 'types'
const PROTO_DIR = 'lib/wire/proto'
const SPECIFIER_PATTERN = /(?<=\bfrom |\bimport\()(['"])([^'"]+)\1/g

export const LIBRARY_EXPORTS = {
  '.': { types: `./${TYPES_DIR}/index.d.ts`, default: './index.js' },
  './proto/*': './proto/*',
  './package.json': './package.json',
}

/** Returns the files, and the names of the packages whose types the declarations import. */
export function libraryFiles(exportNames: readonly string[]): { files: Entry[]; packages: string[] } {
  const { files, packages } = declarations()
  const protos = ['skep', 'buf']
    .flatMap((name) => fileEntriesAt(ROOT, `${PROTO_DIR}/${name}`))
    .map((entry) => ({ ...entry, path: entry.path.replace(PROTO_DIR, 'proto') }))
  return { files: [textEntry('index.js', entryScript(exportNames)), ...files, ...protos], packages }
}

/** An `import` would fail on the bundle's syntax before the check could run, so this uses `require`. */
function entryScript(exportNames: readonly string[]): string {
  return `import { createRequire } from 'node:module'
${RUNTIME_CHECK}
if (problem) throw new Error(\`skep \${problem}\`)
export const { ${exportNames.join(', ')} } = createRequire(import.meta.url)('./${BUNDLE_DIR}/index.mjs')
`
}

/** Compiles index.ts, and keeps the declarations that its own declarations import, directly or not. */
function declarations(): { files: Entry[]; packages: string[] } {
  using output = mkdtempDisposableSync(join(tmpdir(), 'skep-types-'))
  compileDeclarations(output.path)
  const files: Entry[] = []
  const packages = new Set(['@types/node'])
  // Paths of modules relative to the root, without their extension. The loop also visits those that it adds.
  const modules = new Set(['index'])
  for (const module of modules) {
    // The generated protobuf code has its declarations in the tree.
    const path = [output.path, ROOT].map((root) => join(root, `${module}.d.ts`)).find(existsSync)
    if (path === undefined) throw new Error(`cannot package the library: ${module} has no declarations`)
    const text = readFileSync(path, 'utf8').replace(SPECIFIER_PATTERN, (literal, _, specifier: string) => {
      const target = ownModuleOf(specifier, module)
      if (target === null) {
        if (!specifier.startsWith('node:')) packages.add(/^(@[^/]+\/)?[^/]+/.exec(specifier)![0])
        return literal
      }
      modules.add(target)
      return `'./${relative(dirname(module), target)}.js'`
    })
    // The reference makes the types of Node.js available, whatever the user's `types` option is.
    const header = module === 'index' ? '/// <reference types="node" />\n' : ''
    files.push(textEntry(`${TYPES_DIR}/${module}.d.ts`, header + text))
  }
  return { files, packages: [...packages].sort() }
}

function compileDeclarations(outDir: string): void {
  const config = join(outDir, 'tsconfig.json')
  const compilerOptions = {
    noEmit: false,
    incremental: false,
    tsBuildInfoFile: null,
    noCheck: true,
    outDir,
    rootDir: ROOT,
    declaration: true,
    emitDeclarationOnly: true,
    stripInternal: true,
    // The compiler emits nothing for a module that it finds through node_modules.
    paths: Object.fromEntries(
      ['wire', 'runtime', 'raft', 'native'].map((name) => [
        `@skep/${name}/*`,
        [join(ROOT, 'lib', name, '*')],
      ]),
    ),
    typeRoots: [join(ROOT, 'node_modules/@types')],
  }
  const files = [join(ROOT, 'index.ts')]
  writeFileSync(
    config,
    JSON.stringify({ extends: join(ROOT, 'tsconfig.json'), compilerOptions, files, include: [] }),
  )
  execFileSync(process.execPath, [join(ROOT, 'node_modules/.bin/tsc'), '-p', config], { stdio: 'inherit' })
}

/** Returns the module that `specifier` names in `importer`, or null if it belongs to another package. */
function ownModuleOf(specifier: string, importer: string): string | null {
  if (!/^(\.|@skep\/)/.test(specifier)) return null
  const [, workspace, rest] = /^(@skep\/\w+)\/(.*)/.exec(specifier) ?? []
  const path = workspace
    ? relative(ROOT, join(realpathSync(join(ROOT, 'node_modules', workspace)), rest!))
    : join(dirname(importer), specifier)
  return path.replace(/(\.[jt]s)?$/, '')
}

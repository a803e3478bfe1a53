// Builds the npm package into a directory: JavaScript, type declarations, the WebAssembly module and license
// notices. Only that directory is published. The package.json next to this file is private, because the
// repository runs the TypeScript sources directly.
//
// Usage: node pack.ts FOLDER
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

const packageDir = dirname(fileURLToPath(import.meta.url))
/** Entry points of the package. Their imports are compiled with them. */
const ENTRY_POINTS = ['core.ts', 'message.ts']
const COPIED_FILES = ['raft.wasm.zst', 'README.md', 'LICENSE', 'NOTICE', 'licenses']

const compileToFolder = (folder: string): void => {
  const compiler = join(dirname(createRequire(import.meta.url).resolve('typescript/package.json')), 'bin/tsc')
  const settings = {
    extends: join(packageDir, '../tsconfig.json'),
    compilerOptions: {
      noEmit: false,
      declaration: true,
      rewriteRelativeImportExtensions: true,
      allowImportingTsExtensions: false,
      target: 'es2022',
      rootDir: packageDir,
      outDir: folder,
      typeRoots: [join(packageDir, '../node_modules/@types')],
    },
    files: ENTRY_POINTS.map((file) => join(packageDir, file)),
    include: [],
  }
  const project = join(folder, 'tsconfig.json')
  writeFileSync(project, JSON.stringify(settings))
  try {
    execFileSync(process.execPath, [compiler, '-p', project], { stdio: ['ignore', 'inherit', 'inherit'] })
  } finally {
    rmSync(project)
  }
}

const buildPackageJson = (): object => {
  const source = JSON.parse(readFileSync(join(packageDir, 'package.json'), 'utf8'))
  const { name, description, license, type } = source
  const { version } = JSON.parse(readFileSync(join(packageDir, '../package.json'), 'utf8'))
  return {
    name,
    version,
    description,
    license,
    type,
    keywords: ['raft', 'consensus', 'replication', 'etcd', 'wasm'],
    engines: { node: '>=22.15' },
    sideEffects: false,
    exports: {
      '.': { types: './core.d.ts', default: './core.js' },
      './message': { types: './message.d.ts', default: './message.js' },
    },
  }
}

const main = (target: string | undefined): void => {
  if (target === undefined) throw new Error('usage: node pack.ts FOLDER')
  const folder = resolve(target)
  rmSync(folder, { recursive: true, force: true })
  mkdirSync(folder, { recursive: true })
  compileToFolder(folder)
  for (const file of COPIED_FILES) cpSync(join(packageDir, file), join(folder, file), { recursive: true })
  writeFileSync(join(folder, 'package.json'), `${JSON.stringify(buildPackageJson(), null, 2)}\n`)
}

main(process.argv[2])

// Lists the project's own files and their imports. It needs no Git, so the tests also run in a source
// archive.

import { existsSync, globSync, readFileSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'

export const ROOT = join(import.meta.dirname, '..')

/** The patterns of .gitignore as globs. They cover dependencies, and the data that `npm start` creates. */
const IGNORED = readFileSync(join(ROOT, '.gitignore'), 'utf8')
  .match(/^[^#!\s]\S*/gm)!
  .map((line) => (line.startsWith('/') ? line.slice(1) : `**/${line}`).replace(/\/$/, ''))

/** Returns the sorted paths, relative to `ROOT`, that match a glob and are not ignored. */
export function projectFiles(pattern: string | string[]): string[] {
  return globSync(pattern, { cwd: ROOT, exclude: IGNORED }).sort()
}

export type Import = {
  /** A path relative to `ROOT` for the project's own files, and otherwise the name of the module. */
  readonly target: string
  readonly isRelative: boolean
  readonly kind: 'static' | 'dynamic' | 'type' | 'worker'
}

const IMPORT_PATTERN =
  /^\s*(?:import|export)\s+(type\s)?(?:[^'"]*?\sfrom\s+)?'([^']+)'|\bimport\(\s*'([^']+)'|\bnew Worker\(new URL\('([^']+)'/gm
const importsByPath = new Map<string, Import[]>()

/** Returns the imports of the file at `path`, which is relative to `ROOT`. */
export function importsOf(path: string): Import[] {
  return importsByPath.getOrInsertComputed(path, () =>
    [...readFileSync(resolve(ROOT, path), 'utf8').matchAll(IMPORT_PATTERN)].map(
      ([, type, name, dynamic, worker]) => ({
        target: resolveImport(name ?? dynamic ?? worker!, path),
        isRelative: (name ?? dynamic ?? worker!).startsWith('.'),
        kind: type ? 'type' : dynamic ? 'dynamic' : worker ? 'worker' : 'static',
      }),
    ),
  )
}

/** Returns `path` and all targets that it reaches through imports of the given kinds. */
export function transitiveImportsOf(path: string, kinds: readonly Import['kind'][]): Set<string> {
  const reached = new Set([path])
  for (const file of reached) {
    if (!file.endsWith('.ts') || !existsSync(resolve(ROOT, file))) continue
    for (const { target, kind } of importsOf(file)) if (kinds.includes(kind)) reached.add(target)
  }
  return reached
}

function resolveImport(name: string, importer: string): string {
  if (name.startsWith('.')) return join(dirname(importer), name)
  return name.startsWith('@skep/') ? relative(ROOT, fileURLToPath(import.meta.resolve(name))) : name
}

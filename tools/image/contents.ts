// Defines which files of the repository go into the container image. The daemonless builder uses these lists,
// and tests check the Dockerfile and .dockerignore against them. Tests, sources of committed build artifacts
// and development tools are excluded.

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'

export const ROOT = resolve(import.meta.dirname, '../..')
/** Application directory in the image. */
export const APP_DIR = '/app'
/** Directory for the log and snapshots, writable by the image's user. */
export const DATA_DIR = '/data'
/** User and group ID. It is numeric so that Kubernetes can enforce runAsNonRoot. */
export const USER_ID = 10001

/** Files and directories that are copied unchanged, in addition to the workspaces. */
export const INCLUDED_PATHS = [
  'LICENSE',
  'package.json',
  'skep.ts',
  'main.ts',
  'pwa/files.ts',
  'pwa/built',
] as const
export const WORKSPACES = ['cli', 'wire', 'raft', 'tracker', 'operator', 'load', 'agent'] as const
/** Paths excluded from the workspaces, as .dockerignore patterns. */
export const EXCLUDED_PATTERNS = [
  '**/*.test.ts',
  '**/*.case.ts',
  '**/*.md',
  '**/*.c',
  '**/testdata',
  '**/sim',
  '**/node_modules',
  'load/bench',
  'load/results',
  'raft/core',
  'wire/proto/generate.ts',
] as const

export const listWorkspaces = (): string[] =>
  WORKSPACES.filter((folder) => existsSync(join(ROOT, folder, 'package.json')))

/** Returns true if a path relative to the repository root is excluded from the image. */
export function isExcluded(path: string): boolean {
  const parts = path.split('/')
  return EXCLUDED_PATTERNS.some((pattern) => {
    if (!pattern.startsWith('**/')) return path === pattern || path.startsWith(`${pattern}/`)
    const name = pattern.slice(3)
    const ending = name.startsWith('*') ? name.slice(1) : undefined
    return parts.some((part) => (ending === undefined ? part === name : part.endsWith(ending)))
  })
}

/** Returns the repository's files that go into the image, as sorted relative paths. */
export function listProjectFiles(): string[] {
  const listed = execFileSync(
    'git',
    ['ls-files', '--cached', '--others', '--exclude-standard', '--', ...INCLUDED_PATHS, ...listWorkspaces()],
    { cwd: ROOT, encoding: 'utf8', maxBuffer: 1 << 26 },
  )
  return listed
    .split('\n')
    .filter((path) => path !== '' && existsSync(join(ROOT, path)) && !isExcluded(path))
    .sort()
}

type Manifest = {
  name: string
  dependencies?: Record<string, string>
  optionalDependencies?: Record<string, string>
}

/**
 * Returns the directories of the workspaces' transitive runtime dependencies, relative to the repository
 * root. Links to workspaces are not included.
 */
export function listRuntimePackages(): string[] {
  const found = new Set<string>()
  const need = (from: string): void => {
    for (const folder of directDependencies(from)) {
      if (found.has(folder)) continue
      found.add(folder)
      need(folder)
    }
  }
  for (const workspace of listWorkspaces()) need(workspace)
  return [...found].sort()
}

/** Returns the directories of the direct dependencies of the package in `from`. */
function directDependencies(from: string): string[] {
  const manifest = JSON.parse(readFileSync(join(ROOT, from, 'package.json'), 'utf8')) as Manifest
  const optional = Object.keys(manifest.optionalDependencies ?? {})
  const names = new Set([...Object.keys(manifest.dependencies ?? {}), ...optional])
  return [...names].flatMap((name) => {
    if (name.startsWith('@skep/')) return []
    const folder = resolvePackageDir(from, name)
    if (folder === undefined && !optional.includes(name))
      throw new Error(`${name}, a dependency of ${manifest.name}, is not installed; run npm ci`)
    return folder ?? []
  })
}

/** Resolves a package as Node.js does, by searching node_modules in each parent directory. */
function resolvePackageDir(from: string, name: string): string | undefined {
  for (let folder = from; ; folder = folder.includes('/') ? folder.slice(0, folder.lastIndexOf('/')) : '') {
    const at = join(folder, 'node_modules', name)
    if (existsSync(join(ROOT, at, 'package.json'))) return at
    if (folder === '') return undefined
  }
}

/** Returns true for package files that are not needed at run time, or that are built for another platform. */
export function isUnusedPackageFile(path: string): boolean {
  const built = /\/prebuilds\/([^/]+)\//.exec(path)
  if (built !== null && built[1] !== `${process.platform}-${process.arch}`) return true
  if (/\.musl\.node$/.test(path)) return true
  return (
    /\.(md|map|d\.ts|d\.mts|d\.cts|cc|cpp|c|h|gyp|gypi|ts)$/i.test(path) ||
    /\/(test|tests|deps|docs)\//.test(path)
  )
}

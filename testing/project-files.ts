// Lists the project's own files without Git, so that the tests also run in a source archive.

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

export const ROOT = join(import.meta.dirname, '..')

/** The patterns of .gitignore as globs. They cover dependencies, and the data that `npm start` creates. */
const IGNORED = readFileSync(join(ROOT, '.gitignore'), 'utf8')
  .match(/^[^#!\s]\S*/gm)!
  .map((line) => (line.startsWith('/') ? line.slice(1) : `**/${line}`).replace(/\/$/, ''))

/** Returns the sorted paths, relative to `ROOT`, that match a glob and are not ignored. */
export const projectFiles = (pattern: string | string[]): string[] =>
  globSync(pattern, { cwd: ROOT, exclude: IGNORED }).sort()

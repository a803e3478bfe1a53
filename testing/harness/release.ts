// Describes the installations of Skep that tests can run.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const ROOT = join(import.meta.dirname, '../..')

/** A checkout or an unpacked release. `root` contains skep.ts, and `node` is the binary that runs it. */
export type Tree = { readonly root: string; readonly node: string; readonly version: string }

export const THIS_TREE: Tree = {
  root: ROOT,
  node: process.execPath,
  version: JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')).version,
}

// Runs the `skep` command of this tree or of another installation.

import { join } from 'node:path'
import { runProgram } from './processes.ts'
import { THIS_TREE, type Tree } from './release.ts'

export const SKEP = join(THIS_TREE.root, 'skep.ts')

export type SkepOptions = {
  /** Command prefix, such as `nsenter` or `prlimit`. */
  readonly commandPrefix?: readonly string[] | undefined
  /** The installation to run. Defaults to this tree. */
  readonly tree?: Tree | undefined
}

export function skepCommand(
  args: readonly string[],
  { commandPrefix = [], tree = THIS_TREE }: SkepOptions = {},
): string[] {
  return [...commandPrefix, tree.node, join(tree.root, 'skep.ts'), ...args]
}

/** Runs `skep` and returns its standard output. Rejects with all output unless the exit code is 0. */
export async function runSkep(args: readonly string[], options: SkepOptions = {}): Promise<string> {
  const { code, out, err } = await runProgram(skepCommand(args, options))
  if (code !== 0) throw new Error(`skep ${args.join(' ')} ended with ${code}: ${out}${err}`)
  return out
}

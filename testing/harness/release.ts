// Checks out a released version, with its own dependencies and Node.js, as the starting point for upgrade
// tests. Trees are cached by commit. A version that is not in this clone is fetched from the origin.

import { spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { getOrCreateCachedFolder } from '../tools/cache.ts'

const ROOT = join(import.meta.dirname, '../..')
/** Commits of the released versions, for clones without tags. */
const RELEASE_COMMITS: Readonly<Record<string, string>> = {
  'v0.1.0': '40f876f3e8cc691ae08811d5ce4290bfad7e02ef',
  'v0.2.0': 'd5fe8356d922db07ab8dbf2b88f9519f2f7d70c4',
  'v0.3.0': '4ff9748431c38522417971ce64dbb5f728f64f6a',
  'v0.4.0': 'dc3dd29e7796f6d0839c8a5da19e41f5ab01f53f',
}
/** The version that upgrade tests start from by default. */
export const LATEST_RELEASE = 'v0.4.0'
const MAX_OUTPUT_BYTES = 1 << 26

export type Tree = {
  readonly root: string
  /** Path of the Node.js binary that this tree's lock file installs. */
  readonly node: string
  readonly version: string
}

export const THIS_TREE: Tree = { root: ROOT, node: process.execPath, version: readPackageVersion(ROOT) }

function readPackageVersion(root: string): string {
  return (JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string }).version
}

/**
 * Returns the tree of version `from`, building it on first use. `clone` is the repository to take it from.
 * Rejects with instructions if the version cannot be found.
 */
export async function prepareOlderTree(
  from: string,
  print: (line: string) => void,
  clone = ROOT,
): Promise<Tree> {
  const commit = resolveCommit(from, clone)
  const startMs = performance.now()
  const root = await getOrCreateCachedFolder(`tree-${commit}`, async (folder) => {
    print(`building ${from} (${commit.slice(0, 12)}) for the tool cache`)
    const packed = run(['git', '-C', clone, 'archive', commit], { cwd: folder })
    run(['tar', '-x'], { cwd: folder, input: packed })
    // The tree's own tools list their files with git.
    run(['git', 'init', '--quiet'], { cwd: folder })
    run(['npm', 'ci', '--no-fund', '--no-audit'], { cwd: folder })
  })
  const tree = { root, node: join(root, 'node_modules/.bin/node'), version: readPackageVersion(root) }
  print(`${from} is ${tree.version} in ${root} (${((performance.now() - startMs) / 1000).toFixed(1)} s)`)
  return tree
}

/**
 * Resolves a version to a commit: by tag or commit name, then from `RELEASE_COMMITS`, and then by fetching
 * from the origin, which a shallow clone needs.
 */
export function resolveCommit(from: string, clone: string): string {
  const known = (name: string): string | undefined => {
    const result = git(clone, 'rev-parse', '--quiet', '--verify', `${name}^{commit}`)
    return result.status === 0 ? result.stdout.toString().trim() : undefined
  }
  const released = RELEASE_COMMITS[from]
  const resolveLocally = (): string | undefined =>
    known(`refs/tags/${from}`) ?? known(from) ?? (released && known(released))
  const found = resolveLocally()
  if (found !== undefined) return found
  const fetches = [
    ['--depth', '1', 'origin', `refs/tags/${from}:refs/tags/${from}`],
    ...(released === undefined ? [] : [['--depth', '1', 'origin', released]]),
  ]
  const errors: string[] = []
  for (const fetch of fetches) {
    const done = git(clone, 'fetch', '--quiet', ...fetch)
    const now = resolveLocally()
    if (now !== undefined) return now
    errors.push(done.stderr.toString().trim().split('\n').at(-1) ?? '')
  }
  throw new Error(
    `${from} is not in this clone, and fetching it from origin failed (${errors.join('; ')}).\n` +
      `Fetch it, then try again: git fetch --depth 1 origin tag ${from}`,
  )
}

const git = (clone: string, ...args: string[]): ReturnType<typeof spawnSync> =>
  spawnSync('git', ['-C', clone, ...args], { env: { ...process.env, GIT_TERMINAL_PROMPT: '0' } })

function run(command: readonly string[], options: { cwd: string; input?: Buffer }): Buffer {
  const done = spawnSync(command[0]!, command.slice(1), { ...options, maxBuffer: MAX_OUTPUT_BYTES })
  if (done.error !== undefined) throw new Error(`${command.join(' ')}: ${done.error.message}`)
  if (done.status !== 0)
    throw new Error(`${command.join(' ')}: ${done.stderr.toString().trim().slice(-2000)}`)
  return done.stdout
}

// Copies the version in the root package.json into the files that repeat it. `npm version` runs this script.
//
// With --from-tag, it gives the checkout the version of the release candidate that GITHUB_REF names, if any.
// Each job of a release does that first, so a candidate and its release can be tags of the same commit.

import { spawnSync } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'

export const ROOT = join(import.meta.dirname, '../..')
/** The version of this tree. */
export const VERSION: string = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8')).version

/** The oldest supported release of Node.js. `@types/node` describes it, so newer APIs fail to compile. */
export const OLDEST_NODE_VERSION = '26.6.0'
export const NODE_ENGINES = `>=${OLDEST_NODE_VERSION}`

/** Returns the Git commit of this tree, or an empty string outside a repository. */
export function readRevision(): string {
  const git = spawnSync('git', ['rev-parse', 'HEAD'], { cwd: ROOT, encoding: 'utf8' })
  return git.status === 0 ? git.stdout.trim() : ''
}

/** Returns `1.2.3` for `1.2.3-rc.1`, and for `1.2.3` itself. */
export function finalVersionOf(version: string): string {
  return version.replace(/-.*/, '')
}

export function isPrerelease(version: string): boolean {
  return version !== finalVersionOf(version)
}

/** Returns the version that a Git reference names, if it is the tag of a release candidate of `version`. */
export function candidateVersionIn(ref: string, version: string): string | undefined {
  const [, candidate, final] = /^refs\/tags\/v((.*)-rc\.(?:0|[1-9]\d*))$/.exec(ref) ?? []
  return final === version ? candidate : undefined
}

/** Each file that names the version, with a pattern for the text that precedes the version. */
const PREFIX_BY_FILE: Readonly<Record<string, RegExp>> = {
  Dockerfile: /^ARG VERSION=/,
  'README.md': /\*\*Status:\*\* version /,
  'charts/skep/Chart.yaml': /^version: |^appVersion: /,
  'charts/skep-csi/Chart.yaml': /^version: |^appVersion: /,
  'charts/skep-operator/Chart.yaml': /^version: |^appVersion: /,
  'docs/getting-started/quickstart.md': /^ {2}Skep /,
  'docs/kubernetes/install.md': /registry\.example\/skep:/,
  'manifests/k6/testrun.yaml': /registry\.example\/skep:/,
  'package.json': /^ {2}"version": "/,
}

/**
 * Returns the new text of each file that names another version than `version`, by relative path. Throws if a
 * file no longer contains a version.
 */
export function filesToUpdate(version: string): Map<string, string> {
  const updated = new Map<string, string>()
  for (const [path, prefix] of Object.entries(PREFIX_BY_FILE)) {
    const text = readFileSync(join(ROOT, path), 'utf8')
    const pattern = new RegExp(`(?<=${prefix.source})\\d+\\.\\d+\\.\\d+(-[\\w.]*\\w)?`, 'gm')
    if (text.search(pattern) < 0) throw new Error(`${path} has no version after ${prefix}`)
    const next = text.replace(pattern, version)
    if (next !== text) updated.set(path, next)
  }
  return updated
}

if (import.meta.main) {
  const ref = process.env.GITHUB_REF ?? ''
  const candidate = process.argv.includes('--from-tag') ? candidateVersionIn(ref, VERSION) : undefined
  for (const [path, text] of filesToUpdate(candidate ?? VERSION)) writeFileSync(join(ROOT, path), text)
}

// Inspects another checkout of Skep that a benchmark compares with this one.

import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'

const installedNodePath = (root: string): string => resolve(root, 'node_modules/.bin/node')

/** True if `root` is a checkout of Skep with installed packages. */
export const isSkepCheckout = (root: string): boolean =>
  existsSync(installedNodePath(root)) && existsSync(join(root, 'skep.ts'))

/**
 * Returns the Node.js executable for the checkout at `root`. Checkouts that pin the same version share one
 * file, so that its placement in memory cannot favor one of them (see docs/performance/benchmarks.md).
 */
export function nodeExecutableForCheckout(root: string): string {
  const installed = installedNodePath(root)
  const version = execFileSync(installed, ['--version'], { encoding: 'utf8' }).trim()
  return version === process.version ? process.execPath : installed
}

/** Returns the configuration reference of the checkout at `root`, which lists the flags that it accepts. */
function readConfigurationReference(root: string): string {
  const path = join(root, 'docs/reference/configuration.md')
  // Releases up to 0.4.0 keep the page directly in docs/.
  return readFileSync(existsSync(path) ? path : join(root, 'docs/configuration.md'), 'utf8')
}

/**
 * Returns tracker options as command-line arguments for the checkout at `root`. An option that the checkout
 * lacks is left out.
 */
export function trackerFlagsForCheckout(root: string, options: Readonly<Record<string, string>>): string[] {
  const documentedFlags = new Set(readConfigurationReference(root).match(/--[a-z0-9-]+/g))
  return Object.entries(options).flatMap(([name, value]) => {
    const flags = [`--${name}`]
    const flag = flags.find((candidate) => documentedFlags.has(candidate))
    return flag === undefined ? [] : [flag, value]
  })
}

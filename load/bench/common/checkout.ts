// Inspects another checkout of Skep that a benchmark compares with this one.

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'

/** Returns the configuration reference of the checkout at `root`, which lists the flags that it accepts. */
export function readConfigurationReference(root: string): string {
  const path = join(root, 'docs/reference/configuration.md')
  // Releases up to 0.4.0 keep the page directly in docs/.
  return readFileSync(existsSync(path) ? path : join(root, 'docs/configuration.md'), 'utf8')
}

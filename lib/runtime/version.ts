// The version of this installation.

import { readFileSync } from 'node:fs'

/** Returns Skep's version, such as `1.2.3`, from the root package.json. */
export function skepVersion(): string {
  return JSON.parse(readFileSync(new URL('../../package.json', import.meta.url), 'utf8')).version
}

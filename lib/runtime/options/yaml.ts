// Loads the YAML library on demand. It has 72 modules, and most runs read no configuration file.

import { createRequire } from 'node:module'

export function loadYaml(): typeof import('yaml') {
  return createRequire(import.meta.url)('yaml')
}

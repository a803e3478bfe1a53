// Loads the YAML library on demand. It has 72 modules, and most runs read no configuration file.

import { createRequire } from 'node:module'

export const loadYaml = (): typeof import('yaml') => createRequire(import.meta.url)('yaml')

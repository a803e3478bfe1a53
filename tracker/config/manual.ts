// Generates docs/reference/configuration.md from the option table. `npm run generate -- docs` runs this file.

import { writeFileSync } from 'node:fs'
import { renderOptionTables } from '@skep/runtime/options/manual.ts'
import { OPTION_TABLE } from './table.ts'

/** Returns the complete text of docs/reference/configuration.md. */
export function renderConfigReference(): string {
  const lines = [
    '# Configuration',
    '',
    'This page lists every option of `skep tracker` and `skep start`. `--help` shows the common options, and',
    '`--help-all` shows all of them. `npm run generate -- docs` generates the page from `tracker/config/options.ts`.',
    '',
    'An option can be set in four places, in order of precedence:',
    '',
    '1. a flag: `--udp-port 6970`',
    '2. an environment variable: `SKEP_UDP_PORT=6970`',
    '3. a YAML or JSON file, given by `--config FILE` or `SKEP_CONFIG`: `udp-port: 6970`',
    '4. its default',
    '',
    '`skep tracker --print-config` prints the effective values and their sources as a valid `--config` file. An unknown',
    'flag, `SKEP_*` variable or key causes exit code 64 and a suggestion. Variables that Kubernetes sets for Services',
    '(`SKEP_UDP_PORT=udp://10.0.0.1:6969`) are ignored.',
    '',
    'Sizes are written as `64KiB`, `2GiB`, `512Mi` or `100MB`, and durations as `100ms`, `30s`, `5m` or `1h30m`. For a',
    'list, separate the items with commas, repeat the flag, or use a list in the file. Switches take `on` or `off`;',
    '`--full-scrape` alone means on, and `--no-full-scrape` means off.',
    '',
    'The options under "Cluster settings" give initial values at bootstrap. After that, the replicated values apply. Use',
    '`skep ctl settings` to change those that are not fixed at bootstrap.',
  ]
  return `${[...lines, ...renderOptionTables(OPTION_TABLE)].join('\n')}\n`
}

if (import.meta.main)
  writeFileSync(new URL('../../docs/reference/configuration.md', import.meta.url), renderConfigReference())

// Generates docs/reference/agent-options.md from the option table and the metrics. Run it with
// `npm run generate -- docs`.

import { writeFileSync } from 'node:fs'
import { renderOptionTables } from '@skep/runtime/options/manual.ts'
import { AGENT_METRICS } from '../agent/startup/metrics.ts'
import { AGENT_OPTION_TABLE } from '../agent/startup/options.ts'

/** Returns the full text of docs/reference/agent-options.md. */
export function renderOptionsDocument(): string {
  const lines = [
    '# Agent options and metrics',
    '',
    'This generated page lists every option and metric of [`skep agent`](../agent/usage.md). `--help-all` also shows the',
    'ranges of the options.',
    '',
    'A flag (`--max-up 2MB`) overrides an environment variable (`SKEP_AGENT_MAX_UP=2MB`), which overrides the YAML or',
    'JSON file of `--config` or `SKEP_AGENT_CONFIG` (`agent: { max-up: 2MB }`). The tracker can use the same file.',
    '`skep agent --print-config` prints each value and its source.',
    '',
    'The agent of `skep start` also reads the variables and the file. `skep start` has six flags for it: `--agent on|off`,',
    '`--agent-control-host`, `--agent-control-port`, `--agent-listen-port`, `--agent-download-dir` and `--agent-share-dir`.',
  ]
  const metricLines = [
    '',
    '## Metrics',
    '',
    ...AGENT_METRICS.map(({ name, kind, help }) => `- \`${name}\` (${kind}): ${help}`),
  ]
  return `${[...lines, ...renderOptionTables(AGENT_OPTION_TABLE), ...metricLines].join('\n')}\n`
}

if (import.meta.main)
  writeFileSync(new URL('../docs/reference/agent-options.md', import.meta.url), renderOptionsDocument())

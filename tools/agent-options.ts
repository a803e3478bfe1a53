// Generates docs/agent-options.md from the option table and the metrics. Run it with `npm run generate --
// docs`.

import { writeFileSync } from 'node:fs'
import { renderOptionTables } from '@skep/runtime/options/manual.ts'
import { AGENT_METRICS } from '../agent/startup/metrics.ts'
import { AGENT_OPTION_TABLE } from '../agent/startup/options.ts'

/** Returns the full text of docs/agent-options.md. */
export function renderOptionsDocument(): string {
  const lines = [
    '# Agent options and metrics',
    '',
    'All options and metrics of `skep agent`. This page is generated from `agent/startup/options.ts` and',
    '`agent/startup/metrics.ts` (`npm run generate -- docs`); a test fails when they differ. See also [Use the agent](agent/usage.md).',
    '',
    'Each option is read from these sources, in order of precedence:',
    '',
    '1. a flag: `--max-up 2MB`',
    '2. an environment variable: `SKEP_AGENT_MAX_UP=2MB`',
    '3. a YAML or JSON file, named by `--config FILE` or `SKEP_AGENT_CONFIG`, under the key `agent:`, so that the agent can',
    "   share the tracker's file: `agent: { max-up: 2MB }`",
    '4. its default',
    '',
    '`skep agent --print-config` prints each value and its source. The agent of `skep start` also reads the',
    'variables and the file. `skep start` has six flags for it: `--agent on|off`,',
    '`--agent-control-host`, `--agent-control-port`, `--agent-listen-port`, `--agent-download-dir` and `--agent-share-dir`.',
  ]
  const metricLines = [
    '',
    '## Metrics',
    '',
    '| metric | kind | meaning |',
    '| --- | --- | --- |',
    ...AGENT_METRICS.map(({ name, kind, help }) => `| \`${name}\` | ${kind} | ${help} |`),
  ]
  return `${[...lines, ...renderOptionTables(AGENT_OPTION_TABLE), ...metricLines].join('\n')}\n`
}

if (import.meta.main)
  writeFileSync(new URL('../docs/agent-options.md', import.meta.url), renderOptionsDocument())

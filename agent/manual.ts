// docs/agent-options.md, from the table of options: `npm run docs` writes it.
// Refuses: any fact about an option that is not in the table.

import { writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { manualTables } from '@skep/cli/manual.ts'
import { agentMetrics } from './metrics.ts'
import { TABLE } from './options.ts'

const NO_AGENT = {
  agent: {
    torrentRows: () => [],
    agentRow: () => ({
      ...{
        name: '',
        version: '',
        listenPort: 0,
        downBytesPerSecond: 0,
        upBytesPerSecond: 0,
        downLimit: null,
      },
      ...{ upLimit: null, alternative: false, freeBytes: null, dhtNodes: null, cluster: false, trackers: [] },
    }),
  },
  totals: () => ({ down: 0, up: 0, wasted: 0, wrongPieces: 0, bannedPeers: 0 }),
  dht: () => null,
}

/** docs/agent-options.md, whole. */
export async function optionsDocument(): Promise<string> {
  const metrics = await agentMetrics(NO_AGENT).getMetricsAsJSON()
  const lines = [
    "# The peer agent's options and metrics",
    '',
    'Every option of `skep agent`, and what its `/metrics` tells. This page is made from `agent/options.ts` and',
    '`agent/metrics.ts` (`npm run docs`); a test fails when they differ. See also [Use the agent](agent/usage.md).',
    '',
    'The same option can be given in four places; the first of these that names it wins:',
    '',
    '1. a flag: `--max-up 2MB`',
    '2. a variable: `SKEP_AGENT_MAX_UP=2MB`',
    '3. a YAML or JSON file, named by `--config FILE` or `SKEP_AGENT_CONFIG`, below `agent:`, so that it can be the',
    "   tracker's file, too: `agent: { max-up: 2MB }`",
    '4. its default',
    '',
    '`skep agent --print-config` prints the values in force and where each came from. `skep start` runs an agent beside its',
    'tracker: variables and file are read there as well, and five flags are its own: `--agent on|off`,',
    '`--agent-control-host`, `--agent-control-port`, `--agent-listen-port` and `--agent-download-dir`.',
  ]
  const told = [
    ...['', '## Metrics', '', '| metric | kind | meaning |', '| --- | --- | --- |'],
    ...metrics.map(({ name, type, help }) => `| \`${name}\` | ${type} | ${help} |`),
  ]
  return `${[...lines, ...manualTables(TABLE), ...told].join('\n')}\n`
}

if (process.argv[1] === fileURLToPath(import.meta.url))
  writeFileSync(new URL('../docs/agent-options.md', import.meta.url), await optionsDocument())

// Test helpers that run complete agents in the test process and drive them through the control protocol.

import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { openLogger } from '@skep/runtime/log.ts'
import { optionKeys } from '@skep/runtime/options/options.ts'
import type { ListResult, TorrentRow } from '@skep/wire/agent/control.ts'
import { AgentClient } from '../commands/connection.ts'
import { watchAgentState } from '../commands/watch.ts'
import { openAgent, openSession, runShutdownCleanups } from '../startup/agent.ts'
import { AGENT_OPTION_TABLE, type AgentConfig } from '../startup/options.ts'

const DEFAULT_AGENT_CONFIG = Object.fromEntries(
  optionKeys(AGENT_OPTION_TABLE).map((key) => [key, AGENT_OPTION_TABLE.options[key].default]),
) as unknown as AgentConfig

const agentStopCallbacks: (() => Promise<void>)[] = []

export async function makeTempDir(t: TestContext): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'skep-agent-'))
  t.after(async () => {
    // Stop the agents first, because running agents still write to the temporary directory.
    for (const stop of agentStopCallbacks.splice(0)) await stop()
    await rm(path, { recursive: true })
  })
  return path
}

function testOptions(baseDir: string, configOverrides: Partial<AgentConfig>) {
  const dataDir = configOverrides.dataDir ?? join(baseDir, 'data')
  const downloadDir = join(baseDir, 'files')
  return {
    config: {
      ...DEFAULT_AGENT_CONFIG,
      dataDir,
      downloadDir,
      listenHost: '127.0.0.1',
      listenPort: 0,
      controlPort: 0,
      dht: 'off',
      lsd: false,
      portMapping: false,
      ...configOverrides,
    },
    isOptionAtDefault: () => false,
    version: '1',
    log: openLogger({ level: 'silent', format: 'json', name: '' }),
  } satisfies Parameters<typeof openAgent>[0]
}

/** Starts an agent's session without its APIs. */
export async function startTestSession(baseDir: string, configOverrides: Partial<AgentConfig> = {}) {
  const context = { ...testOptions(baseDir, configOverrides), shutdownCleanups: [] }
  const stop = () => runShutdownCleanups(context)
  agentStopCallbacks.push(stop)
  return { session: await openSession(context), stop }
}

export async function startTestAgent(baseDir: string, configOverrides: Partial<AgentConfig> = {}) {
  const options = testOptions(baseDir, configOverrides)
  const opened = await openAgent(options)
  agentStopCallbacks.push(opened.stop)
  const token = (await readFile(join(options.config.dataDir, 'control-token'), 'utf8')).trim()
  const client = await AgentClient.open(opened.control, token)
  return { ...opened, client, token, peer: `127.0.0.1:${opened.listenPort}` }
}

/** Resolves with the first torrent that satisfies the predicate. */
export async function waitForTorrent(
  client: AgentClient,
  predicate: (torrent: TorrentRow) => boolean,
): Promise<TorrentRow> {
  let found: TorrentRow | undefined
  await watchAgentState(client, new AbortController().signal, ({ torrents }: ListResult) => {
    found = torrents.find(predicate)
    return found !== undefined
  })
  return found!
}

export function isSeeding({ state }: TorrentRow): boolean {
  return state === 'seeding'
}

// Helpers for tests that run agents on loopback. The agents find each other only through trackers.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestContext } from 'node:test'
import { type RunningAgent, startAgent } from '@skep/testing/harness/agent.ts'
import { until } from '@skep/testing/harness/wait.ts'
import type { TrackerRow } from '@skep/wire/agent/control.ts'

export const AGENT_TIMEOUT_MS = 45_000

/**
 * Returns a temporary directory, and a list of things to stop before it is deleted at the end of the test.
 */
export function setUp(t: TestContext) {
  const folder = mkdtempSync(join(tmpdir(), 'skep-agents-'))
  const started: { stop(): Promise<void> }[] = []
  t.after(async () => {
    await Promise.all(started.map((one) => one.stop()))
    rmSync(folder, { recursive: true, force: true })
  })
  /** Starts an agent. It contacts a loopback tracker only if `--tracker` lists it. */
  const start = async (name: string, ...extraFlags: string[]): Promise<RunningAgent> => {
    const agent = await startAgent({ home: join(folder, name), flags: { name }, extraFlags })
    started.push(agent.program)
    return agent
  }
  return { folder, started, start }
}

export function waitUntilSeeding({ client }: RunningAgent): Promise<true> {
  return until('a download', AGENT_TIMEOUT_MS, async () =>
    (await client.list()).torrents.every(({ state }) => state === 'seeding'),
  )
}

export async function trackersOf({ client }: RunningAgent, torrent: string): Promise<readonly TrackerRow[]> {
  return (await client.request({ command: 'show', torrent, parts: ['trackers'] })).trackers!
}

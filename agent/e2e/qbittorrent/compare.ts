// Runs one scenario against qBittorrent and against Skep, and compares what it has observed.

import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { type Flags, runProgram } from '@skep/testing/harness/processes.ts'
import { skepCommand } from '@skep/testing/harness/skep.ts'
import { type ApiServer, type Json, startQbittorrent, startSkep, TIMEOUT_MS } from './servers.ts'

export type Observe = (step: string, observation: unknown) => void

export function pick(object: Json, keys: readonly string[]): Json {
  return Object.fromEntries(keys.map((key) => [key, object[key]]))
}

export type ComparisonOptions = {
  readonly skepFlags?: Flags
  /** The command that starts qBittorrent, if it is not the installed one. */
  readonly qbittorrent?: readonly string[]
  /** Throws if the observations differ too much, and otherwise returns a summary. */
  readonly compare?: (skep: Json, qbittorrent: Json) => string
  /** Fills a qBittorrent on each side first. Skep imports its profile, and both servers then restart. */
  readonly beforeImport?: (server: ApiServer) => Promise<void>
}

/** Throws unless both servers give the same observations. `home` is a directory for the scenario's files. */
export async function compareWithQbittorrent(
  folder: string,
  scenario: (server: ApiServer, observe: Observe, home: string) => Promise<void>,
  { skepFlags = {}, qbittorrent, compare = assertEqual, beforeImport }: ComparisonOptions = {},
): Promise<string> {
  const [expected, actual] = await Promise.all(
    [startQbittorrent, startSkep].map(async (start) => {
      const [serverHome, home] = [join(folder, start.name), join(folder, `${start.name}-scenario`)]
      for (const path of [join(serverHome, 'disk'), home]) mkdirSync(path, { recursive: true })
      // Tools compare paths as text, so the responses must not resolve this link.
      symlinkSync('disk', join(serverHome, 'downloads'))
      if (beforeImport) {
        const previous = await startQbittorrent(serverHome)
        await beforeImport(previous).finally(() => previous.program.stop())
        if (start === startSkep) await importProfile(serverHome, skepFlags)
      }
      const server = await (start === startSkep
        ? startSkep(serverHome, skepFlags)
        : startQbittorrent(serverHome, '', qbittorrent))
      const observations: Json = {}
      const observe: Observe = (step, observation) => {
        // qBittorrent 5 renamed the state `pausedUP`.
        const text = JSON.stringify(observation)
          .replaceAll(server.downloads, 'DOWNLOADS')
          .replace('pausedUP', 'stoppedUP')
        observations[step] = JSON.parse(text)
      }
      try {
        await scenario(server, observe, home)
      } finally {
        await server.program.stop()
      }
      return observations
    }),
  )
  return compare(actual!, expected!)
}

function assertEqual(actual: Json, expected: Json): string {
  assert.deepEqual(actual, expected)
  return `${Object.keys(expected).length} observations are equal`
}

/** Imports qBittorrent's profile, and stops the agent. At its next start, the torrents are dormant. */
async function importProfile(home: string, flags: Flags): Promise<void> {
  const server = await startSkep(home, flags)
  try {
    const paths = ['--data-dir', join(home, 'data'), join(home, 'qBittorrent')]
    const { code, err } = await runProgram(skepCommand(['agent', 'import', ...paths]))
    assert.equal(code, 0, err)
    await server.logIn()
    await server.program.until('all torrents seed', TIMEOUT_MS, async () =>
      (await server.getJson<Json[]>('torrents/info')).every(({ state }) => state === 'stalledUP'),
    )
  } finally {
    await server.program.stop()
  }
}

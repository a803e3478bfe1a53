// Runs one scenario against qBittorrent and against Skep, and compares what it has observed.

import assert from 'node:assert/strict'
import { mkdirSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import type { Flags } from '@skep/testing/harness/processes.ts'
import { type ApiServer, type Json, startQbittorrent, startSkep } from './servers.ts'

export type Observe = (step: string, observation: unknown) => void

export const pick = (object: Json, keys: readonly string[]): Json =>
  Object.fromEntries(keys.map((key) => [key, object[key]]))

/** Throws unless both servers give the same observations. `home` is a directory for the scenario's files. */
export async function compareWithQbittorrent(
  folder: string,
  scenario: (server: ApiServer, observe: Observe, home: string) => Promise<void>,
  skepFlags: Flags = {},
): Promise<string> {
  const [expected, actual] = await Promise.all(
    [startQbittorrent, startSkep].map(async (start) => {
      const [serverHome, home] = [join(folder, start.name), join(folder, `${start.name}-scenario`)]
      for (const path of [join(serverHome, 'disk'), home]) mkdirSync(path, { recursive: true })
      // Tools compare paths as text, so the responses must not resolve this link.
      symlinkSync('disk', join(serverHome, 'downloads'))
      const server = await (start === startSkep ? startSkep(serverHome, skepFlags) : start(serverHome))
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
  assert.deepEqual(actual, expected)
  return `${Object.keys(expected!).length} observations are equal`
}

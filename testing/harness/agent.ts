// Starts agents as child processes on loopback and drives them through their control ports. The DHT and local
// service discovery are off, so the agents find each other only through trackers.

import assert from 'node:assert/strict'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { Link } from '@skep/agent/commands/connection.ts'
import type { TrackerRow } from '@skep/wire/agent/control.ts'
import { freePorts, type Program, startProgram, until } from './processes.ts'
import { environment } from './tracker.ts'

const SKEP = fileURLToPath(new URL('../../skep.ts', import.meta.url))
const HOST = '127.0.0.1'
export const AGENT_TIMEOUT_MS = 45_000

export type Agent = {
  readonly program: Program
  readonly link: Link
  readonly dataDir: string
  readonly downloads: string
}

/**
 * Starts an agent with `extraArgs` as additional flags and connects to its control port. The agent contacts a
 * loopback tracker only if `--tracker` lists it.
 */
export async function startAgent(folder: string, name: string, extraArgs: readonly string[]): Promise<Agent> {
  const [control, listen] = await freePorts(2)
  const [dataDir, downloads] = [join(folder, name), join(folder, `${name}-downloads`)]
  mkdirSync(downloads)
  const args = [
    ...['--name', name, '--data-dir', dataDir, '--download-dir', downloads, '--dht', 'off', '--lsd', 'off'],
    ...[
      '--control-port',
      String(control),
      '--listen-host',
      HOST,
      '--listen-port',
      String(listen),
      ...extraArgs,
    ],
  ]
  const log = join(folder, `${name}.log`)
  const program = startProgram([process.execPath, SKEP, 'agent', ...args], { log, env: environment() })
  const link = await until(`${name} runs`, AGENT_TIMEOUT_MS, async () => {
    assert.equal(program.ended(), undefined, readFileSync(log, 'utf8'))
    try {
      const token = readFileSync(join(dataDir, 'control-token'), 'utf8').trim()
      return await Link.open(`${HOST}:${control}`, token)
    } catch {
      return undefined
    }
  })
  return { program, link, dataDir, downloads }
}

/** Adds the .torrent file at `path` and returns its info hash. */
export const addTorrent = async ({ link }: Agent, path: string): Promise<string> =>
  (await link.ask({ command: 'add', source: { kind: 'torrent', torrent: readFileSync(path, 'base64') } }))
    .infoHash

export const waitUntilSeeding = ({ link }: Agent): Promise<true> =>
  until('a download', AGENT_TIMEOUT_MS, async () =>
    (await link.ask({ command: 'list' })).torrents.every(({ state }) => state === 'seeding')
      ? true
      : undefined,
  )

export async function trackersOf({ link }: Agent, torrent: string): Promise<readonly TrackerRow[]> {
  return (await link.ask({ command: 'show', torrent, parts: ['trackers'] })).trackers!
}

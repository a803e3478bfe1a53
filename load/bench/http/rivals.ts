// Starts the other HTTP and WebSocket trackers: opentracker from Debian, aquatic_http and aquatic_ws from
// crates.io, and bittorrent-tracker from npm.

import { chmodSync, mkdtempSync, writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { hasProgram, type Program } from '@skep/testing/harness/processes.ts'
import { bittorrentTrackerProgram, buildAquatic, opentrackerCommand } from '../rivals/servers.ts'
import { startTargetServer, type Target } from './servers.ts'

const READY_TIMEOUT_MS = 30_000

export type Rival = Target & {
  readonly protocols: readonly ('http' | 'websocket')[]
  /** True if the tracker closes the connection after each HTTP response. */
  readonly lacksKeepAlive?: boolean
}

const waitUntilListening = async (port: number, server: Program): Promise<void> => {
  const isListening = () =>
    new Promise<boolean>((done) => {
      const socket = connect(port, '127.0.0.1', () => socket.destroy())
      socket.on('error', () => {}).on('close', (hadError) => done(!hadError))
    })
  await server.until('the server listens', READY_TIMEOUT_MS, isListening)
}

/**
 * Starts the trackers that are available, one after another, and reports the others to `skip`. `infoHashes`
 * are the torrents that opentracker allows.
 */
export async function* startRivals(
  folder: string,
  core: string | undefined,
  infoHashes: readonly Uint8Array[],
  skip: (reason: string) => void,
): AsyncGenerator<Rival> {
  const start = (name: string, command: (port: number) => string[]): Promise<Target> =>
    startTargetServer(name, folder, core, command, waitUntilListening)
  if (hasProgram('opentracker')) {
    const dataDir = mkdtempSync(join(folder, 'opentracker-'))
    chmodSync(dataDir, 0o755)
    const command = (port: number) => ['env', '-C', dataDir, ...opentrackerCommand(dataDir, port, infoHashes)]
    yield { ...(await start('opentracker', command)), protocols: ['http'], lacksKeepAlive: true }
  } else skip('opentracker is not installed (Debian: apt-get install opentracker)')
  for (const [name, protocol] of [
    ['aquatic_http', 'http'],
    ['aquatic_ws', 'websocket'],
  ] as const) {
    // The default feature `prometheus` does not compile with Rust 1.95.
    const program = buildAquatic(name, name, ['--no-default-features', '--features', 'mimalloc'])
    if (program instanceof Error) {
      skip(`${name} ${program.message}`)
      continue
    }
    const config = join(folder, `${name}.toml`)
    const target = await start(name, (port) => {
      writeFileSync(config, `[network]\naddress = "127.0.0.1:${port}"\n`)
      return [program, '-c', config]
    })
    yield { ...target, protocols: [protocol] }
  }
  const program = await bittorrentTrackerProgram()
  if (program instanceof Error) return skip(program.message)
  const flags = ['--http', '--ws', '--silent', '--http-hostname', '127.0.0.1']
  const target = await start('bittorrent-tracker', (port) => [
    process.execPath,
    program,
    ...flags,
    `--port=${port}`,
  ])
  yield { ...target, protocols: ['http', 'websocket'] }
}

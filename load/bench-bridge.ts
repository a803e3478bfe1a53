// `skep bench bridge`: lets scripts that have no datagram sockets, k6's above all, load trackers over UDP.
// Refuses: other machines' trackers unless they are called one's own, and whoever does not show the token.

import { randomBytes, randomInt } from 'node:crypto'
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { type Command, Flag, newCommand, UsageError, wholeNumber } from '@skep/cli/command.ts'
import { complain, parseOr } from '@skep/cli/complain.ts'
import { OK, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import { openBridge } from './bridge/doors.ts'
import type { LoadSettings } from './bridge/load.ts'
import { infoHashText } from './bridge/peers.ts'

/** Whatever is asked for: a load is bounded. */
const RATE_MOST = 1_000_000
const SOURCES_MOST = 64
const LIST_MOST = 1_000_000

type Options = {
  port: number
  file?: string
  scripts?: string
  list?: number
  seed?: number
  timeout: number
  retransmit: number
  window: number
  rateMost: number
  sources: number
  engine: 'auto' | 'mmsg' | 'dgram'
  iOwnThisTracker?: boolean
}

function command(): Command {
  return newCommand(
    'skep bench bridge',
    'Speaks UDP (BEP 15) for scripts that cannot, such as those of an unmodified k6: sends what they ask for,\n' +
      'checks every answer, and tells them what became of it. Listens on this machine only.',
  )
    .option('--port <n>', 'port of 127.0.0.1 for scripts; 0: any that is free', wholeNumber(0, 65_535), 0)
    .option('--file <path>', 'keep port and token in this file, which BRIDGE may name, too')
    .option('--scripts <folder>', 'write the module for scripts and the scenarios there, and end')
    .option('--timeout <s>', 'a request without an answer for so long is lost', wholeNumber(1, 3600), 5)
    .option('--retransmit <s>', 'sent again after s x 2^n seconds, as BEP 15 says', wholeNumber(1, 3600), 15)
    .option('--window <n>', 'requests of a batch without a time that wait at once', wholeNumber(1, 8192), 192)
    .option('--rate-most <n>', 'requests a second, at most', wholeNumber(1, RATE_MOST), 200_000)
    .option('--sources <n>', 'addresses that peers have on this machine', wholeNumber(1, SOURCES_MOST), 8)
    .option('--seed <n>', 'torrents and peers follow from it; else drawn anew', wholeNumber(0, 2 ** 31 - 1))
    .option(
      '--list <n>',
      'print the first n info_hashes of the seed, for white lists, and end',
      wholeNumber(1, LIST_MOST),
    )
    .addOption(
      new Flag('--engine <name>', 'batched calls or node:dgram')
        .choices(['auto', 'mmsg', 'dgram'])
        .default('auto'),
    )
    .option('--i-own-this-tracker', 'trackers that are not this machine are yours to load')
}

const bridgeSettings = (options: Options, seed: number): LoadSettings => ({
  seed,
  timeoutMs: options.timeout * 1000,
  retransmitMs: options.retransmit * 1000,
  window: options.window,
  rateMost: options.rateMost,
  sources: options.sources,
  engine: options.engine,
  owned: options.iOwnThisTracker === true,
})

/** What a script finds the bridge by. */
export const bridgeAddress = (port: number, token: string): string => `http://127.0.0.1:${port}#${token}`
export const newToken = (): string => randomBytes(24).toString('base64url')

/** Port and token of a file that has them already: who starts again is found by the same scripts. */
function kept(file: string | undefined): [number, string] | undefined {
  if (file === undefined || !existsSync(file)) return undefined
  const [, port, token] = /^http:\/\/127\.0\.0\.1:(\d+)#(\S+)\s*$/.exec(readFileSync(file, 'utf8')) ?? []
  if (token === undefined) throw new UsageError(`${file} is there, and holds no address of a bridge`)
  return [Number(port), token]
}

const keep = (file: string, address: string): void => writeFileSync(file, `${address}\n`, { mode: 0o600 })

/** With a file that has no address yet, the one that a bridge will have which is started with it. */
function writeScripts(folder: string, { file, port }: Options): number {
  cpSync(join(import.meta.dirname, 'k6'), folder, { recursive: true, filter: (path) => !PROGRAMS.test(path) })
  if (file !== undefined && kept(file) === undefined) {
    if (port === 0) throw new UsageError('--scripts with --file needs the --port that the bridge will have')
    keep(file, bridgeAddress(port, newToken()))
  }
  return OK
}

/** What lies beside the scripts and is not for k6. */
const PROGRAMS = /(page|program|cost[\w-]*|\.test)\.ts$/

/** Runs until it is told to stop. */
export async function benchBridge(args: string[]): Promise<number> {
  const program = command()
  const wrong = parseOr(program, args)
  if (wrong !== null) return wrong
  const options = program.opts<Options>()
  const seed = options.seed ?? randomInt(2 ** 31)
  if (options.list !== undefined) {
    for (let torrent = 0; torrent < options.list; torrent++)
      process.stdout.write(`${infoHashText(seed, torrent)}\n`)
    return OK
  }
  if (options.scripts !== undefined) return writeScripts(options.scripts, options)
  // Nothing here outlives a request, yet V8 would let its young generation grow by tens of megabytes.
  setFlagsFromString('--semi-space-growth-factor=1')
  const [port, token] = kept(options.file) ?? [options.port, newToken()]
  const stopped = new Promise<void>((done) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.once(signal, () => done())
  })
  try {
    const bridge = await openBridge(port, token, bridgeSettings(options, seed))
    const address = bridgeAddress(bridge.port, token)
    if (options.file !== undefined) keep(options.file, address)
    process.stdout.write(`export BRIDGE='${address}'\n`)
    process.stderr.write('now run k6 with that in its environment; Ctrl-C ends the bridge\n')
    await stopped
    await bridge.close()
    return OK
  } catch (error) {
    complain(`the bridge does not open: ${(error as Error).message}`)
    return UNAVAILABLE
  }
}

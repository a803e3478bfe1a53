// `skep bench bridge` lets scripts without UDP sockets, mainly k6 scripts, load-test UDP trackers. Scripts
// must present the bridge's token. Trackers on other machines are rejected unless `--i-own-this-tracker` is
// given.

import { randomBytes, randomInt } from 'node:crypto'
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { type Command, Flag, newCommand, UsageError, wholeNumber } from '@skep/cli/command.ts'
import { printErrorLines, parseOr } from '@skep/cli/errors.ts'
import { OK, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import type { LoadSettings } from './load.ts'
import { infoHashText } from './peers.ts'
import { openBridge } from './server.ts'

/** Upper limit of `--rate-most`, in requests per second. */
const MAX_RATE = 1_000_000
const MAX_SOURCES = 64
const MAX_LIST_LENGTH = 1_000_000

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
    .option('--rate-most <n>', 'requests a second, at most', wholeNumber(1, MAX_RATE), 200_000)
    .option('--sources <n>', 'addresses that peers have on this machine', wholeNumber(1, MAX_SOURCES), 8)
    .option('--seed <n>', 'torrents and peers follow from it; else drawn anew', wholeNumber(0, 2 ** 31 - 1))
    .option(
      '--list <n>',
      'print the first n info_hashes of the seed, for white lists, and end',
      wholeNumber(1, MAX_LIST_LENGTH),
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

/** Returns the value of the `BRIDGE` variable, by which scripts find the bridge. */
export const bridgeAddress = (port: number, token: string): string => `http://127.0.0.1:${port}#${token}`
export const newToken = (): string => randomBytes(24).toString('base64url')

/** Reads the port and token from an existing address file, so that a restarted bridge keeps its address. */
function readAddressFile(file: string | undefined): [number, string] | undefined {
  if (file === undefined || !existsSync(file)) return undefined
  const [, port, token] = /^http:\/\/127\.0\.0\.1:(\d+)#(\S+)\s*$/.exec(readFileSync(file, 'utf8')) ?? []
  if (token === undefined) throw new UsageError(`${file} is there, and holds no address of a bridge`)
  return [Number(port), token]
}

const writeAddressFile = (file: string, address: string): void =>
  writeFileSync(file, `${address}\n`, { mode: 0o600 })

/**
 * Copies the k6 scripts to `folder`. If `file` does not exist yet, writes the address that a bridge started
 * with it will use.
 */
function writeScripts(folder: string, { file, port }: Options): number {
  cpSync(join(import.meta.dirname, '../k6'), folder, {
    recursive: true,
    filter: (path) => !NON_SCRIPT_FILES.test(path),
  })
  if (file !== undefined && readAddressFile(file) === undefined) {
    if (port === 0) throw new UsageError('--scripts with --file needs the --port that the bridge will have')
    writeAddressFile(file, bridgeAddress(port, newToken()))
  }
  return OK
}

/** Matches the files in the k6 directory that only benchmarks and tests use. */
const NON_SCRIPT_FILES = /(cost[\w-]*|\.test)\.ts$/

/** Runs the bridge until SIGINT, SIGTERM or SIGHUP, and returns the exit code. */
export async function benchBridge(args: string[]): Promise<number> {
  const program = command()
  const exitCode = parseOr(program, args)
  if (exitCode !== null) return exitCode
  const options = program.opts<Options>()
  const seed = options.seed ?? randomInt(2 ** 31)
  if (options.list !== undefined) {
    for (let torrent = 0; torrent < options.list; torrent++)
      process.stdout.write(`${infoHashText(seed, torrent)}\n`)
    return OK
  }
  if (options.scripts !== undefined) return writeScripts(options.scripts, options)
  // All allocations are short-lived, but V8 would still grow the young generation by tens of megabytes.
  setFlagsFromString('--semi-space-growth-factor=1')
  const [port, token] = readAddressFile(options.file) ?? [options.port, newToken()]
  const stopped = new Promise<void>((done) => {
    for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const) process.once(signal, () => done())
  })
  try {
    const bridge = await openBridge(port, token, bridgeSettings(options, seed))
    const address = bridgeAddress(bridge.port, token)
    if (options.file !== undefined) writeAddressFile(options.file, address)
    process.stdout.write(`export BRIDGE='${address}'\n`)
    process.stderr.write('now run k6 with that in its environment; Ctrl-C ends the bridge\n')
    await stopped
    await bridge.close()
    return OK
  } catch (error) {
    printErrorLines(`the bridge does not open: ${(error as Error).message}`)
    return UNAVAILABLE
  }
}

// `skep agent`: a BitTorrent client without a window. What it is told, it is told over its control port.
// Refuses: half an agent; what cannot be opened ends it with a sentence and an exit code.

import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { CertificateError } from '@skep/cli/certificates.ts'
import { newCommand, UsageError } from '@skep/cli/command.ts'
import { INTERNAL, IO, NO_PERMISSION, OK, TEMPORARY, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import { addFlags, configOf } from '@skep/cli/flags.ts'
import { usersUmask } from '@skep/cli/guard.ts'
import { type Logger, openLogger } from '@skep/cli/log.ts'
import { shellWords, skepCommand } from '@skep/cli/paste.ts'
import { catchSignals, Forced } from '@skep/cli/signals.ts'
import { invitation } from './client/pairing.ts'
import { CALLS } from './commands.ts'
import { InUse, openAgent } from './open.ts'
import { clusterBeside, servicesBeside, TABLE, trackersBeside } from './options.ts'
import { PortTaken } from './ports.ts'

/** Goodbyes to trackers take some seconds at most, and so does a disk that works. Milliseconds. */
const STOP_MS = 12_000
const NAME_COLUMNS = 12

export async function runAgent(args: string[]): Promise<number> {
  const command = addFlags(newCommand('skep agent', `Run a headless BitTorrent client.\n${listed()}`), TABLE)
  command.usage('[options]\n       skep agent <command> [options]')
  await command.parseAsync(args, { from: 'user' })
  const { config: said, sources, print } = configOf(command, TABLE, process.env)
  if (print !== null) {
    process.stdout.write(print)
    return OK
  }
  const config = { ...said, trackers: [...said.trackers, ...trackersBeside(process.env)] }
  process.title = 'skep agent'
  // After a busy moment V8 would keep 60 MB of garbage while it rests; blocks are not in its heap.
  setFlagsFromString('--semi-space-growth-factor=1 --heap-growing-percent=20')
  // Downloads are for whoever the user lets read them; what is the agent's own is private by its modes.
  process.umask(usersUmask)
  const log = openLogger({ level: config.logLevel, format: config.logFormat, name: config.name ?? 'agent' })
  // A bug in the background work for one torrent must not stop all the others at every start.
  process.on('unhandledRejection', (err) =>
    log.error({ err }, 'a background task failed; please report this bug'),
  )
  const signals = catchSignals()
  const isDefault = (key: keyof typeof config): boolean => sources.get(key) === 'default'
  try {
    const { stop, offer, ...places } = await openAgent({
      ...{ config, isDefault, version: version(), log },
      services: servicesBeside(process.env),
      cluster: clusterBeside(process.env),
    })
    log.info({ ...places, pid: process.pid }, 'ready')
    // skep start waits for it.
    const isUsual = resolve(config.dataDir) === resolve(TABLE.options.dataDir.default)
    const where = isUsual ? [] : ['--data-dir', config.dataDir]
    const again = `${skepCommand()} ${shellWords(['agent', 'pair', ...where])}`
    const shown = { drawn: true, hostFlag: '--agent-control-host', again }
    process.send?.({ ...places, invitation: invitation(offer(), shown) })
    log.info({ why: await signals.first }, 'shutting down; notifying trackers')
    const late = setTimeout(STOP_MS, true, { ref: false })
    if (await Promise.race([stop().then(() => false), signals.second, late]))
      log.warn(`shutdown timed out after ${STOP_MS / 1000} s; files will be rechecked at the next start`)
    log.info('stopped')
    return OK
  } catch (error) {
    return explain(error, log)
  }
}

/** The commands as commander would list them, but in front of the options, where people look for them. */
const listed = (): string =>
  [
    '\nCommands for a running agent (each has its own --help):',
    ...CALLS.map(({ name, summary }) => `  ${name.padEnd(NAME_COLUMNS)}${summary}`),
  ].join('\n')

/** Logs why it ends, and returns the exit code that tells causes apart. */
function explain(error: unknown, log: Logger): number {
  const { code, syscall, message } = error as NodeJS.ErrnoException
  if (error instanceof Forced) {
    log.fatal(message)
    return OK + 130
  }
  if (error instanceof PortTaken) {
    log.fatal(message)
    return UNAVAILABLE
  }
  if (error instanceof UsageError || error instanceof CertificateError) {
    log.fatal(message)
    return error.exitCode
  }
  if (error instanceof InUse || syscall !== undefined) {
    log.fatal(message)
    return code === 'ENOSPC' ? TEMPORARY : code === 'EACCES' || code === 'EROFS' ? NO_PERMISSION : IO
  }
  log.fatal({ err: error }, 'the agent crashed; please report this bug')
  return INTERNAL
}

const version = (): string =>
  JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8')).version

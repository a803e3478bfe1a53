// Which agent a command is for, and by which token: said by options, or found in the agent's own folder.
// Refuses: to print a token.

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Command, UsageError } from '@skep/cli/command.ts'
import { fileFault } from '@skep/cli/complain.ts'
import { NO_PERMISSION, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import { believe } from '@skep/cli/trust.ts'
import { CONTROL_PORT } from '@skep/wire/control-socket.ts'
import { AgentError, Link } from './link.ts'

const DATA_DIR = './skep-data/agent'
/** In the agent's folder: what lets commands in, and where it listens. */
const TOKEN_FILE = 'control-token'
const PLACE_FILE = 'control-place'
const TOKEN = /^[\w.~+/=-]{16,256}$/

export const addGiven = (command: Command): Command =>
  command
    .option(
      '--agent <host:port>',
      'Control address of the agent; https://HOST:PORT for TLS. Default: read from --data-dir.',
    )
    .option('--ca <file>', 'Additional CA certificates to trust (PEM).')
    .option(
      '--data-dir <folder>',
      `Data directory of the agent, which contains its token. Default: ${DATA_DIR}. [SKEP_AGENT_DATA_DIR]`,
    )
    .option('--token-file <file>', 'Token file to use instead of the one in --data-dir. [SKEP_AGENT_TOKEN]')

type Given = {
  readonly agent?: string
  readonly ca?: string
  readonly dataDir?: string
  readonly tokenFile?: string
}

/** Rejects: UsageError, AgentError. */
export async function linkTo(command: Command, environment: NodeJS.ProcessEnv): Promise<Link> {
  const { agent, ca, dataDir, tokenFile } = command.opts<Given>()
  await believe(ca ?? null)
  const folder = dataDir ?? (environment.SKEP_AGENT_DATA_DIR || DATA_DIR)
  const said = agent ?? (await read(join(folder, PLACE_FILE)).catch(() => `127.0.0.1:${CONTROL_PORT}`))
  return await Link.open(placeOf(said), await tokenOf(folder, tokenFile, environment.SKEP_AGENT_TOKEN))
}

/** `HOST:PORT`, or `https://HOST:PORT`. */
function placeOf(text: string): string {
  const [, secure = '', place = ''] = /^(https:\/\/)?([^/?#@]+)\/?$/i.exec(text) ?? []
  const url = URL.parse(`ws://${place}`)
  if (url === null || url.host === '')
    throw new UsageError(`--agent ${text}: expected HOST:PORT, such as 127.0.0.1:${CONTROL_PORT}`)
  return `${secure.toLowerCase()}${url.hostname}:${url.port || CONTROL_PORT}`
}

async function tokenOf(folder: string, file: string | undefined, variable = ''): Promise<string> {
  const path = file ?? join(folder, TOKEN_FILE)
  const named = file !== undefined || variable === ''
  const token = named ? await read(path).catch((error: unknown) => refuse(path, error)) : variable
  if (TOKEN.test(token)) return token
  throw new UsageError(`${named ? path : 'SKEP_AGENT_TOKEN'} contains no valid token`)
}

function refuse(path: string, error: unknown): never {
  const gone = (error as NodeJS.ErrnoException).code === 'ENOENT'
  throw new AgentError(
    gone
      ? `no agent found: ${path} does not exist; ` +
          'start one with skep agent or skep start, or select one with --data-dir'
      : `cannot read the token: ${path}: ${fileFault(error)}`,
    gone ? UNAVAILABLE : NO_PERMISSION,
  )
}

const read = async (path: string): Promise<string> => (await readFile(path, 'utf8')).trim()

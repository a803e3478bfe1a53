// Determines the address and token of the agent to connect to, from command-line options or from the agent's
// data directory. Error messages never include the token.

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { type Command, ExitError, UsageError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { NO_PERMISSION, UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { trustCaFile } from '@skep/runtime/tls/trust.ts'
import { CONTROL_PORT } from '@skep/wire/agent/control-socket.ts'
import { AgentClient } from './connection.ts'

const DEFAULT_DATA_DIR = './skep-data/agent'
/** The file in the agent's data directory that contains the token for its control port. */
const CONTROL_TOKEN_FILE_NAME = 'control-token'
/** The file in the agent's data directory that contains the HOST:PORT of its control port. */
const CONTROL_ADDRESS_FILE_NAME = 'control-address'
const TOKEN_PATTERN = /^[\w.~+/=-]{16,256}$/

export const addConnectionOptions = (command: Command): Command =>
  command
    .option(
      '--agent <host:port>',
      'Control address of the agent; https://HOST:PORT for TLS. Default: read from --data-dir.',
    )
    .option('--ca <file>', 'Additional CA certificates to trust (PEM).')
    .option(
      '--data-dir <folder>',
      `Data directory of the agent, which contains its token. Default: ${DEFAULT_DATA_DIR}. [SKEP_AGENT_DATA_DIR]`,
    )
    .option('--token-file <file>', 'Token file to use instead of the one in --data-dir. [SKEP_AGENT_TOKEN]')

/** Connects to the agent that the options select. Rejects with an `ExitError`. */
export async function connectToAgent(command: Command, environment: NodeJS.ProcessEnv): Promise<AgentClient> {
  const { agent, ca, dataDir, tokenFile } = command.opts()
  await trustCaFile(ca ?? null)
  const folder = dataDir ?? (environment.SKEP_AGENT_DATA_DIR || DEFAULT_DATA_DIR)
  const address =
    agent ??
    (await readTrimmedFile(join(folder, CONTROL_ADDRESS_FILE_NAME)).then(
      // `::` also accepts IPv4, and a container may have no IPv6 loopback address.
      (saved) => saved.replace(/^\[::\]:/, '127.0.0.1:'),
      () => `127.0.0.1:${CONTROL_PORT}`,
    ))
  return await AgentClient.open(
    normalizeAgentAddress(address),
    await loadControlToken(folder, tokenFile, environment.SKEP_AGENT_TOKEN),
  )
}

/** Normalizes an address to `HOST:PORT` or `https://HOST:PORT`, adding the default port if needed. */
function normalizeAgentAddress(text: string): string {
  const [, secure = '', hostPort = ''] = /^(https:\/\/)?([^/?#@]+)\/?$/i.exec(text) ?? []
  const url = URL.parse(`ws://${hostPort}`)
  if (url === null || url.host === '')
    throw new UsageError(`--agent ${text}: expected HOST:PORT, such as 127.0.0.1:${CONTROL_PORT}`)
  return `${secure.toLowerCase()}${url.hostname}:${url.port || CONTROL_PORT}`
}

async function loadControlToken(folder: string, file: string | undefined, variable = ''): Promise<string> {
  const path = file ?? join(folder, CONTROL_TOKEN_FILE_NAME)
  const fromFile = file !== undefined || variable === ''
  const token = fromFile
    ? await readTrimmedFile(path).catch((error: unknown) => throwTokenFileError(path, error))
    : variable
  if (TOKEN_PATTERN.test(token)) return token
  throw new UsageError(`${fromFile ? path : 'SKEP_AGENT_TOKEN'} contains no valid token`)
}

function throwTokenFileError(path: string, error: unknown): never {
  const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT'
  throw new ExitError(
    isMissing
      ? `no agent found: ${path} does not exist; ` +
          'start one with skep agent or skep start, or select one with --data-dir'
      : `cannot read the token: ${path}: ${describeFileError(error)}`,
    isMissing ? UNAVAILABLE : NO_PERMISSION,
  )
}

const readTrimmedFile = async (path: string): Promise<string> => (await readFile(path, 'utf8')).trim()

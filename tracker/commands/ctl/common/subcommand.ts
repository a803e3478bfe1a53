// Shared infrastructure for `skep ctl` subcommands: how they are declared, the context they run with, and how
// errors become messages with a cause and a fix. The files in the parent folder define the subcommands.

import { Code, ConnectError } from '@connectrpc/connect'
import type { Command } from '@skep/cli/command.ts'
import { printErrorLines } from '@skep/cli/errors.ts'
import { FAILURE, TEMPORARY, UNAVAILABLE } from '@skep/cli/exit-codes.ts'
import {
  deriveControlApiToken,
  NetworkKeyError,
  networkKeyPath,
  readNetworkKeys,
} from '../../../admin/keys/network-key.ts'
import { tokenSourceOf } from '../../../admin/keys/token-file.ts'
import { otherReplicaUrls } from '../../../config/known-replicas.ts'
import { type ResolvedTrackerConfig, resolveTrackerConfig } from '../../../config/table.ts'
import type { ConfigKey } from '../../../config/types.ts'
import { type ClusterClient, clusterClient } from './client.ts'
import { parseFallbackUrls } from './failover.ts'
import { explainTlsError, httpsOptionsForCa } from './tls-options.ts'

/** The configuration keys that every subcommand needs to contact a running replica. */
export const CONNECTION_CONFIG_KEYS = ['controlHost', 'controlPort', 'dataDir', 'networkKeyFile'] as const

/** What a `skep ctl` subcommand receives: the control API client, its options and the output functions. */
export type CtlContext = {
  readonly client: ClusterClient
  /** Returns a client for the control API at another `host:port`, with the same credentials. */
  readonly clientAt: (address: string) => ClusterClient
  readonly resolvedConfig: ResolvedTrackerConfig
  readonly wantsJson: boolean
  readonly options: Readonly<Record<string, unknown>>
  readonly print: (text: string) => void
  /** Prints to standard error, so that standard output stays suitable for pasting. */
  readonly printToStderr: (text: string) => void
}

/** Declaration of a `skep ctl` subcommand. `positionalArgs` use commander's syntax. */
export type CtlSubcommand = {
  readonly name: string
  readonly helpSummary: string
  readonly positionalArgs?: readonly (readonly [syntax: string, text: string, defaultValue?: string])[]
  readonly options?: readonly (readonly [flags: string, text: string])[]
  /** Examples for the help: a command line and what it does. */
  readonly examples?: readonly (readonly [line: string, text: string])[]
  /** Tracker options that the subcommand reads. Defaults to `CONNECTION_CONFIG_KEYS`. */
  readonly configKeys?: readonly ConfigKey[]
  /** Returns true if the subcommand can run without a network key. */
  readonly runsWithoutNetworkKey?: (args: readonly string[]) => boolean
  /** Returns true if the subcommand acts on the selected replica, so that no other one may be tried. */
  readonly targetsOneReplica?: (args: readonly string[]) => boolean
  /** Runs the subcommand and returns its exit code. Undefined means success. */
  run(context: CtlContext, ...args: string[]): Promise<number | undefined>
}

/** A subcommand's environment and output streams. Tests replace them. */
export type CtlIo = {
  readonly environment: NodeJS.ProcessEnv
  readonly writeStdout: (text: string) => void
  readonly writeStderr: (text: string) => void
}

/** Runs a subcommand. Prints connection and API errors with a suggested fix, and returns the exit code. */
export async function runSubcommand(
  subcommand: CtlSubcommand,
  command: Command,
  args: string[],
  io: CtlIo,
): Promise<number | undefined> {
  const resolvedConfig = resolveTrackerConfig(command, io.environment)
  const { config } = resolvedConfig
  const options = command.opts()
  const secure = httpsOptionsForCa(options.ca as string | undefined)
  let url = `http${secure === null ? '' : 's'}://${config.controlHost.includes(':') ? `[${config.controlHost}]` : config.controlHost}:${config.controlPort}`
  const otherUrls =
    options.fallback === undefined
      ? otherReplicaUrls(config.dataDir, 'control', url)
      : parseFallbackUrls(options.fallback, url)
  const keyPath = networkKeyPath(config.dataDir, config.networkKeyFile)
  const tokenSource = tokenSourceOf(options.tokenFile as string | undefined, io.environment)
  const print = (text: string): void => io.writeStdout(text.endsWith('\n') ? text : `${text}\n`)
  const printToStderr = (text: string): void => printErrorLines(text, io.writeStderr)
  try {
    const tokens =
      tokenSource === null
        ? await readControlTokens(keyPath, subcommand.runsWithoutNetworkKey?.(args) === true)
        : [await tokenSource.read()]
    const client = clusterClient(url, tokens, secure, {
      otherUrls: subcommand.targetsOneReplica?.(args) ? [] : otherUrls,
      onFailover: (other) => {
        printToStderr(`${url} does not respond; using the replica at ${other}`)
        url = other
      },
    })
    const clientAt = (address: string) =>
      clusterClient(`${new URL(url).protocol}//${address}`, tokens, secure)
    return await subcommand.run(
      { client, clientAt, resolvedConfig, wantsJson: options.json === true, options, print, printToStderr },
      ...args,
    )
  } catch (error) {
    return printErrorAndGetExitCode(error, url, tokenSource === null ? keyPath : null, io)
  }
}

async function readControlTokens(path: string, optional: boolean): Promise<readonly string[]> {
  try {
    return (await readNetworkKeys(path)).keys.map(deriveControlApiToken)
  } catch (error) {
    if (optional) return []
    throw error
  }
}

/**
 * Prints an error and returns the exit code. `keyPath` is the key that the token was derived from, or null if
 * the token was given directly.
 */
function printErrorAndGetExitCode(error: unknown, url: string, keyPath: string | null, io: CtlIo): number {
  const printError = (text: string): void => printErrorLines(text, io.writeStderr)
  if (error instanceof NetworkKeyError) {
    printError(
      `${error.message}. Set --data-dir to the replica's data directory, or --network-key-file to its key.`,
    )
    return FAILURE
  }
  if (!(error instanceof ConnectError)) throw error
  const networkError = /ECONNREFUSED|ENOTFOUND|ECONNRESET|EHOSTUNREACH|ETIMEDOUT|socket hang up/.exec(
    String(error.cause ?? error.message),
  )
  if (networkError !== null) {
    printError(
      `cannot connect to ${url} (${networkError[0]}). Check that the replica is running, or set --control-host and --control-port.`,
    )
    return UNAVAILABLE
  }
  const tlsProblem = explainTlsError(error.cause)
  if (tlsProblem !== null) {
    printError(`${url} ${tlsProblem}.`)
    return FAILURE
  }
  if (error.code === Code.Unauthenticated) {
    printError(
      keyPath === null
        ? `${url} rejected the token: it was revoked, has expired or belongs to another cluster. An admin can create a new one with skep ctl token add NAME`
        : `${url} rejected the token derived from ${keyPath}: that key belongs to another cluster. Select the right key with --data-dir or --network-key-file.`,
    )
    return FAILURE
  }
  if (error.rawMessage === 'aborted') {
    printError(`${url} closed the connection: the replica stopped, or the token is no longer valid`)
    return UNAVAILABLE
  }
  const where = error.rawMessage.endsWith('its own control API') ? ' (--control-host, --control-port)' : ''
  printError(`${error.rawMessage}${where}`)
  return error.code === Code.DeadlineExceeded || error.code === Code.Unavailable ? TEMPORARY : FAILURE
}

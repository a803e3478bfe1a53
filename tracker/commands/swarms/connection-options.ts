// Connection options shared by the commands that call the tracker's gRPC/Connect API: its address and the
// bearer token. Errors name the token's source, never the token itself.

import type { AgentOptions } from 'node:https'
import { Code } from '@connectrpc/connect'
import type { Command } from '@skep/cli/command.ts'
import { FAILURE } from '@skep/cli/exit-codes.ts'
import {
  deriveControlApiToken,
  deriveSwarmListingToken,
  NetworkKeyError,
  networkKeyPath,
  readNetworkKeys,
} from '../../admin/keys/network-key.ts'
import { TOKEN_FILE_OPTION, tokenSourceOf } from '../../admin/keys/token-file.ts'
import { localControlUrlOf, otherReplicaUrls } from '../../config/known-replicas.ts'
import { addConfigFlags, resolveTrackerConfig } from '../../config/table.ts'
import { CA_OPTION, httpsOptionsForCa } from '../ctl/common/tls-options.ts'
import { CallError, FailoverClient } from './api-client.ts'
import { parseEndpoints } from './base-urls.ts'

/** `read` allows listing swarms. `control` allows everything. */
type TokenPermission = 'read' | 'control'

/** Adds `--http` and the flags that select the token and CA. */
export const addConnectionFlags = (command: Command, moreKeys: readonly 'controlPort'[] = []): Command =>
  addConfigFlags(command, ['dataDir', 'networkKeyFile', ...moreKeys])
    .option(
      '--http <host:port,...>',
      'HTTP address of the tracker, or of several replicas to try in order. Default: the tracker on this machine. If one address is given, the other members known in --data-dir are tried after it.',
    )
    .option(...TOKEN_FILE_OPTION)
    .option(...CA_OPTION)

export type ConnectionOptions = {
  readonly baseUrls: readonly string[]
  /** Base URLs of the cluster's other known members. */
  readonly fallbackUrls: readonly string[]
  /** Base URL for control API calls. The HTTP port relays them, but not with the network key's token. */
  readonly controlUrl: string
  /** TLS trust options for HTTPS, or null if none were given. */
  readonly tlsOptions: AgentOptions | null
  /** Returns the tokens for a permission. Rejects with `CallError` if there is none. */
  readonly loadTokens: (permission: TokenPermission) => Promise<readonly string[]>
  /** Describes where the tokens come from and how to select others, for error messages. */
  readonly tokenSourceDescription: string
}

/** Reads the connection options from the flags and the environment. Throws `UsageError`. */
export function connectionOptionsOf(command: Command, environment: NodeJS.ProcessEnv): ConnectionOptions {
  const { config } = resolveTrackerConfig(command, environment)
  const { http, tokenFile, ca } = command.opts<{ http?: string; tokenFile?: string; ca?: string }>()
  const tlsOptions = httpsOptionsForCa(ca)
  const baseUrls = parseEndpoints(http ?? '127.0.0.1', config.httpPort)
  const urls = tlsOptions === null ? baseUrls : baseUrls.map((url) => url.replace(/^http:/, 'https:'))
  const fallbackUrls = urls.length === 1 ? otherReplicaUrls(config.dataDir, 'http', urls[0]!) : []
  const provider = tokenSourceOf(tokenFile, environment)
  if (provider !== null)
    return {
      baseUrls: urls,
      fallbackUrls,
      controlUrl: urls[0]!,
      tlsOptions,
      tokenSourceDescription: provider.sourceDescription,
      loadTokens: async () => [await provider.read()],
    }
  const path = networkKeyPath(config.dataDir, config.networkKeyFile)
  const deriveToken = { read: deriveSwarmListingToken, control: deriveControlApiToken }
  const hint =
    "set --data-dir to the replica's data directory, --network-key-file to its key, or --token-file to a token"
  return {
    baseUrls: urls,
    fallbackUrls,
    controlUrl: localControlUrlOf(config.dataDir, urls[0]!, config.controlPort) ?? urls[0]!,
    tlsOptions,
    tokenSourceDescription: `${path}; ${hint}`,
    loadTokens: async (permission) => {
      try {
        return (await readNetworkKeys(path)).keys.map(deriveToken[permission])
      } catch (error) {
        if (!(error instanceof NetworkKeyError)) throw error
        throw new CallError(`no token: ${error.message}; ${hint}`, FAILURE, Code.Unauthenticated)
      }
    },
  }
}

/** Returns an authenticated client. Rejects with `CallError`. */
export const authenticatedClient = async (
  connection: ConnectionOptions,
  permission: TokenPermission,
): Promise<FailoverClient> => new FailoverClient(connection, await connection.loadTokens(permission))

// What `skep ctl`, `skep swarms` and `skep publish` share to reach a tracker: where the token comes from, and
// how a connection failure is explained. Errors name the token's source, never the token itself.

import { Code, type ConnectError } from '@connectrpc/connect'
import { ExitError } from '@skep/runtime/command.ts'
import { FAILURE, UNAVAILABLE } from '@skep/runtime/exit-codes.ts'
import { networkErrorCode } from '../../admin/client/failover.ts'
import { explainTlsError } from '../../admin/client/tls-options.ts'
import {
  deriveControlApiToken,
  NetworkKeyError,
  networkKeyPath,
  readNetworkKeys,
} from '../../admin/keys/network-key.ts'
import { tokenSourceOf } from '../../admin/keys/token-file.ts'
import type { TrackerConfig } from '../../config/types.ts'

const TOKEN_HINT =
  "Set --data-dir to the replica's data directory, --network-key-file to its key, or --token-file to a token"

/** A failed or rejected call. */
export class CallError extends ExitError {
  readonly connectCode: Code
  constructor(message: string, exitCode: number, code: Code) {
    super(message, exitCode)
    this.connectCode = code
  }
}

/** Returns the user's credentials: `--token-file` or `SKEP_TOKEN`, or else the network key. */
export function credentialsOf(
  config: TrackerConfig,
  tokenFile: string | undefined,
  environment: NodeJS.ProcessEnv,
) {
  const source = tokenSourceOf(tokenFile, environment)
  const keyPath = networkKeyPath(config.dataDir, config.networkKeyFile)
  return {
    /** True if the tokens are derived from the network key. */
    isDerived: source === null,
    /** Says what to do if the tracker rejects the tokens. */
    rejectionAdvice:
      source === null
        ? `rejected the token derived from ${keyPath}: that key belongs to another cluster. ${TOKEN_HINT}`
        : `rejected the token: it was revoked, has expired or belongs to another cluster. The token is from ${source.sourceDescription}. An admin can create a new one with skep ctl token add NAME`,
    /** Returns the tokens, the active one first. Rejects with `CallError` if there is no network key. */
    async loadTokens(derive = deriveControlApiToken): Promise<readonly string[]> {
      if (source !== null) return [await source.read()]
      try {
        return (await readNetworkKeys(keyPath)).keys.map(derive)
      } catch (error) {
        if (!(error instanceof NetworkKeyError)) throw error
        throw new CallError(`no token: ${error.message}. ${TOKEN_HINT}`, FAILURE, Code.Unauthenticated)
      }
    },
  }
}

/** Explains a network or TLS failure. Returns null for other errors. `flags` select another address. */
export function connectionFailure(error: ConnectError, url: string, flags: string): CallError | null {
  const reason = networkErrorCode(error)
  if (reason !== null)
    return new CallError(
      `cannot connect to ${url} (${reason}). Check that the tracker is running, or set ${flags}`,
      UNAVAILABLE,
      Code.Unavailable,
    )
  const tlsProblem = explainTlsError(error.cause)
  return tlsProblem === null ? null : new CallError(`${url} ${tlsProblem}`, FAILURE, error.code)
}

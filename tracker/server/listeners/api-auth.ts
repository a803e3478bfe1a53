// Maps the bearer token of a gRPC/Connect API call to a permission: anonymous, read (list swarms) or write
// (change published torrents). Invalid tokens are rate-limited per address (see
// admin/auth/token-rate-limit.ts).

import { parseBearerToken } from '../../admin/auth/guard.ts'
import { hasRole } from '../../admin/auth/roles.ts'
import { InvalidTokenLimiter } from '../../admin/auth/token-rate-limit.ts'
import { digestOf, includesDigest, type Tokens } from '../../admin/auth/tokens.ts'
import { listingToken } from '../../admin/keys/network-key.ts'
import type { RpcPermission } from '../../frontend/rpc/permissions.ts'
import { monotonicMs } from '../../threads/state.ts'

type Keys = { readonly keys: readonly string[]; subscribe(onChange: (keys: readonly string[]) => void): void }

export class ApiAuthenticator {
  private readonly tokens: Pick<Tokens, 'authenticate'>
  /** Digests of the listing tokens, which may only list swarms. */
  private listingDigests: readonly Uint8Array[] = []
  private readonly invalidTokens = new InvalidTokenLimiter(monotonicMs, 'the gRPC/Connect API')

  /** `tokens` are the control API's tokens. */
  constructor(keys: Keys, tokens: Pick<Tokens, 'authenticate'>) {
    this.tokens = tokens
    const onChange = (now: readonly string[]): void => {
      this.listingDigests = now.map((key) => digestOf(listingToken(key)))
    }
    onChange(keys.keys)
    keys.subscribe(onChange)
  }

  /**
   * Returns the permission of a call from `address`. `authorization` is the header's value, or '' if it is
   * absent.
   */
  permissionOf(authorization: string, address: string): RpcPermission {
    if (authorization === '') return 'anonymous'
    const bearerToken = parseBearerToken(authorization) ?? ''
    // Always check the value both as a control API token and as a listing token, whichever one matches.
    const [token, isListingToken] = [
      this.tokens.authenticate(bearerToken),
      includesDigest(digestOf(bearerToken), this.listingDigests),
    ]
    if (token !== null) return hasRole(token.caller.role, 'operator') ? 'write' : 'read'
    if (isListingToken) return 'read'
    return this.invalidTokens.recordFailure(address).retryAfterSeconds === 0 ? 'invalid' : 'rateLimited'
  }

  /** Returns human-readable warnings about invalid tokens. */
  warnings(): string[] {
    return this.invalidTokens.warnings()
  }
}

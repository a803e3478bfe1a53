// Maps the bearer token of a gRPC/Connect API call to a permission: anonymous, read (list swarms) or write
// (change published torrents). Invalid tokens are rate-limited per address (see wrong-tokens.ts).

import { parseBearerToken } from '../../admin/auth/guard.ts'
import { hasRole } from '../../admin/auth/roles.ts'
import { WrongTokens } from '../../admin/auth/token-rate-limit.ts'
import { digestOf, isAmong, type Tokens } from '../../admin/auth/tokens.ts'
import { listingToken } from '../../admin/keys/network-key.ts'
import type { RpcPermission } from '../../frontend/rpc/permissions.ts'
import { monotonicMs } from '../../threads/state.ts'

type Keys = { readonly keys: readonly string[]; subscribe(take: (keys: readonly string[]) => void): void }

export class Callers {
  private readonly tokens: Pick<Tokens, 'shown'>
  /** Digests of the listing tokens, which may only list swarms. */
  private listingDigests: readonly Uint8Array[] = []
  private readonly wrongTokens = new WrongTokens(monotonicMs, 'the gRPC/Connect API')

  /** `tokens` are the control API's tokens. */
  constructor(keys: Keys, tokens: Pick<Tokens, 'shown'>) {
    this.tokens = tokens
    const take = (now: readonly string[]): void => {
      this.listingDigests = now.map((key) => digestOf(listingToken(key)))
    }
    take(keys.keys)
    keys.subscribe(take)
  }

  /**
   * Returns the permission of a call from `address`. `authorization` is the header's value, or '' if it is
   * absent.
   */
  rightOf(authorization: string, address: string): RpcPermission {
    if (authorization === '') return 'anybody'
    const given = parseBearerToken(authorization) ?? ''
    // Always check both kinds of token, regardless of which one matches.
    const [shown, reads] = [this.tokens.shown(given), isAmong(digestOf(given), this.listingDigests)]
    if (shown !== null) return hasRole(shown.caller.role, 'operator') ? 'write' : 'read'
    if (reads) return 'read'
    return this.wrongTokens.another(address).seconds === 0 ? 'wrong' : 'wrong again'
  }

  /** Returns human-readable warnings about invalid tokens. */
  warnings(): string[] {
    return this.wrongTokens.warnings()
  }
}

// Resolves a bearer token to a caller. Root tokens are derived from the network key. Other tokens are issued
// by an admin and stored in the cluster's table. Only hashes are kept, and revoked or expired tokens are
// rejected.

import { createHash, timingSafeEqual } from 'node:crypto'
import type { Role } from '@skep/wire/tracker/control-methods.ts'
import type { Caller } from './roles.ts'

/** The stored attributes of an issued token. */
export type StoredToken = {
  readonly name: string
  readonly role: Role
  /** Expiry in Unix seconds, or 0 for never. */
  readonly expirySeconds: number
}

/** A valid token that a client presented: its caller and its hash. */
export type VerifiedToken = { readonly caller: Caller; readonly tokenDigest: Uint8Array }

/** Reserved name of the tokens derived from the network key. */
export const ROOT_TOKEN_NAME = 'root'
/** Prefix of issued tokens. It lets people and secret scanners recognize a leaked one. */
export const TOKEN_PREFIX = 'skep_'

/** Returns a token's SHA-256 hash. */
export function tokenDigestOf(token: string): Uint8Array {
  return createHash('sha256').update(token).digest()
}

/** True if `digest` is in `digests`. Compares against all of them in constant time. */
export function includesDigest(digest: Uint8Array, digests: readonly Uint8Array[]): boolean {
  return digests.filter((each) => timingSafeEqual(each, digest)).length > 0
}

export class TokenAuthenticator {
  private rootTokenDigests: readonly Uint8Array[] = []
  private findStoredToken: ((digest: Uint8Array) => StoredToken | null) | null = null
  private readonly nowMs: () => number

  /** `nowMs` returns the Unix time used for expiry. */
  constructor(nowMs: () => number = Date.now) {
    this.nowMs = nowMs
  }

  /** Sets the tokens derived from the current network keys. */
  setRootTokens(tokens: readonly string[]): void {
    this.rootTokenDigests = tokens.map(tokenDigestOf)
  }

  /** Sets the lookup for issued tokens, which is available once the replica has joined a cluster. */
  setStoredTokenLookup(find: (digest: Uint8Array) => StoredToken | null): void {
    this.findStoredToken = find
  }

  /** Authenticates a token. Returns null if it is not valid. */
  authenticate(token: string): VerifiedToken | null {
    const tokenDigest = tokenDigestOf(token)
    const caller = this.findCaller(tokenDigest)
    return caller === null ? null : { caller, tokenDigest }
  }

  /** True if `token` looks like an issued token, and the replica has not read those yet. */
  cannotCheckYet(token: string): boolean {
    return this.findStoredToken === null && token.startsWith(TOKEN_PREFIX)
  }

  /** True if a previously presented token is still valid with the same role. */
  isStillValid({ caller, tokenDigest }: VerifiedToken): boolean {
    return this.findCaller(tokenDigest)?.role === caller.role
  }

  private findCaller(digest: Uint8Array): Caller | null {
    const stored = this.findStoredToken?.(digest) ?? null
    if (includesDigest(digest, this.rootTokenDigests)) return { name: ROOT_TOKEN_NAME, role: 'admin' }
    if (stored === null || (stored.expirySeconds !== 0 && stored.expirySeconds * 1000 <= this.nowMs()))
      return null
    return { name: stored.name, role: stored.role }
  }
}

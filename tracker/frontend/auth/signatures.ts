// Verifies requests that agents sign with a client key (wire/crypto/signing.ts). The key must exist and be
// unexpired, the MAC must match, the timestamp must be within the window, and the nonce must be new. Each
// replica remembers nonces for as long as they could be replayed. Requests are rejected while the nonce cache
// is full. Each key may use only a share of the cache, so it cannot lock out the others.

import { createHmac, timingSafeEqual } from 'node:crypto'
import { SIGNED_WINDOW_SECONDS } from '@skep/wire/crypto/signing.ts'
import {
  type CredentialLookup,
  credentialKeys,
  credentialsRevision,
  KIND_KEY as KEY_RECORD,
} from '../../swarm/credentials/credentials.ts'
import type { Store } from '../../swarm/table/store.ts'
import { keySecret, MAC_BYTES } from './passkey.ts'
import { type PresentedCredential, SIGNATURE } from './presented-credential.ts'
import {
  ADMITTED,
  BAD_SIGNATURE,
  CLOCK_SKEW,
  INVALID_CREDENTIAL,
  REPLAYED,
  TOO_MANY_SIGNED_REQUESTS,
} from './rejections.ts'

/** Maximum number of derived key secrets cached per thread. */
const MAX_CACHED_SECRETS = 4096
/**
 * Maximum number of remembered nonces, at about 100 bytes each. Enough for 1,000 signed requests per second.
 */
const MAX_NONCES = 262_144
/** One client key may use at most 1/KEY_SHARE_DIVISOR of the nonce cache. */
const KEY_SHARE_DIVISOR = 4

export class SignatureVerifier {
  private readonly store: Store
  private readonly lookup: CredentialLookup
  private secretsByKeyNumber = new Map<number, Buffer>()
  private cachedSecretsRevision = -1
  /** Maps each nonce to the Unix time after which it can be dropped, in order of arrival. */
  private readonly nonces = new Map<string, number>()
  /** Number of remembered nonces for each client key, by the key's record number. */
  private readonly nonceCountsByKey = new Map<number, number>()
  private readonly maxNonces: number

  /** `lookup` is a reusable reader of credential records. Every verification overwrites its fields. */
  constructor(store: Store, lookup: CredentialLookup, maxNonces = MAX_NONCES) {
    this.store = store
    this.lookup = lookup
    this.maxNonces = maxNonces
  }

  /** Verifies a signature. Returns ADMITTED or a rejection code (rejections.ts). */
  verify({ kind, number, mac, data, atSeconds, nonce }: PresentedCredential, nowSeconds: number): number {
    const { lookup } = this
    if (kind !== SIGNATURE) return INVALID_CREDENTIAL
    if (nonce !== '' && Math.abs(nowSeconds - atSeconds) > SIGNED_WINDOW_SECONDS) return CLOCK_SKEW
    if (!lookup.find(number) || lookup.kind !== KEY_RECORD) return BAD_SIGNATURE
    if (lookup.expirySeconds !== 0 && lookup.expirySeconds <= nowSeconds) return BAD_SIGNATURE
    const secret = this.secretOf(number)
    if (secret === null) return BAD_SIGNATURE
    const code = createHmac('sha256', secret).update(data).digest().subarray(0, MAC_BYTES)
    if (!timingSafeEqual(code, new Uint8Array(mac.buffer))) return BAD_SIGNATURE
    return nonce === '' ? ADMITTED : this.rememberNonce(number, nonce, nowSeconds)
  }

  private secretOf(number: number): Buffer | null {
    const revision = credentialsRevision(this.store)
    if (revision !== this.cachedSecretsRevision || this.secretsByKeyNumber.size >= MAX_CACHED_SECRETS)
      this.secretsByKeyNumber = new Map()
    this.cachedSecretsRevision = revision
    const cached = this.secretsByKeyNumber.get(number)
    if (cached !== undefined) return cached
    const { clientSecret: secret } = credentialKeys(this.store)
    if (secret === null) return null
    const derived = keySecret(secret, number)
    this.secretsByKeyNumber.set(number, derived)
    return derived
  }

  private rememberNonce(number: number, nonce: string, nowSeconds: number): number {
    const { nonces, maxNonces } = this
    for (const [old, untilSeconds] of nonces) {
      if (untilSeconds >= nowSeconds) break
      nonces.delete(old)
      this.adjustNonceCount(Number.parseInt(old, 10), -1)
    }
    const nonceKey = `${number}.${nonce}`
    if (nonces.has(nonceKey)) return REPLAYED
    const usedByKey = this.nonceCountsByKey.get(number) ?? 0
    if (nonces.size >= maxNonces || usedByKey >= maxNonces / KEY_SHARE_DIVISOR)
      return TOO_MANY_SIGNED_REQUESTS
    // A request with the furthest allowed future timestamp stays valid for twice the window.
    nonces.set(nonceKey, nowSeconds + 2 * SIGNED_WINDOW_SECONDS)
    this.adjustNonceCount(number, 1)
    return ADMITTED
  }

  private adjustNonceCount(number: number, by: number): void {
    const count = (this.nonceCountsByKey.get(number) ?? 0) + by
    if (count === 0) this.nonceCountsByKey.delete(number)
    else this.nonceCountsByKey.set(number, count)
  }
}

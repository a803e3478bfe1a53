// Verifies requests that agents sign with a client key (lib/wire/crypto/signing.ts). The key must exist and
// be unexpired, the MAC must match, the timestamp must be within the window, and the nonce must be new. Each
// replica remembers nonces for as long as they could be replayed. Requests are rejected while the nonce cache
// is full. Each key may use only a share of the cache, so it cannot lock out the others.

import { createHmac, timingSafeEqual } from 'node:crypto'
import { SIGNED_WINDOW_SECONDS } from '@skep/wire/crypto/signing.ts'
import { shrinkingShareOf } from '../../swarm/accounting/shrinking-share.ts'
import {
  type CredentialLookup,
  credentialsRevision,
  readSigningKeys,
} from '../../swarm/credentials/credentials.ts'
import type { Store } from '../../swarm/table/store.ts'
import { deriveClientKeySecret, MAC_LENGTH_BYTES } from './passkey.ts'
import { CREDENTIAL_KIND_SIGNATURE, type PresentedCredential } from './presented-credential.ts'
import type { AuthResult } from './rejections.ts'

/** Maximum number of derived key secrets cached per thread. */
const MAX_CACHED_SECRETS = 4096
/**
 * Maximum number of remembered nonces, at about 100 bytes each. Enough for 1,000 signed requests per second.
 */
const MAX_REMEMBERED_NONCES = 262_144

export class SignatureVerifier {
  private readonly store: Store
  private readonly credentialLookup: CredentialLookup
  private secrets = new Map<number, Buffer>()
  private cachedRevision = -1
  /** Maps each nonce to the Unix time after which it can be dropped, in order of arrival. */
  private readonly expirySecondsByNonce = new Map<string, number>()
  /** Number of remembered nonces for each client key, by the key's record number. */
  private readonly nonceCountsByClientKey = new Map<number, number>()
  private readonly maxRememberedNonces: number

  /** `lookup` is a reusable reader of credential records. Every verification overwrites its fields. */
  constructor(store: Store, lookup: CredentialLookup, maxNonces = MAX_REMEMBERED_NONCES) {
    this.store = store
    this.credentialLookup = lookup
    this.maxRememberedNonces = maxNonces
  }

  /** Verifies a signature. Returns 'accepted' or an AuthFailure (rejections.ts). */
  verify(
    { kind, credentialNumber, mac, signedBytes, signedAtUnixSeconds, nonce }: PresentedCredential,
    nowSeconds: number,
  ): AuthResult {
    const { credentialLookup } = this
    if (kind !== CREDENTIAL_KIND_SIGNATURE) return 'invalid credential'
    if (nonce !== '' && Math.abs(nowSeconds - signedAtUnixSeconds) > SIGNED_WINDOW_SECONDS)
      return 'clock skew'
    if (!credentialLookup.loadByNumber(credentialNumber) || credentialLookup.record.kind !== 'key')
      return 'bad signature'
    const { expirySeconds } = credentialLookup.record
    if (expirySeconds !== 0 && expirySeconds <= nowSeconds) return 'bad signature'
    const secret = this.clientKeySecretOf(credentialNumber)
    if (secret === null) return 'bad signature'
    const code = createHmac('sha256', secret).update(signedBytes).digest().subarray(0, MAC_LENGTH_BYTES)
    if (!timingSafeEqual(code, new Uint8Array(mac.buffer))) return 'bad signature'
    return nonce === '' ? 'accepted' : this.checkNonce(credentialNumber, nonce, nowSeconds)
  }

  /** Returns the secret of the client key that was just looked up. */
  private clientKeySecretOf(clientKeyNumber: number): Buffer | null {
    const revision = credentialsRevision(this.store)
    if (revision !== this.cachedRevision || this.secrets.size >= MAX_CACHED_SECRETS) this.secrets = new Map()
    this.cachedRevision = revision
    const cached = this.secrets.get(clientKeyNumber)
    if (cached !== undefined) return cached
    const { clientKeySecret: secret } = readSigningKeys(this.store)
    if (secret === null) return null
    const derived = deriveClientKeySecret(secret, this.credentialLookup.record)
    this.secrets.set(clientKeyNumber, derived)
    return derived
  }

  private checkNonce(clientKeyNumber: number, nonce: string, nowSeconds: number): AuthResult {
    const { expirySecondsByNonce, maxRememberedNonces } = this
    for (const [old, untilSeconds] of expirySecondsByNonce) {
      if (untilSeconds >= nowSeconds) break
      expirySecondsByNonce.delete(old)
      this.adjustNonceCount(Number.parseInt(old, 10), -1)
    }
    const nonceKey = `${clientKeyNumber}.${nonce}`
    if (expirySecondsByNonce.has(nonceKey)) return 'replayed nonce'
    const usedByKey = this.nonceCountsByClientKey.get(clientKeyNumber) ?? 0
    if (
      expirySecondsByNonce.size >= maxRememberedNonces ||
      usedByKey >=
        shrinkingShareOf(maxRememberedNonces, this.expirySecondsByNonce.size, maxRememberedNonces / 4096)
    )
      return 'too many nonces'
    // Remember the nonce for twice the allowed clock skew, because a request whose timestamp is in the future
    // can be replayed for that long.
    expirySecondsByNonce.set(nonceKey, nowSeconds + 2 * SIGNED_WINDOW_SECONDS)
    this.adjustNonceCount(clientKeyNumber, 1)
    return 'accepted'
  }

  private adjustNonceCount(clientKeyNumber: number, by: number): void {
    const count = (this.nonceCountsByClientKey.get(clientKeyNumber) ?? 0) + by
    if (count === 0) this.nonceCountsByClientKey.delete(clientKeyNumber)
    else this.nonceCountsByClientKey.set(clientKeyNumber, count)
  }
}

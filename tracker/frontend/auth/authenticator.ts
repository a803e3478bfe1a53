// Authenticates requests when passkeys are enabled (the `passkeys` setting). Each thread has one
// authenticator, which all its front ends use. Checking a passkey takes one lookup in the replicated table
// and one comparison: its MAC is cached per thread until any credential changes. Valid and invalid passkeys
// take the same time to check.

import { randomFillSync } from 'node:crypto'
import {
  CredentialLookup,
  credentialKeys,
  credentialsRevision,
  KIND_PASSKEY as PASSKEY_RECORD,
  PASSKEYS_REQUIRED,
  passkeyMode,
} from '../../swarm/credentials/credentials.ts'
import { HAS_PASSKEY, KIND_MASK, LEAVE, WORD_PASSKEY } from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import { passkeyMac } from './passkey.ts'
import { NO_CREDENTIAL, PASSKEY, type PresentedCredential } from './presented-credential.ts'
import {
  ADMITTED,
  INVALID_CREDENTIAL,
  MISSING_CREDENTIAL,
  PASSKEY_PEER_LIMIT,
  WRONG_TORRENT,
} from './rejections.ts'
import { SignatureVerifier } from './signatures.ts'

/** The low 16 bits of a credential number are its slot in the table. */
const CREDENTIAL_SLOTS = 0x10000
/**
 * 32-bit words per MAC cache entry: revision of the credentials, credential number, MAC under the current key
 * (4), MAC under the previous key (4).
 */
const CACHE_ENTRY_WORDS = 10

export class Authenticator {
  /**
   * Record number of the passkey or client key that `authenticate` last admitted, or 0 if there was none.
   */
  credentialNumber = 0
  private readonly store: Store
  private readonly lookup: CredentialLookup
  private readonly signatures: SignatureVerifier
  /**
   * MAC cache, indexed by slot and allocated on first use. One extra entry holds random MACs, against which
   * unknown passkeys are compared.
   */
  private macCache = new Int32Array(0)
  private readonly now: () => number
  private nowSeconds = 0

  /** `now` returns the local Unix time in milliseconds. It determines when passkeys expire. */
  constructor(store: Store, now: () => number = Date.now) {
    this.store = store
    this.now = now
    this.lookup = new CredentialLookup(store)
    this.signatures = new SignatureVerifier(store, this.lookup)
    this.refresh()
  }

  /** Updates the cached time that credentials' expiry is checked against. Call at least twice per second. */
  refresh(): void {
    this.nowSeconds = Math.floor(this.now() / 1000)
  }

  /** The passkey mode: off, optional or required. If passkeys are off, callers can skip authentication. */
  get mode(): number {
    return passkeyMode(this.store)
  }

  private allocateCache(): void {
    this.macCache = new Int32Array((CREDENTIAL_SLOTS + 1) * CACHE_ENTRY_WORDS)
    randomFillSync(this.macCache, CREDENTIAL_SLOTS * CACHE_ENTRY_WORDS)
  }

  /**
   * Authenticates a request for `count` torrents whose info_hashes are at words[at..]. Returns ADMITTED or a
   * rejection code (rejections.ts).
   */
  authenticate(credential: PresentedCredential, words: Int32Array, at: number, count = 1): number {
    this.credentialNumber = 0
    if (credential.kind === NO_CREDENTIAL)
      return this.mode === PASSKEYS_REQUIRED ? MISSING_CREDENTIAL : ADMITTED
    if (credential.kind === PASSKEY) return this.checkPasskey(credential, words, at, count)
    const result = this.signatures.verify(credential, this.nowSeconds)
    if (result === ADMITTED) this.credentialNumber = credential.number
    return result
  }

  private checkPasskey(
    { number, mac }: PresentedCredential,
    words: Int32Array,
    at: number,
    count: number,
  ): number {
    if (this.macCache.length === 0) this.allocateCache()
    const { lookup, macCache } = this
    const found = lookup.find(number) && lookup.kind === PASSKEY_RECORD
    const k = found ? this.cacheOffset(number) : CREDENTIAL_SLOTS * CACHE_ENTRY_WORDS
    let now = 0
    let before = 0
    for (let i = 0; i < 4; i++) {
      now |= macCache[k + 2 + i]! ^ mac[i]!
      before |= macCache[k + 6 + i]! ^ mac[i]!
    }
    if (now !== 0 && before !== 0) return INVALID_CREDENTIAL
    if (lookup.expirySeconds !== 0 && lookup.expirySeconds <= this.nowSeconds) return INVALID_CREDENTIAL
    if (!lookup.allTorrents && !this.matchesTorrent(words, at, count)) return WRONG_TORRENT
    this.credentialNumber = number
    return ADMITTED
  }

  private matchesTorrent(words: Int32Array, at: number, count: number): boolean {
    const { infoHash } = this.lookup
    let other = 0
    for (let i = 0; i < count * 5; i++) other |= words[at + i]! ^ infoHash[i % 5]!
    return other === 0 && count > 0
  }

  /**
   * Returns the offset in `macCache` of the passkey that was just looked up, and refreshes the entry if it is
   * stale.
   */
  private cacheOffset(number: number): number {
    const { macCache, store } = this
    const k = (number % CREDENTIAL_SLOTS) * CACHE_ENTRY_WORDS
    const revision = credentialsRevision(store)
    if (macCache[k] !== revision || macCache[k + 1] !== (number | 0)) this.cacheMacs(k, number, revision)
    return k
  }

  private cacheMacs(k: number, number: number, revision: number): void {
    const { macCache, lookup } = this
    const { generation, passkeyKey, previousPasskeyKey } = credentialKeys(this.store)
    const { expirySeconds } = lookup
    const infoHash = lookup.allTorrents ? null : new Uint8Array(lookup.infoHash.slice().buffer)
    for (const [i, key] of [passkeyKey, previousPasskeyKey].entries()) {
      const code = k + 2 + i * 4
      if (key === null) randomFillSync(macCache, code, 4)
      else {
        const mac = passkeyMac({ key, generation: generation - i, number, expirySeconds, infoHash })
        macCache.set(new Int32Array(Uint8Array.from(mac).buffer), code)
      }
    }
    macCache[k] = revision
    macCache[k + 1] = number
  }

  /**
   * Checks the outcome after the change at words[at..] (change.ts) has been applied. `known` is true if its
   * peer is in the table. Returns a rejection code if the state machine did not store the peer because of a
   * passkey rule, and ADMITTED otherwise.
   */
  checkAfterCommit(words: Int32Array, at: number, known: boolean): number {
    const word0 = words[at]!
    if (known || (word0 & KIND_MASK) === LEAVE) return ADMITTED
    if ((word0 & HAS_PASSKEY) === 0) return this.mode === PASSKEYS_REQUIRED ? MISSING_CREDENTIAL : ADMITTED
    const { lookup } = this
    if (!lookup.find(words[at + WORD_PASSKEY]!)) return INVALID_CREDENTIAL
    return lookup.maxPeers !== 0 && lookup.peers >= lookup.maxPeers ? PASSKEY_PEER_LIMIT : ADMITTED
  }
}

// Authenticates requests when passkeys are enabled (the `passkeys` setting). Each announce pipeline has one
// authenticator. Checking a passkey that Skep issued takes one lookup in the
// replicated table and one comparison, because its MAC is cached per thread until the signing key is rotated.
// An imported passkey is hashed and looked up by its hash. In both cases, the time does not reveal how much
// of a passkey is correct.
//
// Only front ends check a passkey's expiry. It needs the local clock, and cluster time is not a calendar.

import { randomFillSync } from 'node:crypto'
import { SessionFinder } from '../../swarm/accounting/session-finder.ts'
import {
  CredentialLookup,
  readSigningKeys,
  tryFindImportedPasskeyNumber,
} from '../../swarm/credentials/credentials.ts'
import { hashPasskeyWords, PASSKEY_HASH_WORDS } from '../../swarm/credentials/passkey-hash.ts'
import { int32, words } from '../../swarm/records/fields.ts'
import { defineRecord } from '../../swarm/records/record.ts'
import {
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_PASSKEY_OFFSET,
  HAS_PASSKEY_FLAG,
  hasPortZero,
  isLeave,
} from '../../swarm/table/change.ts'
import type { Settings } from '../../swarm/table/settings.ts'
import type { Store } from '../../swarm/table/store.ts'
import { passkeyMac } from './passkey.ts'
import { CREDENTIAL_KIND_PASSKEY, NO_CREDENTIAL, type PresentedCredential } from './presented-credential.ts'
import type { AuthResult } from './rejections.ts'
import { SignatureVerifier } from './signatures.ts'

const MAC_WORDS = 4
const CACHED_MACS = defineRecord({
  /** Changes whenever the MACs of the same passkey number may have changed. */
  tag: int32,
  passkeyNumber: int32,
  current: words(MAC_WORDS),
  /** Under the previous signing key. */
  previous: words(MAC_WORDS),
})
const MAC_CACHE_ENTRY_WORDS = CACHED_MACS.wordCount
// Each announce with a passkey reads these fields, and a view of a MAC would allocate.
const CACHED = CACHED_MACS.offsets

export class Authenticator {
  /**
   * Record number of the passkey or client key that `authenticate` last admitted, or 0 if there was none.
   */
  lastAdmittedCredentialId = 0
  private readonly store: Store
  private readonly credentialLookup: CredentialLookup
  private readonly sessions: SessionFinder
  private readonly signatureVerifier: SignatureVerifier
  /**
   * Cache of the expected MAC of each passkey by table slot, which grows as needed. The first entry holds
   * random MACs, so that checking an unknown passkey takes as long as checking a known one.
   */
  private macCache = randomFillSync(new Int32Array(MAC_CACHE_ENTRY_WORDS))
  private readonly passkeyHash = new Int32Array(PASSKEY_HASH_WORDS)
  private readonly unixTimeMs: () => number
  private cachedUnixSeconds = 0

  /** `now` returns the local Unix time in milliseconds. It determines when passkeys expire. */
  constructor(store: Store, now: () => number = Date.now) {
    this.store = store
    this.unixTimeMs = now
    this.credentialLookup = new CredentialLookup(store)
    this.sessions = new SessionFinder(store)
    this.signatureVerifier = new SignatureVerifier(store, this.credentialLookup)
    this.refreshClock()
  }

  /** Updates the cached time that credentials' expiry is checked against. */
  refreshClock(): void {
    this.cachedUnixSeconds = Math.floor(this.unixTimeMs() / 1000)
  }

  /** The passkey mode: off, optional or required. If passkeys are off, callers can skip authentication. */
  get passkeyMode(): Settings['passkeys'] {
    return this.store.control.passkeys
  }

  /** True if the change record that begins with `word0` has no passkey, although one is required. */
  lacksRequiredPasskey(word0: number): boolean {
    return (word0 & HAS_PASSKEY_FLAG) === 0 && this.passkeyMode === 'required'
  }

  /**
   * Authenticates a request for `count` torrents whose info_hashes are at words[at..]. Returns 'accepted'
   * or an AuthFailure (rejections.ts).
   */
  authenticate(credential: PresentedCredential, words: Int32Array, at: number, count = 1): AuthResult {
    this.lastAdmittedCredentialId = 0
    if (credential.kind === NO_CREDENTIAL)
      return this.passkeyMode === 'required' ? 'missing credential' : 'accepted'
    if (credential.kind === CREDENTIAL_KIND_PASSKEY) return this.checkPasskey(credential, words, at, count)
    const result = this.signatureVerifier.verify(credential, this.cachedUnixSeconds)
    if (result === 'accepted') this.lastAdmittedCredentialId = credential.credentialNumber
    return result
  }

  private checkPasskey(
    credential: PresentedCredential,
    words: Int32Array,
    at: number,
    count: number,
  ): AuthResult {
    const { credentialLookup } = this
    // An imported passkey can have the format of an issued one by chance.
    if (!this.loadIssuedPasskey(credential)) return this.checkImportedPasskey(credential)
    const { expirySeconds } = credentialLookup.record
    if (expirySeconds !== 0 && expirySeconds <= this.cachedUnixSeconds) return 'invalid credential'
    if (!credentialLookup.isValidForAllTorrents && !this.passkeyCoversTorrents(words, at, count))
      return 'other torrent'
    this.lastAdmittedCredentialId = credentialLookup.record.number
    return 'accepted'
  }

  /** Loads a passkey's record into `credentialLookup`. Returns true if this cluster signed the passkey. */
  private loadIssuedPasskey({ hasIssuedFormat, credentialNumber, mac }: PresentedCredential): boolean {
    if (!hasIssuedFormat) return false
    const lookup = this.credentialLookup
    const found =
      lookup.loadByNumber(credentialNumber) && lookup.record.kind === 'passkey' && !lookup.record.isImported
    const k = found ? this.macCacheOffsetOf(credentialNumber) : 0
    const { macCache } = this
    let now = 0
    let before = 0
    for (let i = 0; i < MAC_WORDS; i++) {
      now |= macCache[k + CACHED.current + i]! ^ mac[i]!
      before |= macCache[k + CACHED.previous + i]! ^ mac[i]!
    }
    return (now === 0 || before === 0) && found
  }

  /** Checks a passkey against the imported ones, which never expire and are valid for all torrents. */
  private checkImportedPasskey({ passkeyWords, passkeyLength }: PresentedCredential): AuthResult {
    const { store, passkeyHash, credentialLookup } = this
    if (store.control.committedImports === 0) return 'invalid credential'
    hashPasskeyWords(passkeyWords, passkeyLength, passkeyHash)
    let number = tryFindImportedPasskeyNumber(store, passkeyHash)
    if (number === 0 && credentialLookup.loadByPasskeyHash(passkeyHash) && !credentialLookup.isStaged)
      number = credentialLookup.record.number
    this.lastAdmittedCredentialId = number
    return number === 0 ? 'invalid credential' : 'accepted'
  }

  private passkeyCoversTorrents(words: Int32Array, at: number, count: number): boolean {
    const { infoHash } = this.credentialLookup
    let other = 0
    for (let i = 0; i < count * 5; i++) other |= words[at + i]! ^ infoHash[i % 5]!
    return other === 0 && count > 0
  }

  /**
   * Returns the offset in `macCache` of the passkey that was just looked up, and refreshes the
   * entry if it is stale.
   */
  private macCacheOffsetOf(passkeyNumber: number): number {
    const k = (this.credentialLookup.slot + 1) * MAC_CACHE_ENTRY_WORDS
    if (k >= this.macCache.length) {
      const larger = new Int32Array(2 * k)
      larger.set(this.macCache)
      this.macCache = larger
    }
    const cache = this.macCache
    const { control } = this.store
    // After shard 0 has lost changes, it issues the same generations and numbers again.
    const tag = control.signingKeyGeneration ^ control.configEpoch ^ this.credentialLookup.record.salt
    if (cache[k + CACHED.tag] !== tag || cache[k + CACHED.passkeyNumber] !== (passkeyNumber | 0)) {
      this.computeAndCacheMacs(k, passkeyNumber)
      cache[k + CACHED.tag] = tag
      cache[k + CACHED.passkeyNumber] = passkeyNumber
    }
    return k
  }

  private computeAndCacheMacs(k: number, passkeyNumber: number): void {
    const { macCache, credentialLookup } = this
    const { generation, signingKey, previousSigningKey } = readSigningKeys(this.store)
    const { salt, expirySeconds } = credentialLookup.record
    const infoHash = credentialLookup.isValidForAllTorrents
      ? null
      : new Uint8Array(credentialLookup.infoHash.slice().buffer)
    for (const [i, key] of [signingKey, previousSigningKey].entries()) {
      const code = k + (i === 0 ? CACHED.current : CACHED.previous)
      if (key === null) randomFillSync(macCache, code, MAC_WORDS)
      else {
        const mac = passkeyMac({
          signingKey: key,
          keyGeneration: generation - i,
          number: passkeyNumber,
          salt,
          expirySeconds,
          infoHash,
        })
        macCache.set(new Int32Array(Uint8Array.from(mac).buffer), code)
      }
    }
  }

  /**
   * Checks the change record at words[at..], which another replica has authenticated, against this replica's
   * state. Returns an AuthFailure if its credential was revoked or one is now required.
   */
  reauthenticateChange(words: Int32Array, at: number): AuthResult {
    const word0 = words[at]!
    if (this.passkeyMode === 'off' || isLeave(word0)) return 'accepted'
    if ((word0 & HAS_PASSKEY_FLAG) === 0)
      return this.passkeyMode === 'required' ? 'missing credential' : 'accepted'
    return this.credentialLookup.loadByNumber(words[at + CHANGE_PASSKEY_OFFSET]!)
      ? 'accepted'
      : 'invalid credential'
  }

  /** True if the change record at words[at] has a passkey with a peer limit. */
  hasPeerLimit(words: Int32Array, at: number): boolean {
    return (
      (words[at]! & HAS_PASSKEY_FLAG) !== 0 &&
      this.credentialLookup.loadByNumber(words[at + CHANGE_PASSKEY_OFFSET]!) &&
      this.credentialLookup.record.maxPeers !== 0
    )
  }

  /**
   * Called after the announce at words[at..] (change.ts) was committed. Returns an AuthFailure if a passkey
   * rule kept its peer out of the swarm, and 'accepted' otherwise.
   */
  resultAfterCommit(words: Int32Array, at: number, isPeerInSwarm: boolean): AuthResult {
    const word0 = words[at]!
    if (isPeerInSwarm || isLeave(word0)) return 'accepted'
    if ((word0 & HAS_PASSKEY_FLAG) === 0)
      return this.passkeyMode === 'required' ? 'missing credential' : 'accepted'
    const { credentialLookup } = this
    if (!credentialLookup.loadByNumber(words[at + CHANGE_PASSKEY_OFFSET]!)) return 'invalid credential'
    const { maxPeers } = credentialLookup.record
    if (maxPeers === 0 || hasPortZero(word0)) return 'accepted'
    // A full table also keeps a peer out of the swarm.
    return this.sessions.isPeerLimitTaken(words, at + CHANGE_INFO_HASH_OFFSET, maxPeers)
      ? 'peer limit'
      : 'accepted'
  }
}

// Passkey checks for WebSocket clients. A connection has one passkey, from its URL, which is checked for
// every message. Signatures are not supported, because browsers have no client keys.

import { Authenticator } from '../../announce/auth/authenticator.ts'
import type { PresentedCredential } from '../../announce/auth/presented-credential.ts'
import { AUTH_ACCEPTED, AUTH_FAILURE_MESSAGES } from '../../announce/auth/rejections.ts'
import { PASSKEYS_OFF } from '../../swarm/credentials/credentials.ts'
import {
  CHANGE_PASSKEY_OFFSET,
  CHANGE_PEER_DETAILS_OFFSET,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
} from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { AnnouncedState } from './connection/peer-registry.ts'

export class WebPasskeys {
  private readonly authenticator: Authenticator

  constructor(store: Store) {
    this.authenticator = new Authenticator(store)
  }

  /** The number of the most recently authenticated passkey, or 0. */
  get admittedCredentialNumber(): number {
    return this.authenticator.admittedCredentialNumber
  }

  reloadCredentials(): void {
    this.authenticator.refreshClock()
  }

  /**
   * Authenticates a request for these 20-character info_hashes. Returns the failure message, or '' if it is
   * admitted.
   */
  rejectionReason(credential: PresentedCredential, infoHashes: readonly string[]): string {
    const { authenticator } = this
    if (authenticator.passkeyMode === PASSKEYS_OFF) return ''
    const words = new Int32Array(infoHashes.length * 5)
    Buffer.from(words.buffer).write(infoHashes.join(''), 'latin1')
    return AUTH_FAILURE_MESSAGES[authenticator.authenticate(credential, words, 0, infoHashes.length)]!
  }

  /**
   * Adds the most recently authenticated passkey, the peer_id and the transfer totals to a change record
   * (change.ts).
   */
  writePasskeyAndPeerDetails(
    record: Int32Array,
    peerId: Uint8Array,
    { downloadedBytes, uploadedBytes }: AnnouncedState,
  ): void {
    const { authenticator } = this
    if (authenticator.passkeyMode === PASSKEYS_OFF || authenticator.lastAdmittedCredentialId === 0) return
    const bytes = Buffer.from(record.buffer, record.byteOffset + CHANGE_PEER_DETAILS_OFFSET * 4)
    record[0]! |= HAS_PEER_DETAILS_FLAG | HAS_PASSKEY_FLAG
    record[CHANGE_PASSKEY_OFFSET] = authenticator.lastAdmittedCredentialId
    bytes.set(peerId)
    bytes.writeBigUInt64BE(BigInt(downloadedBytes), 24)
    bytes.writeBigUInt64BE(BigInt(uploadedBytes), 40)
  }

  /**
   * Call after an announce was committed. Returns the failure message if its peer was not stored because of
   * its passkey, or '' otherwise.
   */
  rejectionReasonAfterCommit(words: Int32Array, at: number, known: boolean): string {
    const { authenticator } = this
    return AUTH_FAILURE_MESSAGES[
      authenticator.passkeyMode === PASSKEYS_OFF
        ? AUTH_ACCEPTED
        : authenticator.resultAfterCommit(words, at, known)
    ]!
  }
}

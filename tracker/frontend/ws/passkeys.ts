// Passkey checks for WebSocket clients. A connection has one passkey, from its URL, which is checked for
// every message. Signatures are not supported, because browsers have no client keys.

import { Gate } from '../auth/authenticator.ts'
import { ADMITTED, AUTH_FAILURE_MESSAGES } from '../auth/rejections.ts'
import type { PresentedCredential } from '../auth/presented-credential.ts'
import { DETAILS, HAS_PASSKEY, WORD_DETAILS, WORD_PASSKEY } from '../../swarm/table/change.ts'
import { PASSKEYS_OFF } from '../../swarm/credentials/credentials.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { AnnouncedState } from './connection/peer-registry.ts'

export class WebPasskeys {
  private readonly gate: Gate

  constructor(store: Store) {
    this.gate = new Gate(store)
  }

  refresh(): void {
    this.gate.refresh()
  }

  /**
   * Authenticates a request for these 20-character info_hashes. Returns the failure message, or '' if it is
   * admitted.
   */
  refusal(credential: PresentedCredential, infoHashes: readonly string[]): string {
    const { gate } = this
    if (gate.mode === PASSKEYS_OFF) return ''
    const words = new Int32Array(infoHashes.length * 5)
    Buffer.from(words.buffer).write(infoHashes.join(''), 'latin1')
    return AUTH_FAILURE_MESSAGES[gate.judge(credential, words, 0, infoHashes.length)]!
  }

  /**
   * Adds the most recently authenticated passkey, the peer_id and the transfer totals to a change record
   * (change.ts).
   */
  sign(record: Int32Array, peerId: Uint8Array, { downloadedBytes, uploadedBytes }: AnnouncedState): void {
    const { gate } = this
    if (gate.mode === PASSKEYS_OFF || gate.number === 0) return
    const bytes = Buffer.from(record.buffer, record.byteOffset + WORD_DETAILS * 4)
    record[0]! |= DETAILS | HAS_PASSKEY
    record[WORD_PASSKEY] = gate.number
    bytes.set(peerId)
    bytes.writeBigUInt64BE(BigInt(downloadedBytes), 24)
    bytes.writeBigUInt64BE(BigInt(uploadedBytes), 40)
  }

  /** Like `Gate.afterwards`, but returns the failure message, or '' if there is none. */
  afterwards(words: Int32Array, at: number, known: boolean): string {
    const { gate } = this
    return AUTH_FAILURE_MESSAGES[gate.mode === PASSKEYS_OFF ? ADMITTED : gate.afterwards(words, at, known)]!
  }
}

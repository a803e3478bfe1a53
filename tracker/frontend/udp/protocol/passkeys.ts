// Reads passkeys and signatures from UDP announces. They are in the path and query of the tracker URL, which
// clients append as BEP 41 options. It is used only if passkeys are enabled, and checking a passkey allocates
// nothing. BEP 41 does not cover scrapes, so those cannot carry a passkey.

import { ANNOUNCE_BYTES } from '@skep/wire/tracker/udp-tracker.ts'
import type { Authenticator } from '../../../announce/auth/authenticator.ts'
import { PresentedCredential } from '../../../announce/auth/presented-credential.ts'
import {
  AUTH_FAILURE_MESSAGES,
  MISSING_CREDENTIAL,
  PASSKEY_NOT_SENT_OVER_UDP,
} from '../../../announce/auth/rejections.ts'
import { PASSKEYS_OFF } from '../../../swarm/credentials/credentials.ts'
import { Announcer } from '../../../swarm/queries/announce.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_PASSKEY_OFFSET,
  HAS_PASSKEY_FLAG,
  HAS_PEER_DETAILS_FLAG,
  IPV6_FLAG,
} from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { type Inbox, MAX_DATAGRAM_BYTES } from '../socket/slots.ts'

/** BEP 41 option types. */
const OPTION_END = 0
const OPTION_NOP = 1
const OPTION_URL_DATA = 2

/** The authentication failure messages as UTF-8 bytes, indexed by rejection code. */
export const ENCODED_AUTH_FAILURE_MESSAGES: readonly Uint8Array[] = AUTH_FAILURE_MESSAGES.map((text) =>
  new TextEncoder().encode(text),
)

const NO_PEERS = new Uint16Array(0)

export class UdpPasskeyChecker {
  private readonly authenticator: Authenticator
  private readonly credential = new PresentedCredential()
  private readonly urlDataBuffer = new Uint8Array(MAX_DATAGRAM_BYTES)
  private readonly store: Store
  private readonly announcer: Announcer
  /** The start of a change record, up to its info_hash. */
  private readonly lookupRecord = new Int32Array(CHANGE_INFO_HASH_OFFSET + 5)

  constructor(store: Store, authenticator: Authenticator) {
    this.store = store
    this.announcer = new Announcer(store, 0)
    this.authenticator = authenticator
  }

  /** Authenticates the announce in slot `i`. Returns a result code from auth/rejections.ts. */
  authenticate(inbox: Inbox, i: number): number {
    const { bytes, words, strideWords, lengths } = inbox
    const from = i * strideWords * 4
    const options = from + ANNOUNCE_BYTES
    const datagramEnd = from + lengths[i * 16 + 14]!
    // Clients send a short URL as a single option, which can be parsed without copying it.
    const firstOptionEnd = options + 2 + bytes[options + 1]!
    const isSingleOption =
      bytes[options] === OPTION_URL_DATA &&
      (firstOptionEnd === datagramEnd ||
        (firstOptionEnd < datagramEnd && bytes[firstOptionEnd] === OPTION_END))
    const start = isSingleOption ? options + 2 : 0
    const end = isSingleOption ? firstOptionEnd : this.collectUrlDataOptions(bytes, options, datagramEnd)
    const url = isSingleOption ? bytes : this.urlDataBuffer
    this.credential.parseBep41UrlData(url, end, bytes, from, ANNOUNCE_BYTES, start)
    const reason = this.authenticator.authenticate(this.credential, words, i * strideWords + 4)
    return reason === MISSING_CREDENTIAL && end === start ? PASSKEY_NOT_SENT_OVER_UDP : reason
  }

  /**
   * True if the sender of the announce in slot `i` is stored in its swarm, with the announced port. `a0` to
   * `a3` are the words of its address.
   */
  isSenderInSwarm(
    inbox: Inbox,
    i: number,
    a0: number,
    a1: number,
    a2: number,
    a3: number,
    v6: boolean,
  ): boolean {
    const { lookupRecord, announcer } = this
    const w = i * inbox.strideWords
    lookupRecord[0] = (inbox.payloadUint16[w * 2 + 48]! << 16) | (v6 ? IPV6_FLAG : 0)
    lookupRecord[CHANGE_ADDRESS_OFFSET] = a0
    lookupRecord[CHANGE_ADDRESS_OFFSET + 1] = a1
    lookupRecord[CHANGE_ADDRESS_OFFSET + 2] = a2
    lookupRecord[CHANGE_ADDRESS_OFFSET + 3] = a3
    for (let j = 0; j < 5; j++) lookupRecord[CHANGE_INFO_HASH_OFFSET + j] = inbox.words[w + 4 + j]!
    return announcer.buildResponse(lookupRecord, 0, 0, 1, NO_PEERS, 0) && announcer.isClientInSwarm
  }

  /**
   * Copies peer_id, key and transfer totals from the announce at words[w..] to the change record at
   * ring[at..], with the number of the last authenticated passkey. Returns the record flags that say which of
   * these fields are valid.
   */
  copyPeerDetails(ring: Int32Array, at: number, words: Int32Array, w: number): number {
    for (let j = 0; j < 5; j++) ring[at + 11 + j] = words[w + 9 + j]!
    ring[at + 16] = words[w + 22]!
    for (let j = 0; j < 6; j++) ring[at + 17 + j] = words[w + 14 + j]!
    const { authenticator } = this
    const number = authenticator.passkeyMode === PASSKEYS_OFF ? 0 : authenticator.lastAdmittedCredentialId
    ring[at + CHANGE_PASSKEY_OFFSET] = number
    if (number !== 0) return HAS_PEER_DETAILS_FLAG | HAS_PASSKEY_FLAG
    return this.store.buffers.limits.details ? HAS_PEER_DETAILS_FLAG : 0
  }

  /**
   * Concatenates all URLData options (BEP 41) into `urlDataBuffer` and returns their total length. A
   * truncated option is ignored.
   */
  private collectUrlDataOptions(bytes: Uint8Array, from: number, end: number): number {
    const { urlDataBuffer } = this
    let length = 0
    for (let at = from; at < end && bytes[at] !== OPTION_END; ) {
      const type = bytes[at++]!
      if (type === OPTION_NOP) continue
      const next = at + 1 + bytes[at]!
      if (at >= end || next > end) break
      if (type === OPTION_URL_DATA) for (let b = at + 1; b < next; b++) urlDataBuffer[length++] = bytes[b]!
      at = next
    }
    return length
  }
}

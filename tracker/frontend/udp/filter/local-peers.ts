// Admission check for peers found by Local Service Discovery (BEP 14). The multicast sidecar announces them
// on their behalf, with the BEP 14 group as the destination, which distinguishes them from tracker clients.
// Rejects them while the `lsd` setting is off or passkeys are required, if the torrent is private or neither
// published nor allow-listed, or if the peer has sent its own announce.

import { LSD_GROUP_4, LSD_GROUP_6, LSD_PORT } from '@skep/wire/bittorrent/lsd.ts'
import { mappedAddress } from '@skep/wire/net/proxy-header.ts'
import { ANNOUNCE_BYTES } from '@skep/wire/tracker/udp-tracker.ts'
import { Announcer } from '../../../swarm/queries/announce.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  hashPeerIdentity,
  IPV6_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_PEER,
} from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { WORDS_PER_CHANGE_RECORD } from '../../../threads/ring.ts'
import { ACTION_ANNOUNCE, EVENT_STOPPED, looksLikeConnect } from '../protocol/constants.ts'
import { wasSentTo } from '../protocol/proxied.ts'
import { type Inbox, SOCKADDR_WORDS } from '../socket/slots.ts'

/** The third 32-bit word of an IPv4-mapped IPv6 address (bytes 00 00 ff ff), read as little-endian. */
const IPV4_MAPPED_MARKER_WORD = -65536
const LSD_GROUP_4_WORDS = new Int32Array(mappedAddress(LSD_GROUP_4)!.buffer)
const LSD_GROUP_6_WORDS = new Int32Array(mappedAddress(LSD_GROUP_6)!.buffer)

/** True if the sidecar sent datagram `i` for a peer found by Local Service Discovery. */
export const isLsdDatagram = (inbox: Inbox, i: number): boolean =>
  wasSentTo(inbox, i, LSD_GROUP_4_WORDS, LSD_PORT) || wasSentTo(inbox, i, LSD_GROUP_6_WORDS, LSD_PORT)

export class LsdPeerFilter {
  private readonly store: Store
  private readonly announcer: Announcer
  private readonly scratchChangeRecord = new Int32Array(WORDS_PER_CHANGE_RECORD)

  constructor(store: Store) {
    this.store = store
    this.announcer = new Announcer(store, 1)
  }

  /** True if datagram `i` was sent for a peer found by Local Service Discovery and must be rejected. */
  isRejectedLsdDatagram(inbox: Inbox, i: number): boolean {
    if (!isLsdDatagram(inbox, i)) return false
    const { lsd, passkeys } = this.store.settings
    if (!lsd || passkeys === 'required') return true
    if (looksLikeConnect(inbox, i)) return false
    const { words, senders } = inbox
    const w = i * inbox.strideWords
    if (inbox.lengths[i * 16 + 14]! < ANNOUNCE_BYTES || words[w + 2] !== ACTION_ANNOUNCE) return true
    const f = i * SOCKADDR_WORDS + 2
    const v4 = (senders[f]! | senders[f + 1]!) === 0 && senders[f + 2] === IPV4_MAPPED_MARKER_WORD
    const { scratchChangeRecord } = this
    const kind = words[w + 20] === EVENT_STOPPED ? KIND_REMOVE_PEER : KIND_PUT_PEER
    scratchChangeRecord[0] = (inbox.payloadUint16[w * 2 + 48]! << 16) | kind | (v4 ? 0 : IPV6_FLAG)
    for (let a = 0; a < 4; a++)
      scratchChangeRecord[CHANGE_ADDRESS_OFFSET + a] = v4 ? senders[f + 3]! : senders[f + a]!
    for (let h = 0; h < 5; h++) scratchChangeRecord[CHANGE_INFO_HASH_OFFSET + h] = words[w + 4 + h]!
    const id = w + 9
    scratchChangeRecord[CHANGE_IDENTITY_TAG_OFFSET] = hashPeerIdentity(
      words[id]!,
      words[id + 1]!,
      words[id + 2]!,
      words[id + 3]!,
      words[id + 4]!,
      words[w + 22]!,
    )
    return !this.announcer.acceptsLsdPeer(scratchChangeRecord, 0)
  }
}

// Admission check for peers found by Local Service Discovery (BEP 14). The multicast sidecar announces them
// on their behalf, with the BEP 14 group as the destination, which distinguishes them from tracker clients.
// Rejects them while the `lsd` setting is off or passkeys are required, for torrents that are private or
// neither published nor allow-listed, and where the client has announced itself.

import { LSD_GROUP_4, LSD_GROUP_6, LSD_PORT } from '@skep/wire/bittorrent/lsd.ts'
import { mappedAddress } from '@skep/wire/net/proxy-header.ts'
import { ANNOUNCE_BYTES } from '@skep/wire/tracker/udp-tracker.ts'
import { Announcer } from '../../../swarm/queries/announce.ts'
import { IPV6, LEAVE, PUT, peerTag, WORD_ADDRESS, WORD_HASH, WORD_TAG } from '../../../swarm/table/change.ts'
import type { Store } from '../../../swarm/table/store.ts'
import { RECORD_WORDS } from '../../../threads/ring.ts'
import { ANNOUNCE, EVENT_STOPPED, looksLikeConnect } from '../protocol/constants.ts'
import { wasSentTo } from '../protocol/proxied.ts'
import { ADDRESS_WORDS, type Inbox } from '../socket/slots.ts'

/** The third 32-bit word of an IPv4-mapped IPv6 address (bytes 00 00 ff ff), read as little-endian. */
const IPV4_MAPPED_WORD = -65536
const LSD_GROUP_4_WORDS = new Int32Array(mappedAddress(LSD_GROUP_4)!.buffer)
const LSD_GROUP_6_WORDS = new Int32Array(mappedAddress(LSD_GROUP_6)!.buffer)

export class LocalPeers {
  private readonly store: Store
  private readonly announcer: Announcer
  private readonly record = new Int32Array(RECORD_WORDS)

  constructor(store: Store) {
    this.store = store
    this.announcer = new Announcer(store, 1)
  }

  /** True if datagram `i` was sent for a peer found by Local Service Discovery and must be rejected. */
  shouldReject(inbox: Inbox, i: number): boolean {
    if (
      !wasSentTo(inbox, i, LSD_GROUP_4_WORDS, LSD_PORT) &&
      !wasSentTo(inbox, i, LSD_GROUP_6_WORDS, LSD_PORT)
    )
      return false
    const { lsd, passkeys } = this.store.settings
    if (!lsd || passkeys === 'required') return true
    if (looksLikeConnect(inbox, i)) return false
    const { words, from } = inbox
    const w = i * inbox.strideWords
    if (inbox.lengths[i * 16 + 14]! < ANNOUNCE_BYTES || words[w + 2] !== ANNOUNCE) return true
    const f = i * ADDRESS_WORDS + 2
    const v4 = (from[f]! | from[f + 1]!) === 0 && from[f + 2] === IPV4_MAPPED_WORD
    const { record } = this
    const kind = words[w + 20] === EVENT_STOPPED ? LEAVE : PUT
    record[0] = (inbox.halves[w * 2 + 48]! << 16) | kind | (v4 ? 0 : IPV6)
    for (let a = 0; a < 4; a++) record[WORD_ADDRESS + a] = v4 ? from[f + 3]! : from[f + a]!
    for (let h = 0; h < 5; h++) record[WORD_HASH + h] = words[w + 4 + h]!
    const id = w + 9
    record[WORD_TAG] = peerTag(
      words[id]!,
      words[id + 1]!,
      words[id + 2]!,
      words[id + 3]!,
      words[id + 4]!,
      words[w + 22]!,
    )
    return !this.announcer.acceptsLocalPeer(record, 0)
  }
}

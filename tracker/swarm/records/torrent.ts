// The records of torrents and their peers. A link is the index of a record + 1, or 0 for none.

import { bits, flag, int32, overlay, words } from './fields.ts'
import { defineRecord } from './record.ts'

export const INFO_HASH_WORDS = 5
export const PEER_ID_WORDS = 5

/** Describes a set of peers or tags. table/peer-set.ts explains the fields. */
export const PEER_SET = defineRecord({ root: int32, size: bits(26), form: bits(6) })
/** A torrent's peers of one kind. */
export const PEER_SETS = defineRecord({ leechers: PEER_SET, seeders: PEER_SET })

/** It has the size of a cache line, and starts with its info_hash. */
export const TORRENT = defineRecord({
  infoHash: words(INFO_HASH_WORDS),
  /** Odd while the torrent, its peers or its publication are being written. A free record keeps it. */
  seqlock: int32,
  downloadCount: int32,
  /** A peer with a private address has been stored since the torrent was created. */
  hasPrivatePeer: flag,
  hasTagIndex: flag,
  /** Several peers have had one address since the torrent was created (peers/shared-address.ts). */
  hasSharedAddress: flag,
  ipv4: PEER_SETS,
  extensionLink: int32,
  isInUse: flag,
  /** Links to the first block of the publication (table/publications.ts). */
  publicationLink: int32,
  nextFree: overlay('publicationLink', int32),
  /** The time bucket in which the last peer left, if `isEmpty`. */
  emptySince: bits(16),
  isEmpty: flag,
})

/** The parts of a torrent that most torrents do not need. */
export const EXTENSION = defineRecord({
  next: int32,
  ipv6: PEER_SETS,
  web: PEER_SETS,
  /** The numbers of clients that are stored twice, because they have IPv4 and IPv6 (peers/dual-stack.ts). */
  dualStackLeechers: int32,
  dualStackSeeders: int32,
  tagIndex: PEER_SET,
})

export const SWARM_COUNTS = defineRecord({ seeders: int32, leechers: int32, completed: int32 })

function peerWithAddressOf(wordCount: number) {
  return defineRecord({
    address: words(wordCount),
    port: bits(16),
    /** The time of the last announce. */
    timeBucket: bits(16),
    identityTag: int32,
  })
}

/** A stored peer. Its address and port, together its endpoint, are in network byte order. */
export const IPV4_PEER = peerWithAddressOf(1)
/** It also stores WebSocket peers (peers/web-peers.ts). */
export const IPV6_PEER = peerWithAddressOf(4)
/** The size of an endpoint, in 16-bit elements. */
export const IPV4_ENDPOINT_UINT16S = 3
export const IPV6_ENDPOINT_UINT16S = 9

/** An entry of a torrent's tag index. */
export const INDEXED_TAG = defineRecord({ identityTag: int32, endpointHash: int32 })

/** What `--peer-details` adds to a peer. The byte totals have 64 bits in network order. */
export const PEER_DETAILS = defineRecord({
  peerId: words(PEER_ID_WORDS),
  key: int32,
  downloaded: words(2),
  left: words(2),
  uploaded: words(2),
})
/** The size of the three totals together. */
export const TOTALS_WORDS = PEER_DETAILS.wordCount - PEER_DETAILS.offsets.downloaded

/** Holds a part of a publication (table/publications.ts). */
export const PUBLICATION_BLOCK = defineRecord({ next: int32, data: words(15) })

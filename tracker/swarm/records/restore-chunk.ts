// The records of restore chunks (snapshot/restore-chunks.ts). Backups and migrations have the same records,
// so a change here changes their format. Ages are in time buckets, unless their name has a unit.

import { bits, flag, int32, words } from './fields.ts'
import { defineRecord, type EditableViewOf, type ViewOf } from './record.ts'
import { INFO_HASH_WORDS } from './torrent.ts'

/** The publication record follows (table/publications.ts), then the IPv4 peers, and then the IPv6 peers. */
export const EXPORTED_TORRENT = defineRecord({
  /** The record has more peers of the previous record's torrent. */
  isContinuation: flag,
  /** PEER_DETAILS follow each peer. */
  hasDetails: flag,
  unknownFlags: bits(30),
  infoHash: words(INFO_HASH_WORDS),
  downloadCount: int32,
  /** The time since the last peer left + 1, or 0 if there are peers. */
  emptyAge: int32,
  ipv4PeerCount: int32,
  ipv6PeerCount: int32,
  /** 0 if the record has no publication. */
  publicationWords: int32,
  publicationAgeSeconds: int32,
})
export type ExportedTorrent = EditableViewOf<typeof EXPORTED_TORRENT>

function peerWithAddressOf(wordCount: number) {
  return defineRecord({
    address: words(wordCount),
    age: bits(15),
    isSeeder: flag,
    port: bits(16),
    identityTag: int32,
  })
}

/** It starts with the address. That and the port are in network byte order. */
export const EXPORTED_IPV4_PEER = peerWithAddressOf(1)
export const EXPORTED_IPV6_PEER = peerWithAddressOf(4)
export type ExportedPeer = ViewOf<typeof EXPORTED_IPV4_PEER>

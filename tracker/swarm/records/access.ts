// The records of the access lists (table/access.ts) and of the denied networks (table/networks.ts).

import { bits, int32, overlay, words } from './fields.ts'
import { defineRecord } from './record.ts'
import { INFO_HASH_WORDS } from './torrent.ts'

/** It starts with its info_hash. */
export const ACCESS_RECORD = defineRecord({
  infoHash: words(INFO_HASH_WORDS),
  /** Of a free record: the index + 1 of the next free one, or 0. */
  nextFree: overlay('infoHash', int32),
  /** The bit mask of the lists that have the info_hash. It is 0 in a free record. */
  lists: bits(2),
  /** With shards, the version of the configuration at the last change (slots/config.ts). */
  configVersion: bits(30),
})

/** An access record that shard 0 sends to another shard. */
export const COPIED_ACCESS_RECORD = defineRecord({ ...ACCESS_RECORD.fields, index: int32 })

/** It has the format of lib/wire/net/network.ts. */
export const DENIED_NETWORK = defineRecord({ network: words(5) })

// The schema of the swarm table's capacities. Only bootstrap-record.ts imports more than its type, so that
// the UDP workers do not load the validator.

import { count, flag, type Message } from '@skep/wire/json.ts'
import * as v from 'valibot'

export const tableLimitsSchema = v.object({
  torrents: count,
  extensions: count,
  pages4: count,
  pages6: count,
  pagesTags: count,
  directoryWords: count,
  /** Maximum number of entries in both access lists together. */
  access: count,
  /** Number of 64-byte blocks for published torrent metadata. */
  publications: count,
  /** Number of lines that the transfer feed retains, and so does the feed of presence. A power of two. */
  feedLines: count,
  /** If true, stores peer_id, key and transfer totals for each peer, which takes 48 more bytes. */
  details: flag,
})

/** Table capacities as counts (not bytes). */
export type TableLimits = Message<typeof tableLimitsSchema>

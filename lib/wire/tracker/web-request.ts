// The schema of a parsed WebTorrent request (web-tracker.ts), as one shard passes it to another.

import * as v from 'valibot'
import { count, flag, text } from '../json.ts'

/** 20 bytes as Latin-1 characters. */
export const binaryId = v.pipe(text, v.regex(/^[\0-\xff]{20}$/))
export const offerSchema = v.object({ id: text, sdp: text })
const ids = { infoHash: binaryId, peerId: binaryId }

export const torrentRequestSchema = v.variant('kind', [
  v.object({
    kind: v.literal('announce'),
    ...ids,
    event: v.picklist(['started', 'stopped', 'completed', 'none']),
    /** True if `left` is 0. */
    seeder: flag,
    /** Byte counts as the client reports them, or 0 if absent. */
    downloadedBytes: count,
    uploadedBytes: count,
    offers: v.array(offerSchema),
  }),
  v.object({
    kind: v.literal('answer'),
    ...ids,
    /** Peer ID of the offer's sender. */
    to: binaryId,
    offer: offerSchema,
  }),
])

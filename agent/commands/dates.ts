// Gives the files from a short link the dates that they have at the sender. A torrent has no dates, because
// they would change its info-hash.

import { lutimesSync } from 'node:fs'
import { setImmediate } from 'node:timers/promises'
import { METAINFO_LIMITS } from '@skep/wire/bittorrent/contents.ts'
import * as v from 'valibot'
import { newAddressPolicy } from '../network/address-policy.ts'
import { fetchWithLimits } from '../network/fetch.ts'
import type { SessionContext } from '../session/context.ts'
import { nonPadFileIndexes } from '../session/state/priorities.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'

export const SHORT_LINK = /^https?:\/\/[^?#]+\/[\w-]{22}(?=\/?(\?|$))/
const FETCH_TIMEOUT_MS = 60_000
/** The event loop runs after this many files, so that Ctrl-C works on a slow disk. */
const FILES_PER_TURN = 100

/** The modification time of each file by its number, as Unix time in milliseconds. */
const Dates = v.pipe(v.string(), v.parseJson(), v.record(v.string(), v.number()))
type Dates = v.InferOutput<typeof Dates>

/** Returns the dates of a short link's files, or null if the sender does not give them. */
export async function fetchDates(
  link: string,
  { network }: SessionContext,
  signal: AbortSignal,
): Promise<Dates | null> {
  const response = await fetchWithLimits(`${link}/dates`, {
    addressPolicy: newAddressPolicy([link], network),
    maxBytes: METAINFO_LIMITS.bytes,
    timeoutMs: FETCH_TIMEOUT_MS,
    signal,
  })
  const parsed = v.safeParse(Dates, response.ok && new TextDecoder().decode(response.bytes))
  return parsed.success ? parsed.output : null
}

/** Sets the dates of the selected files that a paused torrent has created. Other files are the user's. */
export async function setDates({ fileManager, record }: TorrentHandle, dates: Dates): Promise<void> {
  const { ledger, outline } = fileManager!
  const now = new Date()
  for (const [number, index] of nonPadFileIndexes(outline).entries()) {
    if (number % FILES_PER_TURN === 0) await setImmediate()
    const date = dates[number]
    // A synchronous call takes a tenth of the time of one with a promise.
    if (date !== undefined && ledger.files[index]!.role === 'created' && record.files[index] !== 'skip')
      lutimesSync(ledger.pathOf(index), now, new Date(date))
  }
}

// Reads .torrent files and registers hybrid torrents, for `skep swarms register` and `skep ctl hybrids`.

import { createHash } from 'node:crypto'
import { ExitError } from '@skep/runtime/command.ts'
import { describeFileError } from '@skep/runtime/errors.ts'
import { readBytes } from '@skep/runtime/files/user-file.ts'
import { METAINFO_LIMITS } from '@skep/wire/bittorrent/contents.ts'
import { type Metainfo, readMetainfo } from '@skep/wire/bittorrent/metainfo.ts'
import type { ClusterClient } from '../../admin/client/client.ts'

const REGISTER_TIMEOUT_MS = 30_000

/** The two 20-byte info-hashes of a hybrid torrent (BEP 52). */
export type HybridPair = { readonly infoHashV1: Uint8Array; readonly infoHashV2: Uint8Array }

/** Reads and parses a .torrent file. Rejects with `ExitError`. */
export async function readTorrentFile(path: string): Promise<Metainfo> {
  const bytes = await readBytes(path, METAINFO_LIMITS.bytes).catch((error: unknown) => {
    throw new ExitError(describeFileError(error))
  })
  const read = readMetainfo(bytes, (name, content) => createHash(name).update(content).digest())
  if (!read.ok) throw new ExitError(`invalid .torrent file: ${read.reason}`)
  return read.metainfo
}

/** Joins wait while a replica applies one call. */
const PAIRS_PER_CALL = 250

/** Registers or removes pairs in batches. Returns the number of pairs that the cluster has afterwards. */
export async function changeHybridPairs(
  client: ClusterClient,
  pairs: readonly HybridPair[],
  remove = false,
): Promise<number> {
  let total = 0
  for (let from = 0; from === 0 || from < pairs.length; from += PAIRS_PER_CALL) {
    const batch = pairs.slice(from, from + PAIRS_PER_CALL)
    total = (await client.changeHybridPairs({ pairs: batch, remove }, { timeoutMs: REGISTER_TIMEOUT_MS }))
      .total
  }
  return total
}

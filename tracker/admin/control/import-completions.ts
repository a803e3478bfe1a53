// The control API handler that imports completed counts. Each shard's leader runs it for its own torrents.

import { Code, ConnectError } from '@connectrpc/connect'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import type { ImportCompletionsRequest } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { completionsEntry } from '../../swarm/entries/entry.ts'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import { toWords } from '../../swarm/records/record.ts'
import { INFO_HASH_WORDS } from '../../swarm/records/torrent.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { KEPT_COMPLETIONS_VERSION } from '../../swarm/table/cluster-version.ts'
import { assertChangeSucceeded } from './errors.ts'
import { type AdminChangeResult, partlyApplied, type TableEditor } from './table-editor.ts'

export const MAX_COUNTS_PER_IMPORT = 4096
/** A call takes several log entries, because joins wait while one is applied. */
const COUNTS_PER_ENTRY = 1024
/** It leaves room for as many new completions, because a scrape response has 31 bits. */
export const MAX_IMPORTED_COUNT = 1_000_000_000

const SLOT_UNAVAILABLE: AdminChangeResult = {
  kind: 'refused',
  reason: 'a torrent is moving, or its shard is unavailable; try again',
}

export async function importCompletions(
  { store, commitEntry }: TableEditor,
  request: ImportCompletionsRequest,
) {
  assertValidImport(request)
  if (store.clusterVersion < KEPT_COMPLETIONS_VERSION)
    throw new ConnectError(
      `an import of completed counts needs cluster version ${KEPT_COMPLETIONS_VERSION}, but the cluster has ${store.clusterVersion}; finish the upgrade, as skep ctl status explains`,
      Code.FailedPrecondition,
    )
  const completions = request.counts.filter(({ completed }) => completed > 0)
  // One buffer for each info_hash would cost more than its import.
  const words = toWords(Buffer.concat(completions.map(({ infoHash }) => infoHash)))
  const counts = completions.map(({ completed }, i) => ({
    infoHash: words.subarray(i * INFO_HASH_WORDS, (i + 1) * INFO_HASH_WORDS),
    completed,
  }))
  const routes = new ShardRoutes(store)
  const checkServed = (): AdminChangeResult =>
    counts.every(({ infoHash }) => routes.servesInfoHash(infoHash, 0)) ? { kind: 'done' } : SLOT_UNAVAILABLE
  const assertContinues = (result: AdminChangeResult, hasBegun: boolean): void =>
    assertChangeSucceeded(hasBegun && result.kind !== 'done' ? partlyApplied(result, 'repeat it') : result)
  assertChangeSucceeded(checkServed())
  for (let at = 0; at < counts.length; at += COUNTS_PER_ENTRY)
    assertContinues(await commitEntry(completionsEntry(counts.slice(at, at + COUNTS_PER_ENTRY))), at > 0)
  // The state machine ignores a count once its slot has begun to move.
  assertContinues(checkServed(), true)
  const reader = new SwarmRowReader(store)
  const unstored = counts.filter(({ infoHash }) => reader.findTorrentOffset(infoHash, 0) < 0).length
  return { stored: counts.length - unstored, unstored }
}

/** Rejects a request with too many counts, a malformed info_hash or a count above the maximum. */
export function assertValidImport({ counts }: ImportCompletionsRequest): void {
  const reject = (problem: string): never => {
    throw new ConnectError(problem, Code.InvalidArgument)
  }
  if (counts.length > MAX_COUNTS_PER_IMPORT)
    reject(`a call may have ${MAX_COUNTS_PER_IMPORT} counts, not ${counts.length}; send several calls`)
  for (const { infoHash, completed } of counts) {
    if (infoHash.length !== INFO_HASH_BYTES)
      reject(`info_hash must have ${INFO_HASH_BYTES} bytes, not ${infoHash.length}`)
    if (completed > MAX_IMPORTED_COUNT)
      reject(`completed must be at most ${MAX_IMPORTED_COUNT}, not ${completed}`)
  }
}

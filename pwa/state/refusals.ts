// What the agent says that it would refuse, so that the web UI does not offer it.

import type { TorrentOperation } from '@skep/wire/agent/control.ts'
import { rowOf } from './store.ts'

/** True if the agent refuses the operation for any of the torrents. */
export function isRefused(operation: TorrentOperation, torrents: readonly string[]): boolean {
  return torrents.some((infoHash) => rowOf(infoHash)?.value.refusedOperations?.includes(operation))
}

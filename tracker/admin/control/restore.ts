// Restores a backup into a running cluster, driven by the leader. The chunks are committed to the log one by
// one, and a final entry activates them (swarm/snapshot/replace.ts). Both kinds of entry are idempotent, so
// they can be proposed again. A non-empty table is replaced only if the caller names the cluster ID.
// Malformed chunks and concurrent restores are rejected.

import { randomBytes } from 'node:crypto'
import { setTimeout as wait } from 'node:timers/promises'
import { replaceSwarmsEntry, restoreChunkEntry } from '../../swarm/entries/entry.ts'
import { clusterIdOf } from '../../swarm/machine/apply.ts'
import { RestoreChunkValidator } from '../../swarm/snapshot/restore-chunks.ts'
import { CTRL_LAST_RESTORE_ID_OFFSET } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { AdminChangeResult, ProposeEntry } from './changes.ts'

/**
 * How long to keep proposing one Raft log entry of a restore. The state machine discards an unfinished
 * restore after twice this time.
 */
const PROPOSE_TIMEOUT_MS = 30_000
const PROPOSE_RETRY_DELAY_MS = 50

export type RestoreChunkRequest = {
  readonly replaceClusterId: string
  readonly chunk: Uint8Array
  readonly chunkCount?: number | undefined
}

export function createRestoreFunction(
  store: Store,
  propose: ProposeEntry,
  leaderHint: () => Promise<string>,
) {
  let busy = false
  return async (requests: AsyncIterable<RestoreChunkRequest>): Promise<AdminChangeResult> => {
    if (busy)
      return {
        kind: 'refused',
        reason: 'another restore is in progress on this replica; wait for it to finish',
      }
    busy = true
    try {
      return await new RestoreOperation(store, propose, leaderHint).run(requests)
    } finally {
      busy = false
    }
  }
}

class RestoreOperation {
  private readonly store: Store
  private readonly propose: ProposeEntry
  private readonly leaderRedirectMessage: () => Promise<string>
  private readonly restoreId: readonly [number, number]
  private readonly chunkValidator = new RestoreChunkValidator()

  constructor(store: Store, propose: ProposeEntry, leaderHint: () => Promise<string>) {
    this.store = store
    this.propose = propose
    this.leaderRedirectMessage = leaderHint
    const bytes = randomBytes(8)
    this.restoreId = [bytes.readInt32LE(0), bytes.readInt32LE(4)]
  }

  async run(requests: AsyncIterable<RestoreChunkRequest>): Promise<AdminChangeResult> {
    let replace: string | null = null
    let number = 0
    for await (const { replaceClusterId, chunk, chunkCount } of requests) {
      if (replace === null) {
        const rejection = await this.findPreconditionFailure(replaceClusterId)
        if (rejection !== null) return rejection
        replace = replaceClusterId
      }
      if (chunkCount !== undefined) {
        if (chunkCount === number) return await this.activateRestoredTable(number, replace === '')
        return {
          kind: 'invalid',
          reason: `expected ${chunkCount} chunks but received ${number}; nothing was replaced`,
        }
      }
      const words = new Int32Array(Uint8Array.from(chunk.subarray(0, chunk.length & ~3)).buffer)
      const problem =
        chunk.length % 4 === 0
          ? this.chunkValidator.validate(words)
          : 'its length is not a multiple of 4 bytes'
      if (problem !== null)
        return { kind: 'invalid', reason: `chunk ${number}: ${problem}; nothing was replaced` }
      const outcome = await this.proposeWithRetry(
        restoreChunkEntry(this.restoreId, number, words),
        () => false,
      )
      if (outcome !== '') return { kind: 'refused', reason: `nothing was replaced: ${outcome}` }
      number++
    }
    return { kind: 'invalid', reason: 'the upload ended before the last chunk; nothing was replaced' }
  }

  /** Returns why the restore cannot start, or null if it can. */
  private async findPreconditionFailure(replace: string): Promise<AdminChangeResult | null> {
    const { store } = this
    const leader = await this.leaderRedirectMessage()
    if (leader !== '') return { kind: 'refused', reason: leader }
    // Bootstrap sets the hash key, so swarms that are stored before it could not be found.
    if (store.clusterId === '') return { kind: 'refused', reason: 'the cluster is starting; try again' }
    if (replace !== '' && replace !== clusterIdOf(store))
      return {
        kind: 'invalid',
        reason: `${replace} is not the ID of this cluster (see skep ctl status); nothing was replaced`,
      }
    if (replace === '' && store.torrentCount > 0)
      return {
        kind: 'conflict',
        reason:
          'the restore would replace existing torrents; confirm it with the cluster ID from skep ctl status',
      }
    return null
  }

  private async activateRestoredTable(chunkCount: number, onlyEmpty: boolean): Promise<AdminChangeResult> {
    const { store, restoreId } = this
    const done = (): boolean =>
      store.controlWords[CTRL_LAST_RESTORE_ID_OFFSET] === restoreId[0] &&
      store.controlWords[CTRL_LAST_RESTORE_ID_OFFSET + 1] === restoreId[1]
    const outcome = await this.proposeWithRetry(replaceSwarmsEntry(restoreId, chunkCount, onlyEmpty), done)
    if (done()) return { kind: 'done' }
    if (outcome !== '')
      return {
        kind: 'unknown',
        reason: `${outcome}; the restore may still take effect, so check the result with --dry-run`,
      }
    return {
      kind: 'conflict',
      reason: onlyEmpty
        ? 'torrents were added during the restore; nothing was replaced'
        : 'the cluster stalled for too long and discarded the uploaded chunks; nothing was replaced, so try again',
    }
  }

  /**
   * Proposes an entry until it is committed or `done` returns true. Returns '' on success, or else the reason
   * for giving up.
   */
  private async proposeWithRetry(entry: Uint8Array, done: () => boolean): Promise<string> {
    for (const untilMs = monotonicMs() + PROPOSE_TIMEOUT_MS; ; ) {
      const outcome = await this.propose(entry)
      if (outcome === 'committed' || done()) return ''
      const leader = await this.leaderRedirectMessage()
      if (leader !== '') return `the leader changed: ${leader}`
      if (monotonicMs() > untilMs) return 'timed out waiting for the cluster to commit'
      await wait(PROPOSE_RETRY_DELAY_MS)
    }
  }
}

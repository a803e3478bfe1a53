// Restores a backup into a running cluster, driven by the leader. The chunks are committed to the log one by
// one, and a final entry activates them (swarm/snapshot/replace.ts). Both kinds of entry are idempotent, so
// they can be proposed again. A non-empty table is replaced only if the caller names the cluster ID.
// Malformed chunks, concurrent restores and backups that are incomplete or do not fit the table or the disk
// are rejected.

import { randomBytes } from 'node:crypto'
import { setImmediate, setTimeout as wait } from 'node:timers/promises'
import { runInSteps } from '@skep/runtime/steps.ts'
import { formatSize } from '@skep/wire/format.ts'
import { BackupCoverage, type RestoreSwarmsRequest } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { CredentialLookup } from '../../swarm/credentials/credentials.ts'
import { replaceSwarmsEntry, restoreChunkEntry } from '../../swarm/entries/entry.ts'
import { EXPORTED_SESSION } from '../../swarm/records/accounting.ts'
import { CREDENTIAL } from '../../swarm/records/credential.ts'
import { areWordsEqual, toWords, wordsOf } from '../../swarm/records/record.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { type RestoreDifference, restoreDifference } from '../../swarm/snapshot/difference.ts'
import {
  isSessionsChunk,
  RestoreChunkValidator,
  SESSIONS_CHUNK_MARKER,
} from '../../swarm/snapshot/restore-chunks.ts'
import { RestoreTrial } from '../../swarm/snapshot/trial.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { AdminChangeFailure, AdminChangeResult, ProposeEntry } from './table-editor.ts'

/**
 * How long to keep proposing one Raft log entry of a restore. The state machine discards an unfinished
 * restore after twice this time.
 */
const PROPOSE_TIMEOUT_MS = 30_000
const PROPOSE_RETRY_DELAY_MS = 50
/** A preview stages an empty chunk this often, because the cluster discards an upload that pauses. */
const RENEW_UPLOAD_MS = 10_000
/**
 * Free disk space that a restore needs, as a multiple of its chunks: one copy in the log and two snapshots.
 */
const FREE_DISK_TO_BACKUP_SIZE_RATIO = 3

type RestoreRequest = Pick<RestoreSwarmsRequest, 'replaceClusterId' | 'chunk'> & Partial<RestoreSwarmsRequest>
type RestoreResult =
  { readonly kind: 'done'; preview?: RestoreDifference; readonly lostCounts?: number } | AdminChangeFailure

const SLOTS_MOVING: RestoreResult = {
  kind: 'refused',
  reason: 'slots are moving between shards; nothing was replaced, so try again afterwards',
}

export function createRestoreFunction(
  store: Store,
  propose: ProposeEntry,
  leaderHint: () => Promise<string>,
) {
  let busy = false
  /** `freeBytes` is the replica's free disk space, if known. */
  return async (requests: AsyncIterable<RestoreRequest>, freeBytes?: bigint): Promise<RestoreResult> => {
    if (busy)
      return {
        kind: 'refused',
        reason: 'another restore is in progress on this replica; wait for it to finish',
      }
    busy = true
    try {
      return await new RestoreOperation(store, propose, leaderHint).run(requests, freeBytes)
    } finally {
      busy = false
    }
  }
}

class RestoreOperation {
  private readonly store: Store
  private readonly propose: ProposeEntry
  private readonly leaderRedirectMessage: () => Promise<string>
  private readonly restoreId = [randomBytes(4).readInt32LE(), randomBytes(4).readInt32LE()] as const
  private readonly chunkValidator = new RestoreChunkValidator()
  private readonly routes: ShardRoutes
  private readonly ownersAtStart: string
  /** The numbers of the backup's passkeys that belong to other users in this cluster. */
  private readonly foreignPasskeys = new Set<number>()
  private stagedChunkCount = 0

  constructor(store: Store, propose: ProposeEntry, leaderHint: () => Promise<string>) {
    this.store = store
    this.propose = propose
    this.leaderRedirectMessage = leaderHint
    this.routes = new ShardRoutes(store)
    this.ownersAtStart = this.routes.owners().join()
  }

  async run(requests: AsyncIterable<RestoreRequest>, freeBytes?: bigint): Promise<RestoreResult> {
    const trials = [new RestoreTrial(this.store)]
    // Hidden swarms are left out if they do not fit.
    if (this.store.hasActiveAccessList) trials.push(new RestoreTrial(this.store, false))
    let first: RestoreRequest | undefined
    let number = 0
    let neededBytes = 0
    for await (const request of requests) {
      const { chunk, chunkCount } = request
      if (first === undefined) {
        const rejection = await this.findPreconditionFailure(request)
        if (rejection !== null) return rejection
        first = request
      }
      if (chunkCount !== undefined) {
        if (chunkCount === number) return await this.finish(first, trials)
        return {
          kind: 'invalid',
          reason: `expected ${chunkCount} chunks but received ${number}; nothing was replaced`,
        }
      }
      const words = toWords(chunk)
      const problem =
        chunk.length % 4 === 0
          ? this.chunkValidator.validate(words)
          : 'its length is not a multiple of 4 bytes'
      if (problem !== null)
        return { kind: 'invalid', reason: `chunk ${number}: ${problem}; nothing was replaced` }
      neededBytes += chunk.length * FREE_DISK_TO_BACKUP_SIZE_RATIO
      if (freeBytes && neededBytes > freeBytes)
        return {
          kind: 'refused',
          reason: `the disk has ${formatSize(freeBytes)} free, but the restore temporarily needs ${FREE_DISK_TO_BACKUP_SIZE_RATIO} times the size of the backup; nothing was replaced`,
        }
      this.findForeignPasskeys(toWords(request.credentials ?? new Uint8Array()))
      for (const trial of trials) trial.addChunk(words)
      const outcome = first.dryRun ? '' : await this.stageChunk(this.withoutForeignSessions(words))
      if (outcome !== '') return { kind: 'refused', reason: `nothing was replaced: ${outcome}` }
      number++
      // Received chunks may be waiting, and this thread also serves announces.
      await setImmediate()
    }
    return { kind: 'invalid', reason: 'the upload ended before the last chunk; nothing was replaced' }
  }

  private stageChunk(words: Int32Array): Promise<string> {
    const entry = restoreChunkEntry(this.restoreId, this.stagedChunkCount++, words)
    return this.proposeWithRetry(entry, () => false)
  }

  private async preview(trial: RestoreTrial, isUploaded: boolean): Promise<RestoreDifference> {
    const { store } = this
    let renewedAtMs = store.timeMs
    const preview = await runInSteps(restoreDifference(store, trial.trialTable), async () => {
      await setImmediate()
      if (!isUploaded || store.timeMs < renewedAtMs + RENEW_UPLOAD_MS) return
      renewedAtMs = store.timeMs
      const outcome = await this.stageChunk(Int32Array.of(SESSIONS_CHUNK_MARKER))
      if (outcome !== '') throw new Error(outcome)
    })
    return { ...preview, added: preview.added - trial.strayPeerCount }
  }

  private findForeignPasskeys(records: Int32Array): void {
    const own = new CredentialLookup(this.store)
    const saved = CREDENTIAL.over(records)
    const { name } = CREDENTIAL.offsets
    const nameWords = own.record.name.length
    for (let at = 0; at + CREDENTIAL.wordCount <= records.length; at += CREDENTIAL.wordCount) {
      const { number } = saved.moveTo(at)
      if (
        own.loadByNumber(number) &&
        !areWordsEqual(own.record.memory.words, name, records, at + name, nameWords)
      )
        this.foreignPasskeys.add(number)
    }
  }

  private withoutForeignSessions(chunk: Int32Array): Int32Array {
    if (!isSessionsChunk(chunk) || this.foreignPasskeys.size === 0) return chunk
    const own = EXPORTED_SESSION.decodeAll(chunk.subarray(1)).filter(
      ({ passkey }) => !this.foreignPasskeys.has(passkey >>> 0),
    )
    return Int32Array.from([SESSIONS_CHUNK_MARKER, ...own.flatMap((session) => [...wordsOf(session)])])
  }

  /** Returns why the restore cannot start, or null if it can. */
  private async findPreconditionFailure(request: RestoreRequest): Promise<AdminChangeResult | null> {
    const { store } = this
    const { replaceClusterId: replace, coverage, dryRun } = request
    const leader = dryRun ? '' : await this.leaderRedirectMessage()
    if (leader !== '') return { kind: 'refused', reason: leader }
    // Bootstrap sets the hash key, so swarms that are stored before it could not be found.
    if (store.clusterId === '') return { kind: 'refused', reason: 'the cluster is starting; try again' }
    if (store.control.isRestoring)
      return { kind: 'refused', reason: 'another restore is being applied; wait for it to finish' }
    if (replace !== '' && replace !== store.clusterId)
      return {
        kind: 'invalid',
        reason: `${replace} is not the ID of this cluster (see skep ctl status); nothing was replaced`,
      }
    if (store.torrentCount === 0) return null
    if (
      coverage === BackupCoverage.PARTIAL ||
      (coverage !== BackupCoverage.COMPLETE && this.routes.shards().length > 1)
    )
      return {
        kind: 'invalid',
        reason: `the backup ${coverage === BackupCoverage.PARTIAL ? 'has' : 'may have'} only some shards, and would delete the torrents of the others; nothing was replaced. Restore the result of skep ctl snapshot merge with the backups of all its shards`,
      }
    if (replace === '')
      return {
        kind: 'conflict',
        reason:
          'the restore would replace existing torrents; confirm it with the cluster ID from skep ctl status',
      }
    return null
  }

  /** Checks the uploaded backup, activates it unless this is a dry run, and checks the result. */
  private async finish(request: RestoreRequest, trials: readonly RestoreTrial[]): Promise<RestoreResult> {
    const { routes, store } = this
    const haveSlotsMoved = (): boolean =>
      routes.pendingMoves().length > 0 ||
      routes.hybridMove !== undefined ||
      routes.owners().join() !== this.ownersAtStart
    if (haveSlotsMoved()) return SLOTS_MOVING
    const trial = trials.find((each) => each.finish() === '') ?? trials.at(-1)!
    if (trial.hasOtherSlots && !request.ownSlotsOnly)
      return {
        kind: 'invalid',
        reason:
          'the backup has torrents of other shards; nothing was replaced. Send it to every shard with own_slots_only',
      }
    const shortfall = trial.finish()
    if (shortfall !== '')
      return {
        kind: 'full',
        reason: `the table has no room for ${shortfall} of the backup; nothing was replaced. Add a shard, or restart the replicas with a larger --memory`,
      }
    const done: RestoreResult = { kind: 'done', lostCounts: trial.countLostCounts() }
    if (request.dryRun || request.withPreview)
      try {
        done.preview = await this.preview(trial, !request.dryRun)
      } catch (error) {
        return { kind: 'refused', reason: `cannot preview the restore: ${(error as Error).message}` }
      }
    // The preview takes a while.
    if (haveSlotsMoved()) return SLOTS_MOVING
    if (request.dryRun) return done
    const result = await this.activateRestoredTable(request.replaceClusterId === '')
    if (result.kind !== 'done') return result
    // The settings, the access lists or the slots may have changed since the trial.
    return haveSlotsMoved() || store.control.lastRestoreShortfall !== 0
      ? {
          kind: 'conflict',
          reason:
            'the cluster changed meanwhile, so only a part of the backup was restored; repeat the restore',
        }
      : done
  }

  private async activateRestoredTable(onlyEmpty: boolean): Promise<AdminChangeResult> {
    const { store, restoreId, stagedChunkCount: chunkCount } = this
    const done = (): boolean => store.control.lastRestoreId.every((word, i) => word === restoreId[i])
    const outcome = await this.proposeWithRetry(replaceSwarmsEntry(restoreId, chunkCount, onlyEmpty), done)
    if (!(await this.awaitLastStep()))
      return { kind: 'unknown', reason: 'the restore has begun, and continues when the cluster has a leader' }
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

  /** Waits while the leader proposes the steps of a restore. Resolves with false if none arrives for long. */
  private async awaitLastStep(): Promise<boolean> {
    const { control } = this.store
    for (let seen = -1, untilMs = 0; control.isRestoring; await wait(PROPOSE_RETRY_DELAY_MS))
      if (seen !== control.adminEntryCount)
        [seen, untilMs] = [control.adminEntryCount, monotonicMs() + PROPOSE_TIMEOUT_MS]
      else if (monotonicMs() > untilMs) return false
    return true
  }

  /**
   * Proposes an entry until it is committed or `done` returns true. Returns '' on success, or else the reason
   * for giving up.
   */
  private async proposeWithRetry(entry: Uint8Array, done: () => boolean): Promise<string> {
    for (const untilMs = monotonicMs() + PROPOSE_TIMEOUT_MS; ;) {
      const outcome = await this.propose(entry)
      if (outcome === 'committed' || done()) return ''
      const leader = await this.leaderRedirectMessage()
      if (leader !== '') return `the leader changed: ${leader}`
      if (monotonicMs() > untilMs) return 'timed out waiting for the cluster to commit'
      await wait(PROPOSE_RETRY_DELAY_MS)
    }
  }
}

// Streams snapshots as backup files to the main thread, which pulls chunks at the client's pace. Secret keys
// are removed. The number of concurrent backups is limited, and idle ones are abandoned.

import { randomUUID } from 'node:crypto'
import type { BootstrapRecord } from '../../swarm/entries/entry.ts'
import { withoutKeys } from '../../swarm/machine/backup-conversion.ts'
import { monotonicMs } from '../../threads/state.ts'
import { encodeBackup } from '../snapshot/backup-file.ts'
import type { StartedBackup } from './common/messages.ts'
import type { ReplicaComponents } from './components.ts'

/** Maximum number of concurrent backups. Each one delays log compaction. */
const MAX_CONCURRENT_BACKUPS = 2
/** A backup is abandoned if no chunk is read for this long. */
const IDLE_TIMEOUT_MS = 60_000
/** Small pieces of a backup file are concatenated into chunks of at least this size. */
const CHUNK_BYTES = 256 * 1024

type OpenBackup = { readonly pieces: AsyncGenerator<Uint8Array>; readonly unpin: () => void; atMs: number }

export class BackupStreams {
  private readonly components: Pick<ReplicaComponents, 'log' | 'identity' | 'member'>
  private readonly backups = new Map<string, OpenBackup>()

  constructor(parts: Pick<ReplicaComponents, 'log' | 'identity' | 'member'>) {
    this.components = parts
  }

  /**
   * Starts a backup from a new snapshot, or from the latest one if it is current. Rejects if there is no data
   * or too many backups are running.
   */
  async begin(): Promise<StartedBackup> {
    this.closeIdleBackups()
    if (this.backups.size >= MAX_CONCURRENT_BACKUPS)
      throw new Error(
        `the maximum of ${MAX_CONCURRENT_BACKUPS} backups is already in progress: try again later`,
      )
    const { log, identity, member } = this.components
    const { replica } = member
    await replica.snapshots.take(replica.applied, replica.confState)
    const record = log.snapshot
    if (record === null || record.chunks === 0) throw new Error('there is no data to back up yet')
    const { idKey: _idKey, hashKey: _hashKey, ...open } = identity.birth as BootstrapRecord
    const unpin = replica.snapshots.pin(record.index)
    const pieces = coalesceChunks(encodeBackup(log, record, identity.clusterId, open, withoutKeys))
    const id = randomUUID()
    this.backups.set(id, { pieces, unpin, atMs: monotonicMs() })
    return { id, index: record.index, totalBytes: record.bytes }
  }

  /** Returns the next chunk, or null at the end. */
  async next(id: string): Promise<Uint8Array | null> {
    const backup = this.backups.get(id)
    if (backup === undefined) throw new Error('the backup was canceled because the client stopped reading it')
    backup.atMs = monotonicMs()
    const { done, value } = await backup.pieces.next()
    backup.atMs = monotonicMs()
    if (done !== true) return value
    this.end(id)
    return null
  }

  /** Ends a backup, so that it no longer delays log compaction. */
  end(id: string): void {
    const backup = this.backups.get(id)
    this.backups.delete(id)
    backup?.unpin()
    void backup?.pieces.return(undefined).catch(() => {})
  }

  /** Ends backups that have been idle for too long. */
  closeIdleBackups(): void {
    for (const [id, { atMs }] of this.backups) if (monotonicMs() - atMs > IDLE_TIMEOUT_MS) this.end(id)
  }

  stop(): void {
    for (const id of [...this.backups.keys()]) this.end(id)
  }
}

async function* coalesceChunks(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let buffered: Uint8Array[] = []
  let bytes = 0
  for await (const piece of pieces) {
    // Copy the piece, because its bytes are valid only until the next read.
    buffered.push(Uint8Array.from(piece))
    bytes += piece.length
    if (bytes < CHUNK_BYTES) continue
    yield Buffer.concat(buffered)
    buffered = []
    bytes = 0
  }
  if (bytes > 0) yield Buffer.concat(buffered)
}

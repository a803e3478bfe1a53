// Streams snapshots as backup files to the main thread, which pulls chunks at the client's pace. Secrets are
// removed, except for credentials on request. The number of concurrent backups is limited, and idle ones are
// abandoned.

import { randomUUID } from 'node:crypto'
import { encodeBackup } from '../replica/snapshot/backup-file.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import { chunkWithoutSecrets } from '../swarm/machine/backup-conversion.ts'
import { ShardRoutes } from '../swarm/slots/ring/routes.ts'
import { monotonicMs } from '../threads/state.ts'
import type { ReplicaComponents } from './components.ts'
import type { StartedBackup } from './messages.ts'

/** Maximum number of concurrent backups. Each one delays compaction of the Raft log. */
const MAX_CONCURRENT_BACKUPS = 2
/** A backup is abandoned if no chunk is read for this long. */
const BACKUP_IDLE_TIMEOUT_MS = 60_000
/** Small pieces of a backup file are concatenated into chunks of at least this size. */
const MIN_BACKUP_CHUNK_BYTES = 256 * 1024

type OpenBackup = {
  readonly fileChunks: AsyncGenerator<Uint8Array>
  readonly unpinSnapshot: () => void
  lastReadAtMs: number
}

export class BackupStreams {
  private readonly components: ReplicaComponents
  private readonly openBackups = new Map<string, OpenBackup>()

  constructor(parts: ReplicaComponents) {
    this.components = parts
  }

  /**
   * Starts a backup from a new snapshot, or from the latest one if it is current. Rejects if there is no data
   * or too many backups are running.
   */
  async startBackup(includeCredentials: boolean): Promise<StartedBackup> {
    this.closeIdleBackups()
    if (this.openBackups.size >= MAX_CONCURRENT_BACKUPS)
      throw new Error(
        `the maximum of ${MAX_CONCURRENT_BACKUPS} backups is already in progress: try again later`,
      )
    const { log, identity, member } = this.components
    const { replica } = member
    await replica.snapshots.takeSnapshot(replica.appliedIndex, replica.confState)
    const record = log.snapshot
    if (record === null || record.chunks === 0) throw new Error('there is no data to back up yet')
    const { idKey: _idKey, hashKey: _hashKey, ...open } = identity.bootstrapRecord as BootstrapRecord
    const unpinSnapshot = replica.snapshots.pinAgainstCompaction(record.index)
    const fileChunks = coalesceChunks(
      encodeBackup(
        log,
        record,
        identity.clusterId,
        open,
        (chunk) => chunkWithoutSecrets(chunk, { keepCredentials: includeCredentials }),
        includeCredentials,
        coverageOf(new ShardRoutes(this.components.swarmTable)),
      ),
    )
    const id = randomUUID()
    this.openBackups.set(id, { fileChunks, unpinSnapshot, lastReadAtMs: monotonicMs() })
    return { id, snapshotIndex: record.index, totalBytes: record.bytes }
  }

  /** Returns the next chunk, or null at the end. */
  async readNextChunk(id: string): Promise<Uint8Array | null> {
    const backup = this.openBackups.get(id)
    if (backup === undefined) throw new Error('the backup was canceled because the client stopped reading it')
    backup.lastReadAtMs = monotonicMs()
    const { done, value } = await backup.fileChunks.next()
    backup.lastReadAtMs = monotonicMs()
    if (done !== true) return value
    this.endBackup(id)
    return null
  }

  /** Ends a backup, so that it no longer delays log compaction. */
  endBackup(id: string): void {
    const backup = this.openBackups.get(id)
    this.openBackups.delete(id)
    backup?.unpinSnapshot()
    void backup?.fileChunks.return(undefined).catch(() => {})
  }

  /** Ends backups that have been idle for too long. */
  closeIdleBackups(): void {
    for (const [id, { lastReadAtMs }] of this.openBackups)
      if (monotonicMs() - lastReadAtMs > BACKUP_IDLE_TIMEOUT_MS) this.endBackup(id)
  }

  endAllBackups(): void {
    for (const id of [...this.openBackups.keys()]) this.endBackup(id)
  }
}

function coverageOf(routes: ShardRoutes) {
  const topology = routes.topology()
  if (topology === null) return {}
  const missingShards = [...new Set(routes.owners())].filter((id) => id !== routes.localShard)
  return { deploymentId: topology.deploymentId, missingShards: missingShards.sort((a, b) => a - b) }
}

async function* coalesceChunks(pieces: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let buffered: Uint8Array[] = []
  let bytes = 0
  for await (const piece of pieces) {
    // Copy the piece, because its bytes are valid only until the next read.
    buffered.push(Uint8Array.from(piece))
    bytes += piece.length
    if (bytes < MIN_BACKUP_CHUNK_BYTES) continue
    yield Buffer.concat(buffered)
    buffered = []
    bytes = 0
  }
  if (bytes > 0) yield Buffer.concat(buffered)
}

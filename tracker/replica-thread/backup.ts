// Streams backup files to the main thread, which pulls pieces at the client's pace, or at the pacer's if
// that is slower. Each chunk is read from the live table between log entries. The number of concurrent
// backups is limited, and idle ones are abandoned.
//
// Every backup starts here, and only while the replica serves. Its lease proves that the table has all
// changes that were acknowledged a lease ago. Any other replica may lack new passkeys, or still have revoked
// ones.

import { randomUUID } from 'node:crypto'
import type { BulkProgress } from '../consensus/bulk/pacer.ts'
import { backupHeaderOf, exportBackup } from '../swarm/backup/export.ts'
import type { SwarmMachine } from '../swarm/machine/machine.ts'
import { ALL_SLOTS } from '../swarm/slots/ring/ring.ts'
import { ShardRoutes } from '../swarm/slots/ring/routes.ts'
import { encodeBackup } from './backup-file.ts'
import type { ReplicaComponents } from './components.ts'
import type { BackupRequest, StartedBackup } from './messages.ts'
import { isServing, isServingOrWaiting } from './status.ts'

/** Maximum number of concurrent backups. Each one holds a copy of the configuration. */
const MAX_CONCURRENT_BACKUPS = 2
/** A backup is abandoned if no chunk is read for this long. */
const BACKUP_IDLE_TIMEOUT_MS = 60_000
/** A step takes longer than this only before its code is compiled, or if the machine lacks CPU time. */
const SLOW_STEP_MS = 20
const MAX_PAUSE_MS = 200

type OpenBackup = {
  readonly fileChunks: AsyncGenerator<Uint8Array, undefined>
  readonly isForced: boolean
  /** Null if the backup stays on this machine. */
  readonly progress: BulkProgress | null
  /** The rest of the current chunk. */
  unsent: Uint8Array
  lastReadAtMs: number
}

export class BackupStreams {
  private readonly components: ReplicaComponents
  private readonly openBackups = new Map<string, OpenBackup>()

  constructor(parts: ReplicaComponents) {
    this.components = parts
  }

  /**
   * Starts a backup. Returns null if the replica is not serving, unless the backup is forced. Throws if there
   * is no data or too many backups are running.
   */
  startBackup({
    includeCredentials = false,
    force: isForced = false,
    recipient,
  }: BackupRequest): StartedBackup | null {
    const nowMs = this.components.clock.now()
    const isCurrent = this.hasCurrentTable(nowMs)
    if (!isForced && !isCurrent) return null
    this.closeIdleBackups(nowMs)
    if (this.openBackups.size >= MAX_CONCURRENT_BACKUPS)
      throw new Error(
        `the maximum of ${MAX_CONCURRENT_BACKUPS} backups is already in progress: try again later`,
      )
    const { swarmTable, swarmMachine, member, bulkPacer } = this.components
    if (swarmMachine.generation === null || swarmTable.clusterId === '')
      throw new Error('there is no data to back up yet')
    const header = backupHeaderOf(swarmTable, member.readyLoop.appliedIndex, includeCredentials)
    const fileChunks = encodeBackup(
      { ...header, isForced: !isCurrent },
      readLiveTable(swarmMachine, includeCredentials, !isCurrent),
    )
    const id = randomUUID()
    const totalBytes = swarmTable.bytesInUse
    const progress = recipient === undefined ? null : bulkPacer.start('backup', recipient, totalBytes)
    this.openBackups.set(id, {
      fileChunks,
      isForced,
      progress,
      unsent: new Uint8Array(),
      lastReadAtMs: nowMs,
    })
    return { id, totalBytes }
  }

  /** Returns the next piece, or null at the end. Rejects if the replica has stopped serving. */
  async readNextChunk(id: string): Promise<Uint8Array | null> {
    const backup = this.openBackups.get(id)
    if (backup === undefined) throw new Error('the backup was canceled because the client stopped reading it')
    const { clock, bulkPacer } = this.components
    const nowMs = clock.now()
    backup.lastReadAtMs = nowMs
    // An election is tolerated, so that it does not waste a long download.
    if (!backup.isForced && !this.hasCurrentTable(nowMs) && !isServingOrWaiting(this.components, nowMs))
      throw new Error('the replica stopped serving during the backup; try again at a replica that is serving')
    const chunk = backup.unsent.length > 0 ? backup.unsent : (await backup.fileChunks.next()).value
    if (chunk === undefined) {
      this.endBackup(id)
      return null
    }
    // A join needs several turns of this thread, and must not wait for a slow step at each.
    const stepMs = clock.now() - nowMs
    if (stepMs > SLOW_STEP_MS) await clock.pause(Math.min(stepMs, MAX_PAUSE_MS))
    const bytes = Math.min(chunk.length, backup.progress === null ? Infinity : bulkPacer.pieceBytesTo())
    // The piece moves to the main thread with its whole buffer, which nothing else may use.
    const isWhole = bytes > Buffer.poolSize && bytes === chunk.buffer.byteLength
    const piece = isWhole ? chunk : new Uint8Array(chunk.subarray(0, bytes))
    backup.unsent = chunk.subarray(bytes)
    if (backup.progress === null) return piece
    await bulkPacer.admit(bytes)
    backup.progress.bytes += bytes
    return piece
  }

  endBackup(id: string): void {
    const progress = this.openBackups.get(id)?.progress
    if (progress) this.components.bulkPacer.end(progress)
    this.openBackups.delete(id)
  }

  private hasCurrentTable(nowMs: number): boolean {
    return isServing(this.components, nowMs)
  }

  private closeIdleBackups(nowMs: number): void {
    for (const [id, { lastReadAtMs }] of this.openBackups)
      if (nowMs - lastReadAtMs > BACKUP_IDLE_TIMEOUT_MS) this.endBackup(id)
  }
}

/**
 * Returns the chunks of a backup of the table as it is now. Reading them throws if the table was replaced or
 * torrents have changed shards, because the backup would then be a mixture or lack torrents. With
 * `isForced`, it accepts a restore that has begun, which cannot finish while the cluster has no majority.
 */
export function readLiveTable(
  machine: Pick<SwarmMachine, 'generation' | 'tableWriter'>,
  includeCredentials: boolean,
  isForced = false,
) {
  const { generation, tableWriter } = machine
  const { store } = tableWriter
  const routes = new ShardRoutes(store)
  const [restores, slotWords] = [store.readCounter('restores'), routes.slotWords()]
  const ownSlots = ALL_SLOTS.filter((slot) => routes.ownerOf(slot) === routes.localShard)
  const { imported } = tableWriter.hybridChunks
  const chunks = exportBackup(tableWriter, includeCredentials)
  return Iterator.from({
    next() {
      if (store.control.isRestoring && !isForced)
        throw new Error('a restore is being applied; take the backup when it has finished')
      if (machine.generation !== generation || store.readCounter('restores') !== restores)
        throw new Error('a restore or a snapshot replaced the table during the backup; try again')
      if (ownSlots.some((slot) => routes.slotWords()[slot] !== slotWords[slot]))
        throw new Error('slots moved to another shard during the backup; try again')
      if (tableWriter.hybridChunks.imported !== imported)
        throw new Error('the swarm of a hybrid torrent moved to this shard during the backup; try again')
      return chunks.next()
    },
  })
}

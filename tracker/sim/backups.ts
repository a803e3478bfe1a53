// Takes backups of the simulated replicas with the production code, and applies the production retention.
// Every backup that counts must contain all changes that were acknowledged a lease before it began, and the
// newest one of each schedule must remain the one that a restore picks.
//
// It only observes: it draws no random number and schedules no event, so it changes no run.

import {
  backupsNewestFirst,
  nextBackupName,
  obsoleteBackups,
  seriesFor,
} from '@skep/runtime/backups/series.ts'
import type { BackupStreams } from '../replica-thread/backup.ts'
import { openBackup } from '../replica-thread/backup-file.ts'
import { torrentRecordsOf, wholeRecordOf } from '../swarm/snapshot/restore-chunks.ts'
import type { InvariantCheckers } from './checkers.ts'
import { ReferenceModel } from './history.ts'
import type { InjectedBug } from './host.ts'
import type { SimulatedNode } from './node.ts'

/** The interval at which each replica that lacks an acknowledged change is asked for a backup. */
const PROBE_INTERVAL_MS = 100
/** The interval between scheduled backups. */
const SCHEDULE_INTERVAL_MS = 3000
/** Reading a whole file is costly, so the contents of only one in this many scheduled backups are checked. */
const BACKUPS_PER_CONTENT_CHECK = 8
/** Two schedules share one directory. One name is the start of the other. */
const SCHEDULES = [
  { owner: 'nightly', keep: 2 },
  { owner: 'nightly-credentials', keep: 1 },
]

export class BackupChecker {
  private readonly nodes: readonly SimulatedNode[]
  private readonly checkers: InvariantCheckers
  private readonly injectedBug: InjectedBug | null
  private files: string[] = []
  private readonly newestByOwner = new Map<string, { file: string; series: string }>()
  private storedCount = 0
  private nextProbeAtMs = 0
  private nextScheduledAtMs = SCHEDULE_INTERVAL_MS

  constructor(nodes: readonly SimulatedNode[], checkers: InvariantCheckers, injectedBug: InjectedBug | null) {
    this.nodes = nodes
    this.checkers = checkers
    this.injectedBug = injectedBug
  }

  isDue(nowMs: number): boolean {
    return nowMs >= this.nextProbeAtMs
  }

  async check(nowMs: number): Promise<void> {
    this.nextProbeAtMs = nowMs + PROBE_INTERVAL_MS
    const requiredIndex = this.checkers.logIndexAcknowledgedALeaseAgo()
    for (const node of this.nodes)
      if (node.member !== null && node.member.appliedLogIndex < requiredIndex)
        await this.takeBackup(node, false)
    if (nowMs < this.nextScheduledAtMs) return
    this.nextScheduledAtMs = nowMs + SCHEDULE_INTERVAL_MS
    await this.takeScheduledBackup()
  }

  /** Asks the replicas in turn, as the operator's Job does. */
  private async takeScheduledBackup(): Promise<void> {
    const count = this.storedCount
    const first = count % this.nodes.length
    for (const node of [...this.nodes.slice(first), ...this.nodes.slice(0, first)]) {
      const clusterId = await this.takeBackup(node, count % BACKUPS_PER_CONTENT_CHECK === 1)
      // The clocks of the nodes differ by minutes, so this time often goes backward.
      if (clusterId !== null)
        return this.store(clusterId, SCHEDULES[count % SCHEDULES.length]!, node.clock.now())
    }
  }

  /** Takes and checks a backup. Returns its cluster ID, or null if the replica gives none that counts. */
  private async takeBackup(node: SimulatedNode, checksContents: boolean): Promise<string | null> {
    const streams = node.clock.isPaused ? null : node.member?.backups
    const started = streams?.startBackup({})
    if (!streams || !started) return null
    const { header, chunks } = await openBackup(piecesOf(streams, started.id))
    const name = `a backup of m${node.nodeNumber} at entry ${header.index}`
    const requiredIndex = this.checkers.logIndexAcknowledgedALeaseAgo()
    if (header.index < requiredIndex)
      this.checkers.recordViolation(
        `${name} lacks entry ${requiredIndex}, which was acknowledged a lease earlier`,
      )
    if (checksContents) {
      const restored = new ReferenceModel()
      for await (const { kind, words } of chunks)
        if (kind === 'swarms')
          for (const record of torrentRecordsOf(words)) restored.restoreTorrent(wholeRecordOf(record))
      this.checkers.checkRestoredSwarms(name, node.nodeNumber, restored)
    }
    streams.endBackup(started.id)
    return header.clusterId
  }

  private store(clusterId: string, { owner, keep }: (typeof SCHEDULES)[number], nowMs: number): void {
    const series = seriesFor(clusterId, this.injectedBug === 'shares-backup-names' ? 'cluster' : owner)
    const file = nextBackupName(this.files, series, nowMs)
    const obsolete = obsoleteBackups(this.files, series, keep)
    this.files = [...this.files, file].filter((name) => !obsolete.includes(name))
    this.storedCount++
    this.newestByOwner.set(owner, { file, series })
    for (const [owner, { file, series }] of this.newestByOwner)
      if (!this.files.includes(file))
        this.checkers.recordViolation(`retention deleted ${file}, the newest backup of ${owner}`)
      else if (backupsNewestFirst(this.files, series)[0] !== file)
        this.checkers.recordViolation(`a restore would not pick ${file}, the newest backup of ${owner}`)
  }
}

async function* piecesOf(streams: BackupStreams, id: string): AsyncGenerator<Uint8Array> {
  for (let piece = await streams.readNextChunk(id); piece !== null; piece = await streams.readNextChunk(id))
    yield piece
}

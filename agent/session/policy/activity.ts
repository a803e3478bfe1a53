// A torrent's seeding time, idle time and time of the last transfer. A reader, such as a stream or the
// download from a link, uses the torrent like a peer that receives data. The time is an argument.

import { seedingSecondsOf } from '@skep/wire/agent/seeding.ts'
import type { TorrentRecord } from '../state/record.ts'

type SavedTimes = Pick<TorrentRecord, 'seedingSeconds' | 'idleSeconds' | 'lastActiveAt'>
type TransferTotals = Pick<TorrentRecord, 'downloadedBytes' | 'uploadedBytes'>
export type ActivitySample = TransferTotals & {
  readonly isRunning: boolean
  /** If true, the time since the last sample is not inactive time. */
  readonly waitsForSpace?: boolean
  readonly isSeeding: boolean
  /** False if peers cannot find the torrent. The time since the last sample is then not idle time. */
  readonly isDiscoverable: boolean
  /** The longest expected time between samples, if they are not taken every second. */
  readonly intervalMs?: number
}

/** A longer gap between two samples means that the machine was suspended or that its clock was set. */
const MAX_SAMPLE_GAP_MS = 30_000
/** A player closes its connection before it seeks, and a recipient downloads one file after another. */
const MAX_GAP_BETWEEN_READERS_MS = 10_000

export class TorrentActivity {
  /** Seeding time before `seedingSince`. */
  seedingSeconds: number
  /** When the current period of seeding began, or null if the torrent is not seeding. */
  seedingSince: number | null = null
  lastActiveAt: number | null
  /** How long the torrent has run and had space, but downloaded nothing (or, as a seed, uploaded nothing). */
  inactiveMs = 0
  /** True if `inactiveMs` has reached the user's limit. The scheduler sets it after each sample. */
  isStalled = false
  /** The part of the total seeding time that is not idle time. */
  private nonIdleSeconds: number
  private downloadedBytes: number
  private uploadedBytes: number
  private sampledAtMs: number | null = null
  private wasDiscoverable = true
  private readerCount = 0
  private lastReadAtMs: number | null = null

  constructor(record: SavedTimes & TransferTotals) {
    this.seedingSeconds = record.seedingSeconds
    this.nonIdleSeconds = record.seedingSeconds - record.idleSeconds
    this.lastActiveAt = record.lastActiveAt
    this.downloadedBytes = record.downloadedBytes
    this.uploadedBytes = record.uploadedBytes
  }

  /** Takes a sample. Returns true if a field of the torrent's status row has changed. */
  update(nowMs: number, sample: ActivitySample): boolean {
    const { isRunning, isSeeding, isDiscoverable, downloadedBytes, uploadedBytes, intervalMs = 0 } = sample
    const { seedingSince: sinceBefore } = this
    const idleBefore = this.idleSeconds(this.sampledAtMs ?? nowMs)
    const gapMs = nowMs - (this.sampledAtMs ?? nowMs)
    const isClockJump = gapMs < 0 || gapMs > MAX_SAMPLE_GAP_MS + intervalMs
    this.sampledAtMs = nowMs
    this.wasDiscoverable = isDiscoverable
    if (isClockJump && this.seedingSince !== null) this.seedingSince += gapMs
    const hasSwitched = isSeeding !== (sinceBefore !== null)
    if (hasSwitched) {
      this.seedingSeconds = seedingSecondsOf(this, nowMs)
      this.seedingSince = isSeeding ? nowMs : null
    }
    if (!isDiscoverable) this.nonIdleSeconds = seedingSecondsOf(this, nowMs) - idleBefore
    const hasDownloaded = downloadedBytes > this.downloadedBytes
    const hasUploaded = uploadedBytes > this.uploadedBytes || this.isBeingRead(nowMs)
    this.downloadedBytes = downloadedBytes
    this.uploadedBytes = uploadedBytes
    if (hasDownloaded || hasUploaded) {
      this.lastActiveAt = nowMs
      this.resetIdleTime(nowMs)
    }
    if (!isRunning || hasSwitched || (isSeeding ? hasUploaded : hasDownloaded)) this.inactiveMs = 0
    else if (!isClockJump && !sample.waitsForSpace) this.inactiveMs += gapMs
    this.isStalled &&= this.inactiveMs > 0
    return hasDownloaded || hasUploaded || this.seedingSince !== sinceBefore
  }

  openReader(): void {
    this.readerCount++
  }

  closeReader(nowMs: number): void {
    this.readerCount--
    this.lastReadAtMs = nowMs
  }

  /** True if a reader is open, or has closed so recently that another may continue its work. */
  isBeingRead(nowMs: number): boolean {
    return (
      this.readerCount > 0 || Math.abs(nowMs - (this.lastReadAtMs ?? Infinity)) < MAX_GAP_BETWEEN_READERS_MS
    )
  }

  resetIdleTime(nowMs: number): void {
    this.nonIdleSeconds = seedingSecondsOf(this, nowMs)
  }

  /** Returns the seeding time since the last transfer, without outages. Only `update` ends an outage. */
  idleSeconds(nowMs: number): number {
    const untilMs = this.wasDiscoverable ? nowMs : this.sampledAtMs!
    return Math.max(0, seedingSecondsOf(this, untilMs) - this.nonIdleSeconds)
  }

  fieldsToSave(nowMs: number): SavedTimes {
    const { lastActiveAt } = this
    return {
      seedingSeconds: seedingSecondsOf(this, nowMs),
      idleSeconds: this.idleSeconds(nowMs),
      lastActiveAt,
    }
  }
}

// The set of all torrents, and the global settings. Changes are saved before they are acknowledged, so they
// survive restarts and crashes. Per-torrent state is in torrent-handle.ts.

import { statfs } from 'node:fs/promises'
import { awaitOrTimeOut } from '@skep/runtime/concurrency.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import type { AddResult, AgentRow, KeptFile, Removed, TorrentRow } from '@skep/wire/agent/control.ts'
import { MAX_LABELS_PER_TORRENT } from '@skep/wire/agent/control-fields.ts'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import { takeTurns } from '../discovery/turns.ts'
import { exists } from '../storage/fs/file-state.ts'
import { mountPointOf } from '../storage/fs/mount-points.ts'
import { fullPath } from '../storage/guard/ledger.ts'
import { encodeResumeData } from '../storage/io/resume.ts'
import { fillLedgerWithImportedFiles, type ImportedFiles } from '../storage/ownership/import.ts'
import type { FileDeletionResult } from '../storage/ownership/remove.ts'
import type { SessionContext } from './context.ts'
import { TorrentScheduler } from './scheduler.ts'
import { readStoredMetadata, type TorrentSource } from './sources.ts'
import type { AllowedPaths } from './state/allowed-paths.ts'
import { CommandError, UnknownTorrentError } from './state/command-error.ts'
import { agentStoppingError } from './state/errors.ts'
import { mergeNewTrackers, mergeNewWebSeeds, RECORD_DEFAULTS, type TorrentRecord } from './state/record.ts'
import type { SettingsStore, SettingsUpdate } from './state/settings.ts'
import { type ActiveRateLimits, activeLimitsAt } from './state/speed-schedule.ts'
import { summarizeKeptFiles } from './status.ts'
import { TorrentHandle, type TorrentIndexes } from './torrent-handle.ts'

/** Interval at which the rate limits, the queue and the seeding goals are reevaluated, in milliseconds. */
const TICK_INTERVAL_MS = 1000
/** Interval between saves of the transfer counters, in milliseconds. */
const SAVE_COUNTERS_INTERVAL_MS = 5 * 60_000
const SAVE_PROGRESS_INTERVAL_MS = 3_600_000
/**
 * Every `FILE_SCAN_INTERVAL_MS`, up to `FILES_PER_SCAN` files of awake torrents are checked for changes by
 * other programs, and about as many of dormant ones.
 */
const FILE_SCAN_INTERVAL_MS = 2000
const FILES_PER_SCAN = 100
/** A dormant torrent counts as at least this many files, because waking it checks them anyway. */
const MIN_FILES_PER_DORMANT_TORRENT = 10
/** At startup, a torrent that must hash its files delays the next one by at most this time. */
const MAX_START_WAIT_MS = 100
/** Complete torrents start in batches of this size, because they rarely need more than a `stat`. */
const SEEDS_PER_BATCH = 32
const MAX_TORRENTS = 100_000

/** The fields of a new torrent's record that differ from the defaults. `folder` is its destination. */
type NewRecord = Partial<TorrentRecord> & { readonly folder: string }

type AddOptions = {
  /** For a torrent from `publish`: when the hashing of its files began, as Unix time in milliseconds. */
  readonly hashingStartedAtMs?: number
  /** The directory that holds the torrent until it is complete. By default, it downloads into `folder`. */
  readonly incompleteDir?: string | null
  /** If true, a torrent that already exists gets only missing metadata. */
  readonly keepsExisting?: boolean
  /** The files that a new torrent takes over from another client. */
  readonly importedFiles?: ImportedFiles | undefined
}

export class Session {
  readonly torrents = new Map<string, TorrentHandle>()
  readonly indexes: TorrentIndexes = { awake: new Set(), hybrids: new Map() }
  readonly settingsStore: SettingsStore
  readonly scheduler: TorrentScheduler = new TorrentScheduler(this)
  readonly allowedPaths: AllowedPaths
  readonly context: SessionContext
  /** The latest files that removals have kept, newest first. */
  keptFiles: readonly KeptFile[] = []
  private activeRateLimits: ActiveRateLimits
  /** Torrents that are being removed, by info-hash: until that is done, they cannot be added again. */
  private readonly pendingRemovals = new Map<string, { entry: TorrentHandle; done: Promise<unknown> }>()
  private readonly intervalTimers: NodeJS.Timeout[] = []
  /**
   * The tail of the queue of torrent removals. They run one at a time, so that each sees whether the previous
   * one deleted the files that both torrents share.
   */
  private lastQueuedRemoval: Promise<unknown> = Promise.resolve()
  /** The awake torrents that the current round of `scanForChangedFiles` has not finished, last one first. */
  private torrentsToScan: TorrentHandle[] = []
  private readonly nextTurnToScan = takeTurns(this.torrents, 1)
  private fileScanTimer: NodeJS.Timeout | undefined
  private isStopped = false

  constructor(context: SessionContext, settingsStore: SettingsStore, allowedPaths: AllowedPaths) {
    this.allowedPaths = allowedPaths
    this.context = context
    this.settingsStore = settingsStore
    this.activeRateLimits = activeLimitsAt(settingsStore.settings, new Date(context.now()))
  }

  /** Loads all torrents, with `overrides` in each record. They then start in the background. */
  async loadAndStartTorrents(overrides: Partial<TorrentRecord> = {}): Promise<void> {
    const { log, recordStore } = this.context
    this.tick()
    this.keptFiles = recordStore.loadKeptFiles()
    const all = recordStore.loadAll((torrent, reason) =>
      log.error({ torrent, reason }, 'cannot load a torrent'),
    )
    for (const { record, outline } of all) {
      let entry: TorrentHandle | undefined
      try {
        const bytes = outline ? null : recordStore.readTorrentFile(record.infoHash)
        entry = new TorrentHandle(
          { ...record, ...overrides },
          bytes ? readStoredMetadata(bytes) : outline,
          this.context,
          this.indexes,
        )
        await entry.fileManager?.loadOwnershipLedger()
        this.torrents.set(record.infoHash, entry)
      } catch (error) {
        await entry?.stopPermanently()
        log.error({ torrent: record.name, reason: (error as Error).message }, 'cannot load a torrent')
      }
    }
    this.scheduler.planQueue()
    this.intervalTimers.push(setInterval(() => this.tick(), TICK_INTERVAL_MS))
    this.intervalTimers.push(setInterval(() => void this.saveProgress(), SAVE_PROGRESS_INTERVAL_MS))
    this.intervalTimers.push(setInterval(() => void this.saveTransferCounters(), SAVE_COUNTERS_INTERVAL_MS))
    // Finish removals that a crash interrupted. They delete only files that the agent created, even if
    // `--adopted` was given, because the user may have added files since.
    const interrupted = [...this.torrents.values()].filter(({ record }) => record.removing)
    this.remove(interrupted, true).catch(({ message }: Error) => log.warn(message))
    this.fileScanTimer = setTimeout(() => void this.scanForChangedFiles(), FILE_SCAN_INTERVAL_MS)
    // Each disk is probed first, so that one that does not respond blocks only one of Node's I/O threads.
    const diskOf = ({ record }: TorrentHandle): string => mountPointOf(record.folder)
    for (const [disk, entries] of Map.groupBy(this.torrents.values(), diskOf)) {
      const start = () => this.startTorrents(entries)
      statfs(disk).then(start, start)
    }
  }

  private async startTorrents(entries: readonly TorrentHandle[]): Promise<void> {
    let batch: Promise<void>[] = []
    for (const entry of entries) {
      batch.push(entry.startOrStopAsConfigured())
      if (entry.record.completedAt !== null && batch.length < SEEDS_PER_BATCH) continue
      await awaitOrTimeOut(MAX_START_WAIT_MS * batch.length, Promise.all(batch))
      batch = []
    }
  }

  private async scanForChangedFiles(): Promise<void> {
    if (this.torrentsToScan.length === 0) this.torrentsToScan = [...this.indexes.awake].reverse()
    for (let filesLeft = FILES_PER_SCAN; filesLeft > 0 && this.torrentsToScan.length > 0; ) {
      filesLeft -= await this.torrentsToScan.at(-1)!.scanFilesForChanges(filesLeft)
      if (filesLeft > 0) this.torrentsToScan.pop()
    }
    for (let filesLeft = FILES_PER_SCAN; filesLeft > 0; ) {
      const [entry] = this.nextTurnToScan()
      if (entry === undefined) break
      filesLeft -= Math.max(await entry.checkDormantFiles(), MIN_FILES_PER_DORMANT_TORRENT)
    }
    if (!this.isStopped) this.fileScanTimer!.refresh()
  }

  private async saveTransferCounters(): Promise<void> {
    await Promise.all(Array.from(this.indexes.awake, (entry) => entry.saveTransferCounters()))
  }

  private async saveProgress(): Promise<void> {
    await Promise.all(Array.from(this.torrents.values(), (entry) => entry.saveProgress())).catch(
      ({ message }: Error) => this.context.log.warn(message),
    )
  }

  /**
   * Adds a torrent, or merges it into an existing one. Rejects if the agent is stopping, the torrent limit is
   * reached or saving fails.
   */
  async add(found: TorrentSource, fields: NewRecord, options: AddOptions = {}): Promise<AddResult> {
    const { infoHashV1, infoHashV2, name, tiers, webSeeds, file, link } = found
    const infoHash = (infoHashV1 ?? infoHashV2!.subarray(0, INFO_HASH_BYTES)).toHex()
    while (this.pendingRemovals.has(infoHash)) await this.pendingRemovals.get(infoHash)!.done
    if (this.isStopped) throw agentStoppingError()
    const folder = options.incompleteDir ?? fields.folder
    const record: TorrentRecord = {
      ...RECORD_DEFAULTS,
      infoHash,
      infoHashV2: infoHashV2?.toHex() ?? null,
      name: name || infoHash,
      link,
      tiers,
      webSeeds,
      addedAt: this.context.now(),
      queueOrder: this.scheduler.nextQueueOrder(),
      ...fields,
      folder,
      finalFolder: folder === fields.folder ? null : fields.folder,
      // A .torrent file has its metadata from the start.
      ...(fields.untilMetadata && file !== null && { paused: true }),
    }
    const [known, ...duplicates] = this.findByInfoHashes(found)
    if (known !== undefined) return await this.mergeIntoExisting(known, duplicates, found, record, options)
    if (this.torrents.size >= MAX_TORRENTS)
      throw new CommandError('busy', `the limit of ${MAX_TORRENTS} torrents is reached; remove some first`)
    const entry = new TorrentHandle(record, file?.contents, this.context, this.indexes)
    entry.hashingStartedAtMs = options.hashingStartedAtMs ?? null
    const { importedFiles } = options
    if (importedFiles) fillLedgerWithImportedFiles(entry.fileManager!.ledger, importedFiles)
    // Register the torrent before the first await, so that concurrent `add` commands create it only once.
    this.torrents.set(infoHash, entry)
    try {
      const resumeData = importedFiles ? encodeResumeData(file!.contents, importedFiles.resumeData) : null
      const saved = this.context.recordStore.add(record, file?.bytes ?? null, resumeData)
      // The ledger of an import is in the same transaction, so `saved` reports its failure too.
      entry.fileManager?.ledger.writePendingChanges().catch(() => {})
      await saved
    } catch (error) {
      this.torrents.delete(infoHash)
      await entry.stopPermanently()
      await entry.fileManager?.releaseOwnership().catch(() => {})
      throw error
    }
    this.scheduler.applyQueue([entry])
    void entry.startOrStopAsConfigured()
    return { infoHash, name, known: false }
  }

  /** Returns the existing torrents that match either info-hash of the source, those with metadata first. */
  findByInfoHashes({ infoHashV1, infoHashV2 }: TorrentSource): TorrentHandle[] {
    const [v1, v2] = [infoHashV1?.toHex(), infoHashV2?.toHex()]
    const keys = [v1, v2?.slice(0, 2 * INFO_HASH_BYTES)]
    // Only the metadata proves that an entry of the index of hybrid torrents has a v1 info-hash.
    const matches = ({ record, fileManager }: TorrentHandle): boolean =>
      keys.includes(record.infoHash) || (v1 ? !v2 && fileManager !== null : record.infoHashV2 === v2)
    const candidates = keys.flatMap((key = '') => [this.torrents.get(key), this.indexes.hybrids.get(key)])
    const all = [...new Set(candidates)].filter((entry) => entry !== undefined).filter(matches)
    return all.sort((a, b) => Number(!a.fileManager) - Number(!b.fileManager))
  }

  /** Gives an existing torrent what it lacks: metadata, trackers, web seeds and labels. */
  private async mergeIntoExisting(
    entry: TorrentHandle,
    duplicates: readonly TorrentHandle[],
    found: TorrentSource,
    added: TorrentRecord,
    options: AddOptions,
  ): Promise<AddResult> {
    const { folder, published, customPaths, origin } = added
    // More trackers or web seeds would disclose a dataset.
    entry.throwIfInDataset('add')
    // A hybrid torrent can have been added twice, by one magnet link for each hash.
    const waiting = duplicates.filter(({ contents }) => contents === null)
    await this.remove(waiting, false)
    const metadataAdded =
      found.file !== null &&
      (await entry.applyTorrentFile(found, found.file.contents.private, {
        ...(added.paused && { paused: true }),
        // Published files are seeded from where they are.
        ...(published && { folder, finalFolder: null, published, customPaths, origin, files: {} }),
        // `overwrite` refers to the files at the destination, not to those in the incomplete directory.
        ...(added.overwrite && {
          overwrite: true,
          folder: entry.record.finalFolder ?? entry.record.folder,
          finalFolder: null,
        }),
      }))
    const { infoHash, name } = entry.record
    const result = { infoHash, name, known: true, ...(metadataAdded && { metadataAdded }) }
    if (options.keepsExisting) return result
    // A private torrent accepts new trackers only from the user.
    const urls = entry.isPrivate ? RECORD_DEFAULTS : found
    const more = mergeNewTrackers(entry.record, added.trackers, urls.tiers)
    if (more !== null) await entry.updateRecord(more)
    const webSeeds = mergeNewWebSeeds(entry.record, found.webSeeds)
    if (webSeeds !== null) await entry.updateRecord({ webSeeds })
    if (added.labels.length > 0) await this.updateLabels([entry], added.labels, [])
    return result
  }

  /** Returns the torrent with this info-hash. Throws a `CommandError` if it does not exist. */
  requireTorrent(infoHash: string): TorrentHandle {
    const entry = this.torrents.get(infoHash)
    if (entry === undefined) throw new UnknownTorrentError(infoHash)
    return entry
  }

  requireTorrents(infoHashes: readonly string[]): TorrentHandle[] {
    return infoHashes.map((infoHash) => this.requireTorrent(infoHash))
  }

  async updateLabels(
    entries: readonly TorrentHandle[],
    add: readonly string[],
    remove: readonly string[],
  ): Promise<void> {
    const all = entries.map(({ record }) =>
      [...new Set([...record.labels, ...add])].filter((label) => !remove.includes(label)),
    )
    if (all.some(({ length }) => length > MAX_LABELS_PER_TORRENT))
      throw new CommandError('busy', `a torrent can have at most ${MAX_LABELS_PER_TORRENT} labels`)
    await Promise.all(entries.map((entry, i) => entry.updateRecord({ labels: all[i]! })))
  }

  async pause(entries: readonly TorrentHandle[]): Promise<void> {
    await Promise.all(entries.map((entry) => entry.pause()))
    this.scheduler.applyQueue(entries)
  }

  /** Resumes torrents. Resolves once the change is saved, without waiting for them to start. */
  async resume(entries: readonly TorrentHandle[], forced = false): Promise<void> {
    const saved = entries.map((entry) => entry.markResumed(forced))
    this.scheduler.applyQueue(entries)
    for (const entry of entries) void entry.startOrStopAsConfigured()
    await Promise.all(saved)
  }

  /**
   * Removes torrents. With `data`, it deletes the files that the agent created. With `adopted`, it also
   * deletes other files that pass their hashes. Rejects if a file cannot be deleted; the torrents
   * are removed even then.
   */
  async remove(entries: readonly TorrentHandle[], data: boolean, adopted = false): Promise<Removed> {
    for (const entry of data ? entries : []) {
      entry.throwIfInPublishDir('delete the data of')
      entry.throwIfInDataset('delete the data of')
    }
    for (const { record } of entries) this.torrents.delete(record.infoHash)
    if (data)
      this.lastQueuedRemoval = this.lastQueuedRemoval.then(() => this.waitForCrossSeeds(entries, true))
    const removals = [...new Set(entries)].map((entry) => {
      const { infoHash } = entry.record
      this.scheduler.seedsNeedingSlots.delete(entry)
      const removal = Promise.all([entry.stopPermanently(), this.lastQueuedRemoval]).then(() =>
        entry.remove(data, adopted),
      )
      this.lastQueuedRemoval = removal.catch(() => {})
      const done = this.lastQueuedRemoval.then(() => this.pendingRemovals.delete(infoHash))
      this.pendingRemovals.set(infoHash, { entry, done })
      return removal
    })
    await Promise.allSettled(removals)
    // One sync serves all removals. After a power failure, a torrent would otherwise own its files again.
    const syncError =
      removals.length > 0 &&
      (await this.context.recordStore.database
        .write([], { usesReserve: true })
        .catch((error: Error) => error))
    const deletions = (await Promise.all(removals)).filter((one) => one !== null)
    const removed = await combineDeletionResults(deletions)
    const { kept, keptCount: count } = removed
    if (count > 0) this.context.log.warn({ count, first: kept[0] }, 'kept files of a deleted torrent')
    // A file that was kept for one of these torrents is now deleted, or listed again.
    const paths = new Set(
      data && this.keptFiles.length > 0
        ? entries
            .flatMap(({ fileManager }) => fileManager?.ledger.files ?? [])
            .flatMap((file) => [fullPath(file), file.ownedTarget])
        : [],
    )
    const earlier = this.keptFiles.filter(({ path }) => !paths.has(path))
    if (count > 0 || earlier.length < this.keptFiles.length) {
      this.keptFiles = summarizeKeptFiles([...kept, ...earlier]).kept
      // The removal has succeeded, even if a full disk keeps the list from being saved.
      await this.context.recordStore.saveKeptFiles(this.keptFiles).catch(() => {})
    }
    const error = deletions.find((deletion) => deletion.error !== null)?.error
    if (error)
      throw new CommandError(
        'impossible',
        `the torrent was removed, but not all of its files: ${error.message}`,
      )
    if (syncError)
      throw new CommandError(
        'impossible',
        `the torrent was removed, but may return after a power failure: ${syncError.message}`,
      )
    return removed
  }

  /**
   * Waits for the first check, move or removal of each torrent that may use files of `entries`. Until that
   * ends, it is unknown whether the torrent needs them. Call it before moving or deleting those files. For
   * a removal, it also checks torrents that were added paused.
   */
  async waitForCrossSeeds(entries: readonly TorrentHandle[], isRemoval = false): Promise<void> {
    const lengthsOf = ({ fileManager }: TorrentHandle) =>
      fileManager?.outline.files.map((file) => file.lengthBytes) ?? []
    const lengths = new Set(entries.flatMap(lengthsOf))
    const mayShare = (other: TorrentHandle) => lengthsOf(other).some((length) => lengths.has(length))
    // Removals already run one at a time.
    for (const { entry, done } of isRemoval ? [] : this.pendingRemovals.values())
      if (mayShare(entry)) await done
    for (const other of this.torrents.values()) {
      if (isRemoval && other.isRelocating && mayShare(other)) await other.whenIdle()
      const files = other.fileManager
      if (files?.ledger.hasFinalPaths !== false || entries.includes(other) || !mayShare(other)) continue
      if (!isRemoval && other.record.paused && files.ledger.files.length === 0) continue
      if (!(await files.isNameTakenIn(await files.folderToCheck()))) continue
      await other.whenIdle()
      if (isRemoval && files.ledger.files.length === 0)
        await Promise.allSettled([other.requestRecheck(), other.startOrStopAsConfigured()])
      if (this.isStopped) throw agentStoppingError()
    }
  }

  /**
   * Applies and saves settings. Rejects and changes nothing if the port cannot be bound or the DHT cannot
   * run. The caller checks the directories.
   */
  async updateSettings(changed: SettingsUpdate): Promise<void> {
    const { dht, peerManager, setListenPort } = this.context
    if (dht === null && (changed.dht ?? 'off') !== 'off' && changed.dht !== this.settingsStore.settings.dht)
      throw new CommandError(
        'impossible',
        `cannot turn on the DHT: the agent has no UDP port; set ${agentOptionName('dht')} or ${agentOptionName('utp')} to on and restart it`,
      )
    if (changed.listenPort !== undefined) await setListenPort(changed.listenPort)
    const saved = this.settingsStore.update(changed)
    if (changed.dht !== undefined) dht?.setMode(changed.dht)
    peerManager.dht = dht?.isEnabled ? dht : null
    peerManager.connectionManager.encryption = this.settingsStore.settings.encryption
    if (changed.queue !== undefined) this.scheduler.applyQueue()
    this.tick()
    await saved
  }

  private tick(): void {
    if (this.isStopped) return
    this.activeRateLimits = activeLimitsAt(this.settingsStore.settings, new Date(this.context.now()))
    this.context.peerManager.setGlobalRateLimits(this.activeRateLimits)
    this.scheduler.tick()
  }

  /** Returns the total transfer rates and the active limits for an `AgentRow`. */
  transferSummary(): Pick<
    AgentRow,
    'downBytesPerSecond' | 'upBytesPerSecond' | 'downLimit' | 'upLimit' | 'alternative'
  > {
    let [down, up] = [0, 0]
    for (const entry of this.indexes.awake) {
      const row = entry.toStatusRow()
      down += row.downBytesPerSecond
      up += row.upBytesPerSecond
    }
    const { down: downLimit, up: upLimit, alternative } = this.activeRateLimits
    return { downBytesPerSecond: down, upBytesPerSecond: up, downLimit, upLimit, alternative }
  }

  *torrentRows(): Iterable<TorrentRow> {
    this.scheduler.completePlan()
    for (const entry of this.torrents.values()) yield entry.toStatusRow()
  }

  /** Stops all torrents and saves their transfer counters. */
  async stop(): Promise<void> {
    this.isStopped = true
    this.context.hooks.stop()
    for (const timer of this.intervalTimers) clearInterval(timer)
    clearTimeout(this.fileScanTimer)
    const stopAll = (entries: Iterable<TorrentHandle>) =>
      Array.from(entries, (entry) => entry.stopPermanently())
    // Save all state before the `stopped` announces of the dormant torrents compete with it.
    await Promise.all([this.saveProgress(), ...stopAll(this.indexes.awake)])
    await Promise.all(stopAll(this.torrents.values()))
    await this.lastQueuedRemoval
  }
}

/** Combines the results of several deletions. */
async function combineDeletionResults(deletions: readonly FileDeletionResult[]): Promise<Removed> {
  const keptByPath = new Map<string, KeptFile>()
  // A file that was kept because two torrents shared it may have been deleted with the second torrent.
  for (const file of deletions.flatMap((deletion) => deletion.kept))
    if (file.reason !== 'shared' || (await exists(file.path))) keptByPath.set(file.path, file)
  return {
    deleted: deletions.reduce((sum, { deleted }) => sum + deleted, 0),
    ...summarizeKeptFiles([...keptByPath.values()]),
  }
}

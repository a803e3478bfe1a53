// One torrent in the session. It owns the torrent's persisted state, its event loop while it runs, and its
// peer discovery. Private torrents are announced only to their own trackers (BEP 27). It has no timers; the
// session drives periodic work.

import type {
  Command,
  Details,
  DetailsPart,
  FileRow,
  KeptFile,
  TorrentRow,
  TorrentState,
} from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { type Metainfo, swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { MediaFile } from '../api/agent.ts'
import { CommandError } from '../api/auth/command-error.ts'
import type { MetadataDownload } from '../engine/metadata-loop.ts'
import type { RunEvents, TorrentRun } from '../engine/torrent-loop.ts'
import { DataUnavailableError } from '../storage/guard/errors.ts'
import type { Deletion } from '../storage/ownership/remove.ts'
import type { Candidate, Source } from '../torrent/state/events.ts'
import type { SessionContext } from './context.ts'
import {
  addDhtNodes,
  announceStatsOf,
  type PeerDiscovery,
  peersToRemember,
  startPeerDiscovery,
  watchSwarm,
} from './peer-sources.ts'
import { fetchExactSource, filesOf, peersOf, type TorrentSource, torrentOf } from './sources.ts'
import { agentStoppingError, metadataUnknownError, notRunningError } from './state/errors.ts'
import { EventLog } from './state/event-log.ts'
import {
  applyPeerSettings,
  applySavedSettings,
  candidateOf,
  type LimitsUpdate,
  type PeerSettings,
  visibleFiles,
  wantedFiles,
  withFiles,
  withPeerSettings,
} from './state/priorities.ts'
import { hashesOf, type TorrentRecord, withFileUrls } from './state/state-store.ts'
import { mediaOf } from './state/stream-reader.ts'
import {
  countsOf,
  fileRows,
  peerRows,
  pieceMap,
  reuseUnchangedRows,
  torrentRow,
  trackerRows,
} from './status.ts'
import { fingerprintOf, type Operation, TorrentFiles } from './torrent-files.ts'

type Priorities = Pick<Extract<Command, { command: 'prioritize' }>, 'files' | 'peers' | 'sequential'>

/** Torrent metadata. A torrent from a magnet link initially has no piece layers. */
type KnownMetadata = Contents & Partial<Pick<Metainfo, 'pieceLayers' | 'nodes'>>

export class TorrentHandle {
  record: TorrentRecord
  /** The metadata, or null while only the info-hash is known. */
  contents: KnownMetadata | null
  /** Manages the torrent's files on disk. Null until the metadata is known. */
  files: TorrentFiles | null
  /**
   * When `publish` began to hash the files, as Unix time in milliseconds. If no file has changed since, the
   * torrent's first start does not hash them again.
   */
  hashedSinceMs: number | null = null
  private readonly context: SessionContext
  private readonly eventLog: EventLog
  private run: TorrentRun | null = null
  /** The metadata download, which runs while only the info-hash is known. */
  private magnet: MetadataDownload | null = null
  private discovery: PeerDiscovery | null = null
  /** Set while the files are being checked or moved. Aborting it cancels the operation. */
  private operation: AbortController | null = null
  /** Progress of the running file check or move, from 0 to 1. */
  private checkProgress = 0
  /** The missing or changed files that caused `failure`, with fingerprints to detect their restoration. */
  private unavailableFiles: {
    readonly paths: readonly string[]
    readonly fingerprintAtFailure: string
    lastFingerprint?: string
  } | null = null
  /** Another program has changed a file of the running torrent. The next `scan` restarts the torrent. */
  private filesChanged = false
  /** The error that stops the torrent, or null if there is none. */
  private failure: string | null = null
  /** Additional upload limit for slow seeding, in bytes per second. Null if slow seeding does not apply. */
  private slowSeedingLimit: number | null = null
  private row: TorrentRow | null = null
  /** Number of verified pieces when `row` was built. */
  private rowPieces = -1
  /** Bitfield of the verified pieces while the torrent is stopped, or null if it is not known. */
  private stoppedHave: Uint8Array | null = null
  private ended = false
  /** Set once the torrent is removed. Its state is no longer saved. */
  private removed = false
  /** Set by `verify`: the next start hashes all files. */
  private recheck: { readonly overwrite: boolean } | null
  /** True if the torrent must be reopened to check or move its files, whether it is running or paused. */
  private needsReopen: boolean
  /** Bytes transferred in this run as of the last `saveCounters` call. */
  private lastSavedTransferBytes = 0
  /** Tail of the queue that serializes lifecycle operations. */
  private queue: Promise<void> = Promise.resolve()

  constructor(record: TorrentRecord, contents: KnownMetadata | null, shared: SessionContext) {
    this.record = record
    this.contents = contents
    this.context = shared
    this.eventLog = new EventLog(shared.now)
    // Repeat an interrupted `verify`, but without `--overwrite`: the user may have edited the files since.
    this.recheck = record.verifying ? { overwrite: false } : null
    this.needsReopen = contents !== null && record.from.length > 0
    this.files = contents === null ? null : new TorrentFiles(this, shared.peers.disk, shared.recordStore)
  }

  /** The 20-byte info-hashes used in handshakes. A hybrid torrent has two. */
  get infoHashes(): Uint8Array[] {
    return this.contents === null ? hashesOf(this.record) : swarmHashes(this.contents)
  }

  /**
   * Updates the persisted state and resolves once it is on disk. If saving fails, it rejects, but the change
   * still applies until the agent exits.
   */
  async change(changed: Partial<TorrentRecord>): Promise<void> {
    this.record = { ...this.record, ...changed }
    this.row = null
    if (changed.trackers !== undefined) this.discovery?.updateTrackers(this.record)
    if (changed.webSeeds !== undefined) this.run?.webSeeds?.add(changed.webSeeds)
    if (!this.removed) await this.context.recordStore.save(this.record)
  }

  /**
   * Like `change`, but logs a failure instead of rejecting. A full disk must not crash the agent, and the
   * next save writes the whole state.
   */
  private async saveInBackground(changed: Partial<TorrentRecord>): Promise<void> {
    await this.change(changed).catch(({ message }: Error) =>
      this.context.log.warn({ torrent: this.record.name }, message),
    )
  }

  /**
   * Starts or stops the torrent to match its persisted state. Never rejects; errors become the torrent's
   * state. After a stop, no more data is transferred, but trackers may still be contacted.
   */
  reconcile(): Promise<void> {
    if (this.ended) this.operation?.abort()
    this.queue = this.queue.then(async () => {
      if (this.needsReopen && this.run !== null) await this.close(this.run)
      if (this.contents === null && this.shouldRun) this.fetchMetadata()
      else if ((this.shouldRun || (this.needsReopen && !this.ended)) && this.run === null)
        await this.open(this.contents!)
      if (!this.shouldRun) await this.deactivate()
      this.row = null
    })
    return this.queue
  }

  /**
   * Pauses the torrent, and resolves once it has stopped and the change is saved. It interrupts a running
   * file check or move.
   */
  async pause(): Promise<void> {
    const saved = this.change({ paused: true })
    if (!this.needsReopen) this.operation?.abort()
    if (this.unavailableFiles !== null) this.failure = null
    this.unavailableFiles = null
    await Promise.all([saved, this.reconcile()])
  }

  /**
   * Starts a recheck of all files. Missing files are downloaded again. With `overwrite`, files that differ
   * are repaired in place. Resolves once the request is saved. Rejects if the metadata is unknown, or if
   * `overwrite` is set for a published torrent.
   */
  async verify(overwrite: boolean): Promise<void> {
    if (this.contents === null) throw metadataUnknownError()
    if (overwrite && this.record.whole)
      throw new CommandError(
        'impossible',
        `cannot overwrite the files of ${this.record.name}: published files are read-only`,
      )
    this.recheck = { overwrite }
    this.restart()
    await this.change({ verifying: true })
  }

  /**
   * Checks up to `limit` files for changes by other programs, and restarts the torrent if there are any.
   * Returns the number of checked files, which is less than `limit` when the torrent's last file was reached.
   */
  async scan(limit: number): Promise<number> {
    const { run, unavailableFiles } = this
    if (run !== null) {
      const checked = await run.scan(limit)
      if (this.filesChanged && this.run === run) this.restart()
      return checked
    }
    if (unavailableFiles === null) return 0
    const fingerprint = await fingerprintOf(unavailableFiles.paths)
    // Wait until the files are the same in two scans, so that a file is not checked while it is being
    // restored.
    const isStable = fingerprint === unavailableFiles.lastFingerprint
    unavailableFiles.lastFingerprint = fingerprint
    if (
      isStable &&
      fingerprint !== unavailableFiles.fingerprintAtFailure &&
      this.unavailableFiles === unavailableFiles
    )
      this.restart()
    return 0
  }

  private restart(): void {
    this.needsReopen = true
    this.row = null
    void this.reconcile()
  }

  /**
   * Moves the files to `folder`, and returns those that also remain at the old location, for example for
   * another torrent. Rejects if the move is not allowed or fails.
   */
  async move(folder: string): Promise<KeptFile[]> {
    this.requireOutsidePublishDir('move')
    if (this.files === null) {
      await this.change({ folder })
      return []
    }
    if (folder === this.record.folder && this.record.from.length === 0 && this.operation === null) return []
    return await this.runWhileClosed((files, operation) => this.moveFiles(files, folder, operation))
  }

  /**
   * Renames one file. The result lists the file if it also remains under its old name, for example for
   * another torrent. Rejects if the rename is not allowed or fails.
   */
  async rename(file: number, name: string): Promise<KeptFile[]> {
    this.requireOutsidePublishDir('rename a file of')
    if (this.contents === null) throw metadataUnknownError()
    const at = visibleFiles(this.contents)[file]
    if (at === undefined) throw new CommandError('unknown', `file ${file} not found in the torrent`)
    const onPlanned = (path: string): Promise<void> =>
      this.change({ names: { ...this.record.names, [at]: path } })
    return await this.runWhileClosed((files, operation) => files.rename(at, name, operation, onPlanned))
  }

  /** Throws a `forbidden` error for a torrent from --publish-dir, whose files the agent never changes. */
  requireOutsidePublishDir(operation: string): void {
    const { origin, name } = this.record
    if (origin === null) return
    throw new CommandError(
      'forbidden',
      `cannot ${operation} ${name}: the agent never changes files in --publish-dir. Move or delete ${origin.path} yourself, and the torrent follows`,
    )
  }

  /**
   * Saves the new directory before moving the first file, so that a restart can finish an interrupted move.
   */
  private async moveFiles(files: TorrentFiles, folder: string, operation: Operation): Promise<KeptFile[]> {
    const from = [...new Set([...this.record.from, this.record.folder])]
    const kept = await files.move(folder, operation, () => this.change({ folder, from }))
    await this.change({ from: [] })
    this.eventLog.add('moved', folder)
    return kept
  }

  /** Closes the torrent, runs `work` on its files, and starts the torrent again unless it is paused. */
  private async runWhileClosed<T>(
    work: (files: TorrentFiles, operation: Operation) => Promise<T>,
  ): Promise<T> {
    const done = this.queue.then(async () => {
      if (this.ended) throw agentStoppingError()
      const operation = this.beginOperation()
      try {
        if (this.run !== null) await this.close(this.run)
        return await work(this.files!, operation)
      } catch (error) {
        const { aborted } = operation.signal
        const reason = aborted
          ? 'the operation was interrupted; run it again to finish'
          : (error as Error).message
        throw error instanceof CommandError ? error : new CommandError('impossible', reason)
      } finally {
        this.operation = null
      }
    })
    this.queue = done.then(() => {}).catch(() => {})
    try {
      return await done
    } finally {
      await this.reconcile()
    }
  }

  /**
   * Puts the torrent in the `checking` state for a file check or move. The caller ends that state by setting
   * `this.operation` to null.
   */
  private beginOperation(): Required<Operation> {
    this.operation = new AbortController()
    this.checkProgress = 0
    this.failure = null
    this.unavailableFiles = null
    this.row = null
    return {
      signal: this.operation.signal,
      progress: (count, all) => {
        this.checkProgress = count / all
      },
    }
  }

  private get shouldRun(): boolean {
    return !this.ended && !this.record.paused
  }

  /** Starts to fetch the metadata from peers (BEP 9) and from the link's `xs` URL. */
  private fetchMetadata(): void {
    if (this.magnet !== null) return
    const { infoHash, infoHashV2, link } = this.record
    const isV2 = infoHashV2?.startsWith(infoHash) === true
    this.failure = null
    this.magnet = this.context.peers.openMagnet({
      infoHashV1: isV2 ? null : Uint8Array.fromHex(infoHash),
      infoHashV2: infoHashV2 === null ? null : Uint8Array.fromHex(infoHashV2),
      events: {
        onMetadata: (contents) => void this.onMetadata(contents),
        onInvalid: (reason) => this.fail(new Error(reason)),
      },
    })
    this.startDiscovery(false)
    this.magnet.addCandidates('manual', peersOf(link))
    const { addressPolicy, userAgent, exactSourceLimit: limit } = this.context
    const options = { addressPolicy, userAgent, limit, signal: this.magnet.signal }
    void fetchExactSource(link, options, (reason) => this.eventLog.add('source-error', reason)).then(
      (found) => found && this.onMetadata(found),
    )
  }

  /** Handles metadata that peers have sent, or a .torrent file from the magnet link's `xs` URL. */
  private async onMetadata(source: Contents | TorrentSource): Promise<void> {
    try {
      if ('file' in source) await this.supplyMetadata(source, false)
      else await this.setMetadata(source, torrentOf(source, this.record.tiers), () => ({}))
    } catch (error) {
      if (this.contents === null) this.fail(error as Error)
      else this.context.log.warn({ torrent: this.record.name }, (error as Error).message)
    }
  }

  /**
   * Takes the metadata, trackers and web seeds of a magnet link from its .torrent file. Resolves with false
   * if the metadata is already known. Rejects if they cannot be saved.
   */
  supplyMetadata(
    found: TorrentSource,
    replaceTrackers: boolean,
    changed: Partial<TorrentRecord> = {},
  ): Promise<boolean> {
    const { contents, bytes } = found.file!
    return this.setMetadata(contents, bytes, () => {
      // Discovery restarts with the file's trackers. A private torrent drops the peers found so far (BEP 27).
      this.discovery?.stop()
      this.discovery = null
      if (contents.private && this.magnet !== null) {
        this.context.peers.closeMagnet(this.magnet)
        this.magnet = null
      }
      return { ...withFileUrls(this.record, found, replaceTrackers), ...changed }
    })
  }

  /**
   * Stores the torrent's metadata, and resolves with false if another source has supplied it first. Only if
   * it is stored, `accepted` is called and returns further changes to the torrent's record.
   */
  private setMetadata(
    contents: KnownMetadata,
    torrent: Uint8Array,
    accepted: () => Partial<TorrentRecord>,
  ): Promise<boolean> {
    if (this.contents !== null) return Promise.resolve(false)
    const done = this.queue.then(async () => {
      if (this.contents !== null || this.ended) return false
      await this.context.recordStore.saveTorrent(this.record.infoHash, torrent)
      const { link, paused, untilMetadata } = this.record
      this.contents = contents
      this.files = new TorrentFiles(this, this.context.peers.disk, this.context.recordStore)
      this.failure = null
      this.context.log.info({ torrent: contents.name }, 'metadata received')
      this.eventLog.add('metadata')
      const saved = this.change({
        hasLedger: true,
        name: contents.name,
        paused: paused || untilMetadata,
        files: filesOf(link, contents),
        infoHashV2: contents.infoHashV2?.toHex() ?? null,
        ...accepted(),
      })
      // Awaiting `reconcile` would deadlock, because it is queued behind this operation.
      void this.reconcile()
      await saved
      return true
    })
    this.queue = done.then(() => {}).catch(() => {})
    return done
  }

  /** Saves the piece layers of a v2 torrent. They complete the .torrent file for restarts and exports. */
  private async onPieceLayers(contents: KnownMetadata): Promise<void> {
    this.contents = contents
    // With the piece hashes known, a restart can check the files that already exist on disk.
    if (!this.files!.ledger.placed) this.restart()
    const { infoHash, tiers } = this.record
    // If saving fails, the piece layers are requested from peers again after a restart.
    await this.context.recordStore.saveTorrent(infoHash, torrentOf(contents, tiers)).catch(() => {})
  }

  private async deactivate(): Promise<void> {
    this.discovery?.stop()
    this.discovery = null
    if (this.magnet !== null) this.context.peers.closeMagnet(this.magnet)
    this.magnet = null
    if (this.run !== null) await this.close(this.run)
    if (this.ended) return
    this.eventLog.add('paused')
    this.stoppedHave ??= (await this.files?.savedPieces()) ?? null
    this.discovery = watchSwarm(this.context, {
      infoHashes: this.infoHashes,
      isPrivate: this.contents?.private ?? false,
      record: this.record,
      onTrackerChange: () => {
        this.row = null
      },
    })
  }

  private async open(contents: KnownMetadata): Promise<void> {
    const { magnet, recheck } = this
    const files = this.files!
    const operation = this.beginOperation()
    this.recheck = null
    this.needsReopen = false
    this.filesChanged = false
    try {
      if (this.record.from.length > 0) await this.moveFiles(files, this.record.folder, operation)
      if (this.shouldRun || recheck !== null) await this.start(contents, operation, recheck)
    } catch (error) {
      if (!files.ledger.placed) files.ledger.files = []
      if (operation.signal.aborted) this.recheck ??= recheck
      else this.fail(error as Error)
      if (error instanceof DataUnavailableError)
        this.unavailableFiles = {
          paths: error.paths,
          fingerprintAtFailure: await fingerprintOf(error.paths, error.states),
        }
    }
    if (this.record.verifying && this.recheck === null) await this.saveInBackground({ verifying: false })
    if (magnet !== null) this.context.peers.closeMagnet(magnet)
    this.magnet = null
    this.operation = null
  }

  private runEvents(contents: KnownMetadata): RunEvents {
    return {
      onComplete: () => void this.onDownloadComplete(),
      onAllDownloaded: () => {
        if (this.record.completedEvent === 'waiting') void this.saveInBackground({ completedEvent: 'due' })
      },
      logEvent: this.eventLog.add,
      onFileChanged: () => {
        this.filesChanged = true
      },
      onPieceLayers: (pieceLayers) => void this.onPieceLayers({ ...contents, pieceLayers }),
    }
  }

  private onConflict(from: string, to: string): void {
    const message = `${from} is taken by other data and was left as it is; the torrent uses ${to}`
    this.eventLog.add('conflict', message)
    this.context.log.warn({ torrent: this.record.name }, message)
  }

  private async start(
    contents: KnownMetadata,
    operation: Operation,
    recheck: TorrentHandle['recheck'],
  ): Promise<void> {
    const { infoHashes, magnet, hashedSinceMs, context } = this
    const priorities = this.record.files
    this.hashedSinceMs = null
    this.run = await context.peers.open({
      ...this.files!.storeOptions,
      ...operation,
      infoHashes,
      contents,
      magnet,
      hashedSinceMs,
      folder: this.record.folder,
      recheck: recheck !== null,
      overwrite: this.record.overwrite || recheck?.overwrite === true,
      filePriorities: wantedFiles(contents, this.record.files),
      pieceLayers: contents.pieceLayers,
      webSeeds: {
        urls: this.record.webSeeds,
        addressPolicy: context.addressPolicy,
        userAgent: context.userAgent,
      },
      events: this.runEvents(contents),
      onConflict: (from, to) => this.onConflict(from, to),
    })
    // A `prioritize` command may have arrived while the files were being checked.
    if (this.record.files !== priorities)
      await this.run.setFilePriorities(wantedFiles(contents, this.record.files))
    // `--overwrite` applies only to the files that existed at the torrent's first start, so clear it now.
    if (this.record.overwrite && this.files!.ledger.placed) await this.saveInBackground({ overwrite: false })
    if (this.shouldRun) this.eventLog.add('started')
    this.applyLimits()
    applySavedSettings(this.run, this.record)
    const found = this.run.isComplete && this.run.torrent.seeding && this.record.completedAt === null
    if (this.shouldRun) this.startDiscovery(contents.private)
    if (this.shouldRun) addDhtNodes(this.context, contents)
    this.run.addCandidates('manual', peersOf(this.record.link))
    this.run.addCandidates('resume', this.record.met)
    // Announce `completed` only for data that was downloaded, not for files that already existed.
    if (this.run.torrent.seeding && this.record.completedEvent === 'waiting')
      await this.saveInBackground({
        completedEvent: 'done',
        ...(found && { completedAt: this.context.now() }),
      })
    else if (found) await this.saveInBackground({ completedAt: this.context.now() })
  }

  private fail({ message }: Error): void {
    this.failure = message
    this.eventLog.add('failed', message)
    this.context.log.warn({ torrent: this.record.name, reason: this.failure }, 'torrent failed')
  }

  private async close(run: TorrentRun): Promise<void> {
    this.discovery?.stop()
    this.discovery = null
    this.run = null
    // Update progress and counters before closing, so that they never appear to decrease.
    this.stoppedHave = run.torrent.have
    const saved = this.saveInBackground({ ...countsOf(this.record, run), met: peersToRemember(run) })
    await this.context.peers.close(run)
    await saved
  }

  /** Saves the transfer counters, so that a crash loses little of them. */
  async saveCounters(): Promise<void> {
    const { run } = this
    if (run === null || run.torrent.downBytes + run.torrent.upBytes === this.lastSavedTransferBytes) return
    this.lastSavedTransferBytes = run.torrent.downBytes + run.torrent.upBytes
    const counted = { ...countsOf(this.record, run), met: peersToRemember(run) }
    await this.context.recordStore.save({ ...this.record, ...counted }).catch(() => {})
  }

  /** Stops the torrent permanently. */
  async end(): Promise<void> {
    this.ended = true
    await this.reconcile()
  }

  /**
   * Deletes the saved state of a torrent after `end` has stopped it. With `deleteData`, it first deletes the
   * torrent's files and returns which were deleted or kept.
   */
  async remove(deleteData: boolean, includeAdopted: boolean): Promise<Deletion | null> {
    // A full disk must not prevent the deletion that frees it, so a failed save is only logged.
    if (deleteData) await this.saveInBackground({ removing: true })
    this.removed = true
    const failed = (error: Error): Deletion => ({ deleted: 0, kept: [], error })
    const deletion = deleteData ? await this.files?.delete(includeAdopted).catch(failed) : null
    await this.files?.release()
    await this.context.recordStore.forget(this.record.infoHash)
    return deletion ?? null
  }

  async limit({ down = this.record.downLimit, up = this.record.upLimit }: LimitsUpdate): Promise<void> {
    const saved = this.change({ downLimit: down, upLimit: up })
    this.applyLimits()
    await saved
  }

  /** Sets the slow seeding limit in bytes per second. With null, only the torrent's own limit applies. */
  setSlowSeedingLimit(up: number | null): void {
    if (up === this.slowSeedingLimit) return
    this.slowSeedingLimit = up
    this.row = null
    this.applyLimits()
  }

  private applyLimits(): void {
    const { downLimit: down, upLimit } = this.record
    const up =
      this.slowSeedingLimit === null
        ? upLimit
        : Math.min(upLimit ?? this.slowSeedingLimit, this.slowSeedingLimit)
    this.run?.limit({ down, up })
  }

  async limitPeer(peer: Candidate, { down, up }: LimitsUpdate): Promise<void> {
    await this.updatePeerSettings(peer, {
      ...(down !== undefined && { down }),
      ...(up !== undefined && { up }),
    })
  }

  /** Applies the given priorities and leaves the others unchanged. Rejects if a file does not exist. */
  async prioritize({ files = [], peers = [], sequential }: Priorities): Promise<void> {
    const { contents, run } = this
    if (files.length > 0) {
      if (contents === null) throw metadataUnknownError()
      const updated = withFiles(contents, this.record.files, files)
      await this.change({ files: updated })
      // If missing files stopped the torrent, retry it: the new priorities may skip those files.
      if (this.unavailableFiles !== null) this.restart()
      await run?.setFilePriorities(wantedFiles(contents, updated)).catch((error: Error) => {
        throw new CommandError('impossible', error.message)
      })
    }
    if (sequential !== undefined) {
      run?.handleEvent({ kind: 'sequential', enabled: sequential })
      await this.change({ sequential })
    }
    for (const { peer, priority } of peers) await this.updatePeerSettings(candidateOf(peer), { priority })
  }

  private async updatePeerSettings(peer: Candidate, updated: Partial<PeerSettings>): Promise<void> {
    const { peers: before } = this.record
    const peers = withPeerSettings(before, peer, updated)
    if (this.run !== null)
      applyPeerSettings(this.run, peer.address, peers[peer.address], before[peer.address])
    await this.change({ peers })
  }

  /** Connects to peers that the user specified. Throws if the torrent is paused. */
  connect(peers: readonly Candidate[]): void {
    if (!this.shouldRun) throw notRunningError()
    void this.queue.then(() => this.addCandidates('manual', peers))
  }

  /**
   * Returns a file for streaming, or null if there is no such file. Throws if its data cannot arrive, for
   * example because the torrent is paused.
   */
  mediaFile(file: number): MediaFile | null {
    const { run, contents, record } = this
    const at = contents === null ? undefined : visibleFiles(contents)[file]
    if (contents === null || at === undefined) return null
    if (run === null) throw notRunningError()
    return mediaOf(run, contents, record, at)
  }

  /** Returns the .torrent file and its metadata. Rejects while only the info-hash is known. */
  async torrentFile(): Promise<{ readonly contents: Contents; readonly bytes: Uint8Array }> {
    const bytes = await this.context.recordStore.torrent(this.record.infoHash)
    if (bytes === null || this.contents === null) throw metadataUnknownError()
    return { contents: this.contents, bytes }
  }

  /**
   * Starts peer discovery with all permitted sources. Discovery that was started for the magnet link
   * continues if it still applies.
   */
  private startDiscovery(isPrivate: boolean): void {
    const { infoHashes, discovery: seeking } = this
    if (seeking?.isPrivate === isPrivate && seeking.infoHashes.length === infoHashes.length) return
    seeking?.stop()
    this.discovery = startPeerDiscovery(this.context, {
      infoHashes,
      isPrivate,
      record: this.record,
      completed: this.needsCompletedAnnounce,
      onCompletedAcknowledged: () => this.saveInBackground({ completedEvent: 'done' }),
      stats: () => announceStatsOf(this.run, this.magnet?.connections.size ?? 0),
      onPeers: (source, peers) => this.addCandidates(source, peers),
      onTrackerChange: () => {
        this.row = null
        this.eventLog.recordTrackerStatus(this.discovery?.trackers() ?? [])
      },
    })
  }

  private addCandidates(source: Source, peers: readonly Candidate[]): void {
    const target = this.run ?? this.magnet
    target?.addCandidates(source, peers)
  }

  private get needsCompletedAnnounce(): boolean {
    return this.record.completedEvent === 'due' && this.run?.torrent.seeding === true
  }

  private async onDownloadComplete(): Promise<void> {
    if (this.needsCompletedAnnounce) this.discovery?.completed()
    if (this.record.completedAt !== null) return
    this.context.log.info({ torrent: this.record.name }, 'complete')
    this.eventLog.add('complete')
    await this.saveInBackground({ completedAt: this.context.now() })
  }

  private get state(): TorrentState {
    if (this.operation !== null || this.needsReopen) return 'checking'
    if (this.failure !== null) return 'failed'
    if (this.record.paused) return 'paused'
    if (this.contents === null) return 'metadata'
    if (this.run === null) return this.shouldRun ? 'checking' : 'paused'
    if (this.run.checkProgress !== null) return 'checking'
    return this.run.torrent.complete ? 'seeding' : 'downloading'
  }

  /** True if the torrent is idle, so that the cached row is still accurate. */
  private isIdle({ state, problem, uploadedBytes }: TorrentRow): boolean {
    if (this.operation !== null || this.magnet !== null) return false
    const torrent = this.run?.torrent
    if (torrent === undefined) return true
    // A peer can connect, download and disconnect between two calls.
    if (this.record.uploadedBytes + torrent.upBytes !== uploadedBytes) return false
    return (
      torrent.peers.size === 0 && torrent.complete === (state === 'seeding') && torrent.diskError === problem
    )
  }

  /** Returns the torrent's status row. Returns the same object as long as nothing changes. */
  toRow(): TorrentRow {
    const { run, row } = this
    const pieces = run?.torrent.havePieces ?? -1
    if (row !== null && row.peers === 0 && this.isIdle(row) && pieces === this.rowPieces) return row
    this.rowPieces = pieces
    const { record, contents, stoppedHave, state, failure } = this
    const checkProgress = run?.checkProgress ?? this.checkProgress
    const swarm = this.discovery?.trackers() ?? []
    const peers = run?.torrent.peers.size ?? this.magnet?.connections.size ?? 0
    const next = torrentRow({
      record,
      contents,
      run,
      stoppedHave,
      state,
      checkProgress,
      failure,
      swarm,
      peers,
      ...countsOf(record, run),
      slowed: this.slowSeedingLimit !== null,
    })
    if (row === null || Object.entries(next).some(([key, value]) => row[key as keyof TorrentRow] !== value))
      this.row = next
    return this.row!
  }

  details(parts: readonly DetailsPart[]): Details {
    const { record, contents, run } = this
    const isRequested = (part: DetailsPart): boolean => parts.includes(part)
    return {
      infoHash: record.infoHash,
      ...(isRequested('files') && { files: contents === null ? [] : this.fileRows(contents) }),
      ...(isRequested('peers') && { peers: run === null ? [] : peerRows(run, record) }),
      ...(isRequested('trackers') && {
        trackers: trackerRows(this.discovery?.trackers() ?? [], this.context.now()),
      }),
      ...(isRequested('trackers') && { webSeeds: run?.webSeeds?.view ?? [] }),
      ...(isRequested('log') && { log: this.eventLog.entries }),
      ...(isRequested('pieces') && contents !== null && pieceMap(contents, run, this.stoppedHave)),
    }
  }

  private lastFileRows: readonly FileRow[] = []

  /** Returns the file rows. Unchanged rows keep their object identity. */
  private fileRows(contents: Contents): readonly FileRow[] {
    const have = this.run?.torrent.have ?? this.stoppedHave
    const rows = fileRows(contents, have, this.record, (file) => this.files?.savedPath(file))
    this.lastFileRows = reuseUnchangedRows(this.lastFileRows, rows)
    return this.lastFileRows
  }
}

// A torrent's part in its swarm: its peers, its announces and its transfer counters. They outlive the open
// files, so a move or a check costs no peer and no `stopped` announce. Only the executor changes the phase.

import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import type { TrackerStatus } from '../discovery/trackers/trackers.ts'
import { DormantTorrent } from '../engine/dormant-torrent.ts'
import type { MetadataDownload } from '../engine/metadata-loop.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'
import { problemOf } from '../storage/guard/errors.ts'
import type { ConflictChoice } from '../storage/ownership/inspect.ts'
import type { Candidate, PeerDiscoverySource } from '../torrent/state/events.ts'
import { applyTorrentFile, setMetadata } from './metadata.ts'
import {
  ActiveDiscovery,
  addDhtNodes,
  type PeerDiscovery,
  recentPeersOf,
  startPeriodicScrape,
  TARGET_PEER_COUNT,
} from './peer-sources.ts'
import type { Facts, Phase } from './plan.ts'
import type { Recipients } from './recipients.ts'
import { buildTorrentFile, fetchExactSource, peersInMagnetLink } from './sources.ts'
import { notRunningError } from './state/errors.ts'
import { applySettings, numericFilePriorities } from './state/priorities.ts'
import {
  type DormantOutline,
  handshakeInfoHashes,
  RECORD_DEFAULTS,
  type TorrentRecord,
} from './state/record.ts'
import { lowerLimit } from './state/speed-schedule.ts'
import { transferTotalsOf } from './status.ts'
import type { FileOperationControls, KnownMetadata } from './torrent-files.ts'
import type { TorrentHandle } from './torrent-handle.ts'

export class TorrentSwarm {
  readonly torrent: TorrentHandle
  // At most one of these three handles the peers.
  metadataDownload: MetadataDownload | null = null
  run: TorrentRun | null = null
  dormant: DormantTorrent | null = null
  discovery: PeerDiscovery | null = null
  /** Set once the torrent has a short link. */
  recipients?: Recipients
  /** Bitfield of the verified pieces while the torrent is stopped, or null if it is not known. */
  bitfieldWhenStopped: Uint8Array | null = null
  /** True if the last check has found all data, of which the agent had never downloaded the end. */
  wasFoundComplete = false
  /** The file priorities that the run has. */
  private selection: TorrentRecord['files'] | undefined
  /** Bytes that the run had transferred when its counters were last saved. */
  private savedTransferBytes = 0
  /** The peers that the user has added last. They are dialed again whenever the torrent starts. */
  private manualPeers?: readonly Candidate[]

  constructor(torrent: TorrentHandle) {
    this.torrent = torrent
  }

  get record(): TorrentRecord {
    return this.torrent.record
  }

  get phase(): Phase {
    if (this.run) return this.run.areFilesOpen ? 'running' : 'suspended'
    return this.dormant ? 'dormant' : this.metadataDownload ? 'metadata' : 'stopped'
  }

  get data(): Facts['data'] {
    const { run } = this
    if (run === null) return null
    if (run.hasChangedFiles) return 'stale'
    if (this.selection !== this.record.files) return 'unselected'
    return run.isComplete ? 'complete' : run.torrent.hasAllWantedPieces ? 'verifying' : 'incomplete'
  }

  /** Also true while the torrent wakes. */
  get isDormant(): boolean {
    return this.dormant !== null
  }

  get isPrivate(): boolean {
    return this.torrent.fileManager?.outline.private ?? false
  }

  /**
   * True if the torrent uses no DHT, LSD or PEX, and only its own trackers. A private torrent is unlisted.
   */
  get isUnlisted(): boolean {
    return this.record.unlisted || this.isPrivate
  }

  /** The 20-byte info-hashes used in handshakes. A hybrid torrent has two, and a dataset a secret one. */
  get infoHashes(): Uint8Array[] {
    const { record, context, loadedContents } = this.torrent
    if (record.datasetRole === 'version') return [context.datasetAccess.swarmIdOf(record.infoHash)]
    return loadedContents ? swarmHashes(loadedContents) : handshakeInfoHashes(record)
  }

  get needsCompletedAnnounce(): boolean {
    return this.record.completedEvent === 'due' && (this.run?.torrent.hasAllPieces ?? this.isDormant)
  }

  /** A private site credits seeding time only while its tracker accepts the torrent. */
  get mayCountSeedingTime(): boolean {
    return !this.isPrivate || this.trackerStatuses().some(({ isAccepting }) => isAccepting)
  }

  /** Restricts the peers of a torrent that belongs to a dataset. */
  admitsPeer(address: string): boolean {
    const { datasetRole } = this.record
    return datasetRole === null || this.torrent.context.datasetAccess.admitsPeer(datasetRole, address)
  }

  /** Opens a dormant torrent. Resolves with the running torrent, or with null if it does not run. */
  async wake(): Promise<TorrentRun | null> {
    this.torrent.executor.keepAwake()
    await this.torrent.executor.whenIdle(() => this.run !== null)
    return this.run
  }

  addCandidatePeers(source: PeerDiscoverySource, peers: readonly Candidate[]): void {
    const target = this.run ?? this.metadataDownload
    if (target !== null) target.addPeerCandidates(source, peers)
    else if (this.isDormant && peers.length > 0)
      void this.wake().then((run) => run?.addPeerCandidates(source, peers))
  }

  /** Connects to peers that the user specified. Throws if the torrent is paused. */
  connectToPeers(peers: readonly Candidate[]): void {
    if (!this.torrent.executor.shouldRun) throw notRunningError()
    this.manualPeers = peers.concat(this.manualPeers ?? []).slice(0, TARGET_PEER_COUNT)
    this.addCandidatePeers('manual', peers)
  }

  trackerStatuses(withWholeUrls = false): readonly TrackerStatus[] {
    return this.discovery?.trackerStatuses(withWholeUrls) ?? []
  }

  onTrackerStatusChange(): void {
    const { torrent } = this
    torrent.onChange()
    if (torrent.executor.shouldRun) torrent.eventLog.recordTrackerStatus(this.trackerStatuses())
    // The next turn of a dormant torrent can be minutes away.
    if (this.isDormant && this.mayCountSeedingTime === (torrent.activity.seedingSince === null))
      torrent.tick(torrent.context.now(), false)
  }

  /** Announces to the trackers and the DHT. Returns false if the torrent is not running or uses neither. */
  announceNow(): boolean {
    return this.discovery?.announceNow?.() ?? false
  }

  /** Applies the rate limits, and the settings and trackers that differ from those of `before`. */
  applyRecord(before: TorrentRecord): void {
    const { record, run } = this
    if (record.unlisted !== before.unlisted) this.stopDiscovery()
    if (record.trackers !== before.trackers || record.tiers !== before.tiers)
      if (this.discovery?.updateTrackers)
        this.discovery.updateTrackers(record.trackers.filter((url) => !before.trackers.includes(url)))
      // The planner starts the scrapes again, with the new trackers.
      else this.stopDiscovery()
    if (run !== null) this.configure(run, before)
  }

  private configure(run: TorrentRun, before: TorrentRecord): void {
    const { record, slowSeedingLimit } = this.torrent
    run.setRateLimits({ down: record.downLimit, up: lowerLimit(record.upLimit, slowSeedingLimit) })
    applySettings(run, record, before)
  }

  /** Saves the byte totals if they have changed, to limit the loss in a crash. */
  async saveTransferCounters(): Promise<void> {
    const { downloadedBytes = 0, uploadedBytes = 0 } = this.run?.torrent ?? {}
    if (downloadedBytes + uploadedBytes === this.savedTransferBytes) return
    this.savedTransferBytes = downloadedBytes + uploadedBytes
    await this.saveProgress().catch(() => {})
  }

  /** Saves the seeding time, and the counters of a running torrent or the outline of a dormant one. */
  async saveProgress(): Promise<void> {
    const { run, torrent } = this
    if (run === null && !this.isDormant) return
    const { fileManager, context, activity } = torrent
    const { outline } = fileManager!
    // Keep the times in the record, or its next update would save the older ones again.
    torrent.record = { ...this.record, ...activity.fieldsToSave(context.now()) }
    await context.recordStore.saveProgress(
      this.record.infoHash,
      { ...this.record, ...(run && this.counters) },
      'fingerprint' in outline ? outline : undefined,
    )
  }

  /** The fields of the record that change while the torrent runs. */
  private get counters(): Partial<TorrentRecord> {
    const { activity, context } = this.torrent
    return {
      ...transferTotalsOf(this.record, this.run),
      ...activity.fieldsToSave(context.now()),
      recentPeers: this.run === null ? [] : recentPeersOf(this.run),
    }
  }

  // The following methods are steps of the executor.

  /** Starts to fetch the metadata from peers (BEP 9) and from the link's `xs` URL. */
  fetchMetadata(): void {
    const { torrent } = this
    const { context, executor, record } = torrent
    const { infoHash, infoHashV2, link } = record
    const onError = (error: Error): void => {
      if (torrent.fileManager === null) executor.fail({ ...problemOf(error), message: error.message })
      else context.log.warn({ torrent: record.name }, error.message)
    }
    this.metadataDownload = context.peerManager.startMetadataDownload({
      admitsPeer: (address) => this.admitsPeer(address),
      isUnlisted: this.isUnlisted,
      infoHashV1: infoHashV2?.startsWith(infoHash) ? null : Uint8Array.fromHex(infoHash),
      infoHashV2: infoHashV2 === null ? null : Uint8Array.fromHex(infoHashV2),
      events: {
        onMetadata: (contents) =>
          setMetadata(torrent, contents, buildTorrentFile(contents, this.record.tiers)).catch(onError),
        onInvalidMetadata: (message) => executor.fail({ code: 'other', message }),
      },
    })
    void fetchExactSource(link, context, this.metadataDownload.signal, (reason) =>
      torrent.eventLog.add('source-error', reason),
    ).then((found) => found && applyTorrentFile(torrent, found, false).catch(onError))
  }

  stopMetadataDownload(): void {
    if (this.metadataDownload) this.torrent.context.peerManager.stopMetadataDownload(this.metadataDownload)
    this.metadataDownload = null
  }

  /** Checks the files, and starts or continues the run. It takes over the peers of the previous phase. */
  async openFiles(
    controls: FileOperationControls,
    rehashAllFiles: boolean,
    choice?: ConflictChoice,
  ): Promise<void> {
    const { torrent, record, run: suspended, isDormant, phase } = this
    const { context, executor, eventLog, hashingStartedAtMs } = torrent
    const { contents, ledger, storeOptions } = torrent.fileManager!
    const hadAllPieces = suspended?.torrent.hasAllPieces ?? isDormant
    const isInDataset = record.datasetRole !== null
    torrent.hashingStartedAtMs = null
    this.selection = record.files
    const run = await context.peerManager.openTorrent({
      ...storeOptions,
      ...controls,
      contents,
      suspended,
      hashingStartedAtMs,
      rehashAllFiles,
      infoHashes: this.infoHashes,
      admitsPeer: (address) => this.admitsPeer(address),
      isUnlisted: this.isUnlisted,
      magnet: this.metadataDownload,
      folder: record.folder,
      overwrite: record.overwrite,
      // No user decides for a dataset.
      onConflict: isInDataset ? 'keep-both' : choice,
      filePriorities: numericFilePriorities(contents, record.files),
      pieceLayers: contents.pieceLayers,
      webSeeds: {
        urls: record.webSeeds,
        addressPolicy: isInDataset ? context.datasetAccess.originPolicy : context.addressPolicy,
        userAgent: context.userAgent,
      },
      events: {
        onComplete: () => {
          if (this.needsCompletedAnnounce) this.discovery?.announcer?.completed()
          executor.reconcile()
        },
        onAllDownloaded: () => {
          if (this.record.completedEvent === 'waiting')
            void torrent.updateRecordOrLogError({ completedEvent: 'due' })
        },
        onPeerFinished: (address) => this.recipients?.finished.add(address),
        logEvent: eventLog.add.bind(eventLog),
        onPieceLayers: (pieceLayers) => this.savePieceLayers({ ...contents, pieceLayers }),
      },
      onFileNameConflict: (from, to) => {
        const message = `${from} is taken by other data and was left as it is; the torrent uses ${to}`
        eventLog.add('conflict', message)
        torrent.onChange()
        context.log.warn({ torrent: record.name }, message)
      },
    })
    this.stopMetadataDownload()
    this.dormant = null
    this.run = run
    if (isDormant) torrent.fileManager!.outline = contents
    if (suspended === null) this.configure(run, RECORD_DEFAULTS)
    const { hasAllPieces } = run.torrent
    const announcer = this.discovery?.announcer
    if (announcer && !(hadAllPieces && hasAllPieces)) this.announce()
    if (run.isComplete && this.needsCompletedAnnounce) announcer?.completed()
    // Nothing has taken the peers that arrived during a stopped torrent's check.
    else if (hadAllPieces !== hasAllPieces || phase === 'stopped') announcer?.reannounce(true)
    // Announce `completed` only for data that was downloaded, not for files that already existed.
    this.wasFoundComplete = hasAllPieces && this.record.completedEvent === 'waiting'
    if (this.wasFoundComplete) void torrent.updateRecordOrLogError({ completedEvent: 'done' })
    // `--overwrite` applies only to the files that existed at the torrent's first start.
    if (record.overwrite && ledger.hasFinalPaths) await torrent.updateRecordOrLogError({ overwrite: false })
  }

  /** Saves the piece layers of a v2 torrent. They complete the .torrent file for restarts and exports. */
  private savePieceLayers(contents: KnownMetadata): void {
    const { fileManager, context, record, executor } = this.torrent
    fileManager!.outline = contents
    // With the piece hashes known, the files that already exist on disk can be checked.
    if (!fileManager!.ledger.hasFinalPaths) executor.retry(true)
    // If saving fails, the piece layers are requested from peers again after a restart.
    context.recordStore
      .saveTorrentFile(record.infoHash, buildTorrentFile(contents, record.tiers))
      .catch(() => {})
  }

  async selectFiles(): Promise<void> {
    const { files } = this.record
    await this.run!.setFilePriorities(numericFilePriorities(this.run!.contents, files))
    this.selection = files
  }

  /** Starts peer discovery, unless it is running, and dials the known peers. */
  announce(): void {
    const { record, torrent, run } = this
    if (!this.discovery?.announcer) {
      this.stopDiscovery()
      this.discovery = new ActiveDiscovery(torrent.context, this)
    }
    if (torrent.fileManager !== null) torrent.eventLog.add('started')
    this.addCandidatePeers('manual', peersInMagnetLink(record.link).concat(this.manualPeers ?? []))
    this.addCandidatePeers('resume', record.recentPeers)
    if (run !== null) addDhtNodes(torrent.context, run.contents)
  }

  async scrape(): Promise<void> {
    const { context, eventLog, fileManager, record } = this.torrent
    eventLog.add(record.paused ? 'paused' : 'queued')
    this.discovery = startPeriodicScrape(context, this)
    this.bitfieldWhenStopped ??= (await fileManager?.loadSavedBitfield().catch(() => null)) ?? null
  }

  stopDiscovery(): void {
    this.discovery?.stop()
    this.discovery = null
  }

  async sleep(outline: DormantOutline): Promise<void> {
    const { torrent, run, record } = this
    const { peerManager, now } = torrent.context
    const listener = new DormantTorrent(this, peerManager)
    peerManager.connectionManager.register(listener)
    // A hybrid torrent that was added by its v2 info-hash has its v1 info-hash only in the metadata.
    if (this.infoHashes[0]!.toHex() === record.infoHash) torrent.fileManager!.outline = outline
    this.dormant = listener
    this.bitfieldWhenStopped = null
    const closed =
      run &&
      this.endRun(run.torrent.uploadedBytes + run.torrent.downloadedBytes + record.recentPeers.length > 0)
    // Only the scheduler knows whether peers can find the torrent, so this sample adds no idle time.
    torrent.tick(now(), false)
    await closed
  }

  /** Leaves the swarm, and closes the files. */
  async stop(): Promise<void> {
    const { torrent, run, dormant } = this
    const { context, activity, executor } = torrent
    this.stopDiscovery()
    this.stopMetadataDownload()
    if (dormant) context.peerManager.connectionManager.unregister(dormant)
    else if (run === null) return
    this.dormant = null
    if (run !== null) this.bitfieldWhenStopped = run.torrent.have
    activity.update(context.now(), {
      ...transferTotalsOf(this.record, run),
      isRunning: false,
      isSeeding: false,
      isDiscoverable: false,
      intervalMs: run === null ? Infinity : 0,
    })
    // At shutdown, the session has already saved all dormant torrents.
    await this.endRun(run !== null || !executor.isEnding)
  }

  /** Closes the run. Its counters enter the record in the same turn, so that no total ever decreases. */
  private endRun(savesCounters: boolean): Promise<unknown> {
    const { torrent, run, counters } = this
    this.run = null
    this.savedTransferBytes = 0
    return Promise.all([
      savesCounters && torrent.updateRecordOrLogError(counters),
      savesCounters &&
        torrent.context.recordStore.saveProgress(this.record.infoHash, this.record).catch(() => {}),
      run && torrent.context.peerManager.closeTorrent(run),
    ])
  }
}

// A running torrent's event loop. Events from peers, the disk and the user go one at a time to the `step`
// state machine, which makes all decisions. This module carries out its effects: messages, disk I/O and
// connections. Events are never processed reentrantly.

import type { LogRow, Problem } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import {
  decodeMetadata,
  EXTENDED_MESSAGE_ID,
  encodePex,
  type PexPeer,
} from '@skep/wire/bittorrent/extensions.ts'
import { LEAF_BYTES } from '@skep/wire/bittorrent/merkle.ts'
import { MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import { maySourceAdvertisePeer } from '../network/address-policy.ts'
import { sendMetadataPiece } from '../peer/extensions.ts'
import { findPeerAt, supportsHolePunch } from '../peer/hole-punch.ts'
import type { PeerConnection, PeerOwner, PeerRateLimiters } from '../peer/peer-connection.ts'
import type { DownloadRank } from '../storage/fs/space-reserve.ts'
import { problemOf } from '../storage/guard/errors.ts'
import { hash } from '../storage/io/hashing/hash.ts'
import { openStore, type StoreEvents, type StoreOptions, type TorrentStore } from '../storage/store.ts'
import { transferPeers } from '../torrent/metadata-handoff.ts'
import { hasBit } from '../torrent/state/bitfield.ts'
import type { Candidate, PeerNumber, TorrentEffects, TorrentEvent } from '../torrent/state/events.ts'
import { PieceRoots } from '../torrent/state/piece-layers.ts'
import { priorityOfPieces } from '../torrent/state/priorities.ts'
import { TransferState } from '../torrent/state/transfer-state.ts'
import { blockReceiveMode, step } from '../torrent/step.ts'
import { DownloadSpace } from './download-space.ts'
import { HashExchange, truncateLeafHashes } from './hash-requests.ts'
import type { MetadataDownload } from './metadata-download.ts'
import { PeerSet, type SharedTorrentResources } from './peer-set.ts'
import { TorrentRateLimits } from './rate-limits.ts'
import { WebSeeds, type WebSeedsOptions } from './web-seeds/web-seeds.ts'

/** Options for running a torrent, including those of its store. */
export type TorrentRunOptions = StoreOptions & {
  /** The 20-byte info-hashes. Outgoing connections use the first one. */
  readonly infoHashes: readonly Uint8Array[]
  readonly contents: Contents
  /** The download directory, which contains the torrent's file or top-level directory. */
  readonly folder: string
  /** Priority per file: 0 skip, 1 low, 2 normal, 3 high. Null means that all files are normal. */
  readonly filePriorities?: readonly number[] | null
  /** The finished metadata download, whose peer connections the torrent takes over. */
  readonly magnet?: MetadataDownload | null
  /** The torrent's run whose files are closed. It keeps its peers, and its other options. */
  readonly suspended?: TorrentRun | null
  /** Piece layers from a v2 .torrent file (see `Metainfo`). Missing layers are requested from peers. */
  readonly pieceLayers?: ReadonlyMap<string, Uint8Array> | undefined
  /** Web seed URLs (BEP 19) and the policy for which addresses they may reach. */
  readonly webSeeds?: Pick<WebSeedsOptions, 'urls' | 'addressPolicy' | 'userAgent'>
  /** Returns false for an IP address that must not be a peer. By default, every address may be one. */
  readonly admitsPeer?: (address: string) => boolean
  readonly isUnlisted?: boolean
  /** If set, the download waits while its missing pieces do not fit beside the reserve of free space. */
  readonly rankForSpace?: ((run: TorrentRun) => DownloadRank) | undefined
  /** The writer whose claim of space the run takes over. By default, it has its own. */
  readonly spaceWriter?: object
  readonly events: TorrentRunCallbacks
}

export type TorrentRunCallbacks = {
  /** Called when all wanted pieces are downloaded and their files have been verified on disk. */
  onComplete(): void
  /**
   * The last missing piece of the whole torrent was written. `onComplete` follows once the completed files
   * have been verified on disk.
   */
  onAllDownloaded?(): void
  /** Called when the last missing v2 piece layer has been received from peers. */
  onPieceLayers?(pieceLayers: ReadonlyMap<string, Uint8Array>): void
  /** Called when a peer that has received data from this torrent has all pieces. */
  onPeerFinished?(address: string): void
  /** Adds an entry to the torrent's event log. */
  logEvent?(kind: LogRow['kind'], detail?: string): void
}

export class TorrentRun extends PeerSet implements PeerOwner {
  readonly contents: Contents
  protected readonly peerOwner = this
  private readonly events: TorrentRunCallbacks
  private readonly admitsPeer: (address: string) => boolean
  readonly rateLimits = new TorrentRateLimits()
  private readonly effects: TorrentEffects
  readonly torrent: TransferState
  readonly webSeeds: WebSeeds | null
  private store: TorrentStore
  /** False from `closeFiles` until the files are opened again. The peers stay connected meanwhile. */
  areFilesOpen = true
  /** True if another program has changed or removed a file. The files must be closed and opened again. */
  hasChangedFiles = false
  private completionSaveCount = 0
  readonly space: DownloadSpace
  /** The failure of a read or write that the store is retrying. */
  private storeProblem: Problem | null = null
  /** The last piece that a reader found damaged. It holds up nothing else. */
  damage: { readonly piece: number; readonly problem: Problem } | null = null
  /** Callbacks of readers. They run when a piece is verified, and when the files close. */
  readonly mediaStreamWakeups = new Set<() => void>()

  /** The BEP 52 hash exchange, or null for a v1 torrent. */
  private readonly hashExchange: HashExchange | null
  readonly roots: PieceRoots | null

  constructor(options: TorrentRunOptions, resources: SharedTorrentResources, store: TorrentStore) {
    const { v2PieceRoots = null, isUnlisted = options.contents.private } = options
    super(options.infoHashes, isUnlisted, v2PieceRoots !== null, resources)
    this.roots = v2PieceRoots
    this.hashExchange =
      v2PieceRoots &&
      new HashExchange(options.contents.infoHashV2!, v2PieceRoots, this.connections, {
        onAllPieceLayersKnown: () => this.events.onPieceLayers?.(v2PieceRoots.asPieceLayers()),
        onInvalidHashes: (peer) => this.handleEvent({ kind: 'bad-hashes', peer }),
        onBlockHashes: (piece, hashes) => {
          // In a hybrid torrent, a file's last block includes v1 padding, so its hash differs from the tree's
          // leaf.
          const round = this.contents.infoHashV1 === null ? Math.ceil : Math.floor
          const blocks = round(v2PieceRoots.fileBytesInPiece(piece) / LEAF_BYTES)
          this.handleEvent({ kind: 'block-hashes', piece, hashes: truncateLeafHashes(hashes, blocks) })
        },
        readLeafHashes: async (piece) =>
          this.areFilesOpen && this.hasPiece(piece)
            ? await this.store.leafHashes(piece, v2PieceRoots.fileBytesInPiece(piece)).catch(() => null)
            : null,
      })
    this.contents = options.contents
    this.events = options.events
    this.admitsPeer = options.admitsPeer ?? (() => true)
    const { rankForSpace } = options
    this.space = new DownloadSpace({
      name: options.contents.name,
      writer: options.spaceWriter ?? this,
      rank: rankForSpace && (() => rankForSpace(this)),
      isOpen: (store) => store === this.store && this.areFilesOpen,
      hasSource: () => this.bestSource !== 'none',
      logEvent: (...event) => this.events.logEvent?.(...event),
      onChange: () => this.onDiskStateChange(),
    })
    this.store = store
    this.effects = this.createEffects()
    this.torrent = new TransferState(options.contents, store.have, Math.random, {
      ...resources.torrentLimits,
      isUnlisted,
      peerId: resources.localIdentity.peerId,
      sha1: (bytes) => hash('sha1', bytes),
    })
    const { contents, infoHashes, webSeeds } = options
    this.webSeeds = webSeeds ? new WebSeeds({ ...webSeeds, contents, infoHash: infoHashes[0]! }, this) : null
  }

  protected stepStateMachine(event: TorrentEvent, nowMs: number): void {
    step(this.torrent, event, nowMs, this.effects)
  }

  /** True if the torrent is running and still needs pieces. */
  get needsPieces(): boolean {
    return !this.isStopped && !this.torrent.isPaused && !this.torrent.hasAllWantedPieces
  }

  /**
   * Sets each file's priority, from 0 (skip) to 3 (high). Rejects if the already downloaded bytes of
   * a previously skipped file cannot be copied into that file.
   */
  async setFilePriorities(files: readonly number[] | null): Promise<void> {
    const skipped = new Set(files?.flatMap((priority, file) => (priority === 0 ? [file] : [])))
    await this.store.setSkippedFiles(skipped)
    // The claim comes before the requests for the new files.
    const priorities = priorityOfPieces(this.contents, files)
    const wanted = priorities?.filter((priority, piece) => priority > 0 && !this.hasPiece(piece))
    await this.claimSpace(wanted?.length ?? this.store.missingPieceCount)
    this.handleEvent({ kind: 'wanted', files })
  }

  /** Claims the space that the download still needs, and makes it wait or continue. It never rejects. */
  claimSpace(
    wantedCount = this.torrent.hasAllWantedPieces ? 0 : this.torrent.picker.missingWantedCount,
  ): Promise<void> {
    return this.space.claim(this.store, wantedCount)
  }

  /** What the best of the peers that have a wanted piece does. */
  get bestSource(): 'none' | 'choking' | 'unchoking' {
    const sources = [...this.torrent.peers.values()].filter(({ amInterested }) => amInterested)
    if (sources.length === 0) return 'none'
    return sources.every(({ peerChoking }) => peerChoking) ? 'choking' : 'unchoking'
  }

  /** Why the disk holds up the torrent or its readers, or null. */
  get diskProblem(): Problem | null {
    const problem = this.space.isShortageHidden ? this.storeProblem : this.torrent.diskError
    return problem ?? this.damage?.problem ?? null
  }

  /** Stops the requests while the store has a problem or the space is short, and otherwise continues them. */
  onDiskStateChange(storeProblem = this.storeProblem): void {
    this.storeProblem = storeProblem
    const problem = storeProblem ?? (this.space.shortage && problemOf(this.space.shortage))
    this.handleEvent(problem ? { kind: 'disk-failed', problem } : { kind: 'disk-ready' })
  }

  /** Checks up to `limit` files for changes by other programs, and returns how many it checked. */
  scanForChangedFiles(limit: number): Promise<number> {
    return this.store.scanFilesForChanges(limit)
  }

  /** See `TorrentStore.readStoredBytes`. */
  async readStoredBytes(into: Uint8Array, at: number): Promise<number> {
    const count = await this.store.readStoredBytes(into, at)
    const { pieceLengthBytes } = this.store
    const damagedAt = (this.damage?.piece ?? -1) * pieceLengthBytes
    // The user may have restored the file.
    if (count > 0 && at < damagedAt + pieceLengthBytes && at + count > damagedAt) this.damage = null
    return count
  }

  async stop(): Promise<void> {
    this.stopNewConnections()
    for (const connection of [...this.connections.values()]) connection.close('the torrent stopped')
    this.webSeeds?.stop()
    await this.closeFiles()
  }

  /** Pauses all transfers and closes the files, so that they can be moved or checked. */
  async closeFiles(): Promise<void> {
    if (!this.areFilesOpen) return
    this.areFilesOpen = false
    this.handleEvent({ kind: 'pause' })
    for (const connection of this.connections.values()) connection.detachFromStore()
    for (const changed of this.mediaStreamWakeups) changed()
    const closed = this.store.close()
    this.roots?.cancelWaiting()
    await closed.finally(() => this.resources.disk.spaceReserve.release(this.space.writer))
    // The store finishes the writes that have begun, but no longer reports them.
    if (!this.torrent.hasAllPieces && this.store.missingPieceCount === 0) this.events.onAllDownloaded?.()
  }

  /** Takes the store that replaces the closed one. The torrent stays paused. */
  attachStore(store: TorrentStore): void {
    this.store = store
    this.storeProblem = this.damage = null
    this.space.forgetShortage()
    for (let piece = 0; piece < this.piecesCount; piece++)
      if (this.hasPiece(piece) && !hasBit(store.have, piece)) this.onPieceLost(piece)
    if (this.roots) this.roots.isWaitingCanceled = false
    this.handleEvent({ kind: 'reopened', have: store.have })
    this.areFilesOpen = true
    for (const connection of this.connections.values()) connection.detachFromStore()
  }

  /** True if all wanted pieces are downloaded and their files have been verified on disk. */
  get isComplete(): boolean {
    return this.torrent.hasAllWantedPieces && this.finalCheckProgress === null
  }

  /** True while files with a new mtime are being hashed. */
  get isDoubted(): boolean {
    return this.store.doubts.isHashing
  }

  /** True if the torrent has all pieces, and no connection, dial, stream or problem. */
  get isIdleSeed(): boolean {
    const { hasAllPieces, candidates, diskError } = this.torrent
    const users = this.connections.size + candidates.dialingCount + this.mediaStreamWakeups.size
    return (
      hasAllPieces &&
      users === 0 &&
      this.isComplete &&
      diskError === null &&
      this.damage === null &&
      !this.hasChangedFiles &&
      !this.isDoubted
    )
  }

  /** Progress of verifying the files on disk after a download, from 0 to 1. Null at any other time. */
  get finalCheckProgress(): number | null {
    if (!this.torrent.hasAllWantedPieces) return null
    return this.store.checkProgress ?? (this.completionSaveCount > 0 ? 1 : null)
  }

  /**
   * Saves the resume data before a download counts as complete. Without it, the check after a crash could
   * take a user's edit of a finished file for an interrupted write.
   */
  async saveAndReportIfComplete(): Promise<void> {
    if (!this.torrent.hasAllWantedPieces) return
    this.completionSaveCount++
    // The store retries a failed save, and a full data directory must not hold back the download.
    await this.store.saveResumeData().catch(() => {})
    this.completionSaveCount--
    this.reportIfComplete()
  }

  /** Reports completion if all wanted pieces are downloaded and their files have been verified on disk. */
  reportIfComplete(): void {
    if (this.areFilesOpen && this.isComplete) this.events.onComplete()
  }

  // The following methods are called by peer connections.

  get bufferSlab(): Buffer {
    return this.store.slab.bytes
  }

  receiveModeFor(peer: PeerNumber, piece: number, begin: number, length: number): 0 | 1 | 2 {
    return blockReceiveMode(this.torrent, peer, piece, begin, length)
  }

  slabOffsetOf(piece: number, begin: number): number {
    return this.store.slabOffsetOf(piece, begin)
  }

  onBlockReceived(piece: number, begin: number): void {
    this.store.onBlockReceived(piece, begin)
  }

  onBlockAbandoned(piece: number, begin: number): void {
    this.store.onBlockAbandoned(piece, begin)
  }

  hasPiece(piece: number): boolean {
    return hasBit(this.torrent.have, piece)
  }

  /** Bytes past the end of the piece are zeros. The cache holds other data there, which must not be sent. */
  borrowCachedBlock(piece: number, begin: number, length: number): Uint8Array | null {
    const storedBytes = Math.min(length, this.torrent.pieceLengthOf(piece) - begin)
    const block = this.store.borrowCachedBlock(piece, begin, storedBytes)
    if (block === null || storedBytes === length) return block
    const padded = Buffer.concat([block], length)
    this.returnBorrowedBlock(block)
    return padded
  }

  loadBlockIntoCache(piece: number, begin: number, length: number): void {
    if (this.areFilesOpen) this.store.loadBlockIntoCache(piece, begin, length)
  }

  returnBorrowedBlock(bytes: Uint8Array): void {
    this.resources.disk.returnBorrowedBlock(bytes)
  }

  override onExtensionMessage(connection: PeerConnection, number: number, body: Uint8Array): void {
    if (number !== EXTENDED_MESSAGE_ID.metadata) {
      super.onExtensionMessage(connection, number, body)
      return
    }
    const message = decodeMetadata(body)
    if (message?.kind === 'request') sendMetadataPiece(connection, this.contents, message.part)
  }

  override onConnectionClosed(connection: PeerConnection): void {
    const { address } = connection.transport
    const others = [...this.connections.values()].filter((other) => other !== connection)
    // Explain a stall. While other peers remain, a disconnect is routine.
    if (
      this.needsPieces &&
      others.length === 0 &&
      this.torrent.peers.get(connection.peerNumber)?.outstandingRequests
    )
      this.events.logEvent?.('peer-left', address)
    const shared = others.some(({ transport }) => transport.address === address)
    if (!shared) this.rateLimits.onAddressDisconnected(address)
    super.onConnectionClosed(connection)
  }

  onPeerFinished(address: string): void {
    this.events.onPeerFinished?.(address)
  }

  /** Resumes connections that were waiting for buffer memory. */
  onMemoryAvailable(): void {
    for (const connection of this.connections.values()) connection.onPieceBufferFreed()
  }

  onPieceLoaded(piece: number): void {
    for (const connection of this.connections.values()) connection.onPieceLoaded(piece)
  }

  onPieceLost(piece: number): void {
    if (this.damage?.piece === piece) this.damage = null
    for (const connection of this.connections.values()) connection.onPieceLost(piece)
  }

  /**
   * Handles the result of a piece's hash check. If a failed piece had several senders, its leaf hashes are
   * requested to find the peer that sent the bad block.
   */
  onPieceHashChecked(piece: number, ok: boolean): void {
    if (!ok) this.events.logEvent?.('hash-failed')
    if (ok) this.hashExchange?.onPieceVerified(piece)
    else if (this.torrent.hasHashFailure(piece))
      this.hashExchange?.requestLeafHashesOfBadPiece(piece, performance.now())
  }

  override onHashMessage(from: PeerConnection, kind: number, body: Uint8Array): void {
    this.hashExchange?.handleMessage(from, kind, body, performance.now())
  }

  override tick(): void {
    const { hasAllWantedPieces, candidates } = this.torrent
    // Skip idle seeding torrents, so that thousands of them cost almost nothing.
    if (hasAllWantedPieces && this.connections.size === 0 && candidates.knownEndpointCount === 0) return
    const nowMs = performance.now()
    this.hashExchange?.sendDueHashRequests(nowMs)
    super.tick()
    this.webSeeds?.tick(nowMs)
  }

  // The following methods are called by the connection manager.

  admitsAddress(address: string): boolean {
    return !this.isStopped && this.admitsPeer(address) && !this.torrent.candidates.isBanned(address)
  }

  protected get piecesCount(): number {
    return this.contents.piecesCount
  }

  createRateLimitersFor(address: string): PeerRateLimiters {
    const { downloadBucket, uploadBucket } = this.resources
    return this.rateLimits.createLimiters(address, downloadBucket, uploadBucket)
  }

  /** Takes over the connections of a finished metadata download. */
  adoptConnections(magnet: MetadataDownload): void {
    for (const connection of magnet.stopNewConnections()) {
      connection.transferToOwner(
        this,
        this.createRateLimitersFor(connection.transport.address),
        this.piecesCount,
      )
      this.connections.set(connection.peerNumber, connection)
    }
    this.lastPeerNumber = magnet.lastPeerNumber
    const nowMs = this.beginHandlingEvent()
    transferPeers(magnet.metadataState, this.torrent, nowMs, this.effects)
    this.handleQueuedEventsAndEnd(nowMs)
    for (const connection of this.connections.values())
      this.sendExtendedHandshake(connection, this.contents, this.torrent.hasAllWantedPieces)
    this.hashExchange?.sendDueHashRequests(nowMs)
  }

  // Creates the callbacks through which the torrent state machine sends messages and uses the disk.

  private createEffects(): TorrentEffects {
    const peer = (number: PeerNumber): PeerConnection | undefined => this.connections.get(number)
    return {
      sendChoke: (to) => peer(to)?.choke(),
      sendUnchoke: (to) => peer(to)?.sendMessage(MESSAGE.unchoke),
      sendInterested: (to) => peer(to)?.sendMessage(MESSAGE.interested),
      sendNotInterested: (to) => peer(to)?.sendMessage(MESSAGE.notInterested),
      sendBitfield: (to) => this.sendBitfield(peer(to)!),
      sendHave(to, piece, urgent) {
        if (urgent) peer(to)?.sendMessage(MESSAGE.have, piece)
        else peer(to)?.bufferMessageWithoutFlush(MESSAGE.have, piece)
      },
      sendRequest: (to, piece, begin, length) => peer(to)?.requestBlock(piece, begin, length),
      sendCancel: (to, piece, begin, length) => peer(to)?.cancelRequest(piece, begin, length),
      uploadBlock: (to, piece, begin, length) => peer(to)?.queueUpload(piece, begin, length),
      cancelUpload: (to, piece, begin, length) => peer(to)?.cancelUpload(piece, begin, length),
      sendReject: (to, piece, begin, length) => peer(to)?.sendMessage(MESSAGE.reject, piece, begin, length),
      verifyPiece: (piece, withHashes) => this.store.verifyPiece(piece, withHashes),
      discardPiece: (piece) => this.store.discardPiece(piece),
      connect: (candidate) => this.resources.connectionManager.dial(this, candidate),
      sendSuggestPiece: (to, piece) => peer(to)?.sendMessage(MESSAGE.suggest, piece),
      sendAllowedFast: (to, piece) => peer(to)?.sendMessage(MESSAGE.allowedFast, piece),
      pex: (to, added, dropped) => this.sendPex(peer(to), added, dropped),
      onCorruptPiece: (from, piece) => this.webSeeds?.onCorruptPiece(from, piece),
      disconnect: (to, reason) => this.disconnectPeer(peer(to), reason),
      onPeerFinished: (address) => this.onPeerFinished(address),
      onComplete: () => this.onWantedPiecesDownloaded(),
    }
  }

  private sendPex(
    to: PeerConnection | undefined,
    added: readonly PexPeer[],
    dropped: readonly Candidate[],
  ): void {
    const number = to?.extendedHandshake?.pex ?? 0
    if (to === undefined || number <= 0) return
    // Do not disclose local network addresses to Internet peers.
    const isAllowed = ({ address }: Candidate): boolean =>
      maySourceAdvertisePeer(to.transport.address, address)
    // libtorrent asks for a rendezvous only with peers that have this flag.
    const capablePeers = [...this.connections.values()].filter(supportsHolePunch)
    const flagged = added
      .filter(isAllowed)
      .map((peer) => ({ ...peer, supportsHolePunch: findPeerAt(capablePeers, peer) !== undefined }))
    to.sendMessageWithPayload(MESSAGE.extended, encodePex(number, flagged, dropped.filter(isAllowed)))
  }

  private disconnectPeer(from: PeerConnection | undefined, reason: string): void {
    const { address = '' } = from?.transport ?? {}
    if (this.torrent.candidates.isBanned(address)) this.events.logEvent?.('banned', `${address} ${reason}`)
    from?.close(reason)
  }

  private sendBitfield(to: PeerConnection): void {
    const { have, verifiedPieceCount } = this.torrent
    const all = verifiedPieceCount === this.contents.piecesCount
    if (to.remoteHandshake.fast && (all || verifiedPieceCount === 0))
      to.sendMessage(all ? MESSAGE.haveAll : MESSAGE.haveNone)
    else if (verifiedPieceCount > 0) to.sendMessageWithPayload(MESSAGE.bitfield, have)
    this.sendExtendedHandshake(to, this.contents, this.torrent.hasAllWantedPieces)
    this.hashExchange?.sendDueHashRequests(performance.now())
    const { dht } = this.resources
    if (dht !== null && this.localHandshake.dht && to.remoteHandshake.dht)
      to.sendMessage(MESSAGE.port, dht.port)
  }

  private onWantedPiecesDownloaded(): void {
    for (const connection of this.connections.values()) {
      this.sendExtendedHandshake(connection, this.contents, true)
      // Seeders are disconnected next. Only the last `have` tells them that this download has finished.
      connection.flushMessages()
    }
    this.store.checkCompletedFilesNow()
    // Pieces that a check has found were not downloaded.
    if (this.areFilesOpen && this.torrent.hasAllPieces) this.events.onAllDownloaded?.()
    this.reportIfComplete()
  }
}

/** Checks the torrent's files, then starts its event loop and accepts peers, or continues `suspended`. */
export async function openTorrentRun(
  options: TorrentRunOptions,
  resources: SharedTorrentResources,
): Promise<TorrentRun> {
  // The store reports some events while it opens, before there is a run.
  const earlyCalls: ((run: TorrentRun) => void)[] = []
  let run: TorrentRun | null = null
  const withRun = (call: (run: TorrentRun) => void): void => {
    if (run === null) earlyCalls.push(call)
    else call(run)
  }
  const handleEvent = (event: TorrentEvent): void => withRun((run) => run.handleEvent(event))
  const events: StoreEvents = {
    onPieceHashChecked(piece, ok, hashes) {
      handleEvent({ kind: 'verified', piece, ok, hashes })
      run?.onPieceHashChecked(piece, ok)
      if (ok && run !== null) for (const changed of run.mediaStreamWakeups) changed()
    },
    onPieceLoaded: (piece) => run?.onPieceLoaded(piece),
    onPieceLost(piece, reason) {
      // A file that the user published is never repaired. Report a disk error instead of downloading again.
      if (options.published)
        handleEvent({
          kind: 'disk-failed',
          problem: { code: 'other', message: `cannot read a published file: ${reason}` },
        })
      handleEvent({ kind: 'lost', piece })
      run?.onPieceLost(piece)
    },
    onPieceDamaged(piece, message) {
      if (run === null || run.damage?.piece === piece) return
      options.events.logEvent?.('disk-error', message)
      run.damage = { piece, problem: { code: 'other', message } }
    },
    onDiskError(problem) {
      options.events.logEvent?.('disk-error', problem.message)
      withRun((run) => run.onDiskStateChange(problem))
    },
    onDiskRecovered() {
      options.events.logEvent?.('disk-ready')
      withRun((run) => run.onDiskStateChange(null))
    },
    onFileChanged() {
      if (run !== null) run.hasChangedFiles = true
    },
    onCompleteFilesChecked: () => void run?.saveAndReportIfComplete(),
    setMaxPartialPieces: (pieces) => handleEvent({ kind: 'buffers', pieces }),
  }
  const { contents, pieceLayers = new Map(), folder, suspended } = options
  const v2PieceRoots =
    contents.infoHashV2 && (suspended?.roots ?? new PieceRoots(contents, pieceLayers, hash))
  if (v2PieceRoots) options = { ...options, v2PieceRoots }
  if (suspended) suspended.hasChangedFiles = false
  const store = await openStore(contents, folder, resources.disk, events, options)
  suspended?.attachStore(store)
  run = suspended ?? new TorrentRun(options, resources, store)
  for (const call of earlyCalls) call(run)
  for (const [piece, blocks] of store.partial) run.handleEvent({ kind: 'partial', piece, blocks })
  try {
    if (options.filePriorities) await run.setFilePriorities(options.filePriorities)
  } catch (error) {
    await (suspended ? run.closeFiles() : run.stop())
    throw error
  }
  await run.claimSpace()
  if (suspended) run.handleEvent({ kind: 'resume' })
  else resources.connectionManager.register(run)
  if (options.magnet) run.adoptConnections(options.magnet)
  return run
}

// A running torrent's event loop. Events from peers, the disk and the user go one at a time to the `step`
// state machine, which makes all decisions. This module carries out its effects: messages, disk I/O and
// connections. Events are never processed reentrantly.

import type { LogRow } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { decodeMetadata, EXTENDED_MESSAGE_ID, encodePex } from '@skep/wire/bittorrent/extensions.ts'
import { LEAF_BYTES } from '@skep/wire/bittorrent/merkle.ts'
import { MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import { mayReferTo } from '../discovery/address-policy.ts'
import { sendExtendedHandshake, sendMetadataPiece } from '../peer/extensions.ts'
import type { PeerConnection, PeerLimiters, PeerOwner } from '../peer/peer-connection.ts'
import { RateLimiter, TokenBucket } from '../peer/rate-limit.ts'
import { hash } from '../storage/hashing/hash.ts'
import { openStore, type Store, type StoreEvents, type StoreOptions } from '../storage/store.ts'
import { admitsAddress } from '../torrent/admission.ts'
import { transferPeers } from '../torrent/metadata-handoff.ts'
import { hasBit } from '../torrent/state/bitfield.ts'
import type { Candidate, Effects, PeerNumber, TorrentEvent } from '../torrent/state/events.ts'
import { PieceRoots } from '../torrent/state/piece-layers.ts'
import { newTorrent, type Torrent } from '../torrent/state/torrent.ts'
import { blockReceiveMode, step } from '../torrent/step.ts'
import { WebSeeds, type WebSeedsOptions } from '../web-seeds/web-seeds.ts'
import { HashExchange, truncateLeafHashes } from './hash-requests.ts'
import type { MetadataDownload } from './metadata-loop.ts'
import { Swarm, type SwarmResources } from './peer-set.ts'

/** Rates in bytes per second. Null means unlimited. */
export type RateLimits = { readonly down: number | null; readonly up: number | null }

/** Options for running a torrent, including those of its store. */
export type RunOptions = StoreOptions & {
  /** The 20-byte info-hashes. Outgoing connections use the first one. */
  readonly infoHashes: readonly Uint8Array[]
  readonly contents: Contents
  /** The download directory, which contains the torrent's file or top-level directory. */
  readonly folder: string
  /** Priority per file: 0 skip, 1 low, 2 normal, 3 high. Null means that all files are normal. */
  readonly filePriorities?: readonly number[] | null
  /** The finished metadata download, whose peer connections the torrent takes over. */
  readonly magnet?: MetadataDownload | null
  /** Piece layers from a v2 .torrent file (see `Metainfo`). Missing layers are requested from peers. */
  readonly pieceLayers?: ReadonlyMap<string, Uint8Array> | undefined
  /** Web seed URLs (BEP 19) and the policy for which addresses they may reach. */
  readonly webSeeds?: Pick<WebSeedsOptions, 'urls' | 'addressPolicy' | 'userAgent'>
  readonly events: RunEvents
}

export type RunEvents = {
  /** All wanted pieces are downloaded and written. */
  onComplete(): void
  /**
   * The last missing piece of the whole torrent was written. `onComplete` follows once the completed files
   * have been verified on disk.
   */
  onAllDownloaded?(): void
  /** Another program has changed or removed a file. The torrent must be closed and opened again. */
  onFileChanged?(): void
  /** The missing v2 piece layers have been received. */
  onPieceLayers?(pieceLayers: ReadonlyMap<string, Uint8Array>): void
  /** Adds an entry to the torrent's event log. */
  logEvent?(kind: LogRow['kind'], detail?: string): void
}

export class TorrentRun extends Swarm implements PeerOwner {
  readonly contents: Contents
  protected readonly peerOwner = this
  private readonly events: RunEvents
  private readonly downloadBucket = new TokenBucket()
  private readonly uploadBucket = new TokenBucket()
  private readonly effects: Effects
  readonly torrent: Torrent
  readonly webSeeds: WebSeeds | null
  private readonly store: Store
  /**
   * Callbacks of media streams. They run when a piece is verified, loaded or lost, and when the run stops.
   */
  readonly streamListeners = new Set<() => void>()
  /** Per-address rate limiters. An entry exists while the address is connected or has a limit. */
  private readonly addressBuckets = new Map<
    string,
    { readonly down: TokenBucket; readonly up: TokenBucket }
  >()

  /** The BEP 52 hash exchange, or null for a v1 torrent. */
  private readonly hashExchange: HashExchange | null
  private readonly roots: PieceRoots | null

  constructor(options: RunOptions, resources: SwarmResources, store: Store) {
    const { roots = null } = options
    super(options.infoHashes, options.contents.private, roots !== null, resources)
    this.roots = roots
    this.hashExchange =
      roots &&
      new HashExchange(options.contents.infoHashV2!, roots, this.connections, {
        onLayersComplete: () => this.events.onPieceLayers?.(roots.asPieceLayers()),
        onInvalidHashes: (peer) => this.handleEvent({ kind: 'bad-hashes', peer }),
        onBlockHashes: (piece, hashes) => {
          // In a hybrid torrent, a file's last block includes v1 padding, so its hash differs from the tree's
          // leaf.
          const round = this.contents.infoHashV1 === null ? Math.ceil : Math.floor
          const blocks = round(roots.treeBytes(piece) / LEAF_BYTES)
          this.handleEvent({ kind: 'block-hashes', piece, hashes: truncateLeafHashes(hashes, blocks) })
        },
        read: async (piece) =>
          this.hasPiece(piece)
            ? await store.leafHashes(piece, roots.treeBytes(piece)).catch(() => null)
            : null,
      })
    this.contents = options.contents
    this.events = options.events
    this.store = store
    this.effects = this.createEffects()
    this.torrent = newTorrent(options.contents, store.have, Math.random, {
      ...resources.limits,
      peerId: resources.self.peerId,
      sha1: (bytes) => hash('sha1', bytes),
    })
    const { contents, infoHashes, webSeeds } = options
    this.webSeeds = webSeeds ? new WebSeeds({ ...webSeeds, contents, infoHash: infoHashes[0]! }, this) : null
  }

  // Incoming events.

  protected step(event: TorrentEvent, nowMs: number): void {
    step(this.torrent, event, nowMs, this.effects)
  }

  /** True if the torrent is running and still needs pieces. */
  get needsPieces(): boolean {
    return !this.stopped && !this.torrent.paused && !this.torrent.complete
  }

  /** Sets this torrent's limits in bytes per second. With null, only the global limits apply. */
  limit({ down, up }: RateLimits): void {
    const nowMs = performance.now()
    this.downloadBucket.setRate(down, nowMs)
    this.uploadBucket.setRate(up, nowMs)
  }

  /** Sets a combined limit for all current and future connections from one address. */
  limitPeer(address: string, { down, up }: RateLimits): void {
    const nowMs = performance.now()
    const buckets = this.bucketsOf(address)
    buckets.down.setRate(down, nowMs)
    buckets.up.setRate(up, nowMs)
  }

  private bucketsOf(address: string): { readonly down: TokenBucket; readonly up: TokenBucket } {
    const known = this.addressBuckets.get(address)
    if (known !== undefined) return known
    const buckets = { down: new TokenBucket(), up: new TokenBucket() }
    this.addressBuckets.set(address, buckets)
    return buckets
  }

  /**
   * Sets file priorities as in `RunOptions.filePriorities`. Rejects if the already downloaded bytes of a
   * previously skipped file cannot be copied into that file.
   */
  async setFilePriorities(files: readonly number[] | null): Promise<void> {
    const skipped = new Set(files?.flatMap((priority, file) => (priority === 0 ? [file] : [])))
    await this.store.skip(skipped)
    this.handleEvent({ kind: 'wanted', files })
  }

  /** Checks up to `limit` files for changes by other programs, and returns how many it checked. */
  scan(limit: number): Promise<number> {
    return this.store.scan(limit)
  }

  pause(): void {
    this.handleEvent({ kind: 'pause' })
  }

  resume(): void {
    this.handleEvent({ kind: 'resume' })
  }

  async stop(): Promise<void> {
    this.detach()
    for (const connection of [...this.connections.values()]) connection.close('the torrent stopped')
    this.webSeeds?.stop()
    for (const changed of this.streamListeners) changed()
    const closed = this.store.close()
    this.roots?.end()
    await closed
  }

  /** True if all wanted pieces are downloaded and their files have been verified on disk. */
  get isComplete(): boolean {
    return this.torrent.complete && this.store.checkProgress === null
  }

  /** Progress of verifying the files on disk after a download, from 0 to 1. Null at any other time. */
  get checkProgress(): number | null {
    return this.torrent.complete ? this.store.checkProgress : null
  }

  /** Reports completion if all wanted pieces are downloaded and their files have been verified on disk. */
  reportIfComplete(): void {
    if (this.isComplete) this.events.onComplete()
  }

  // Callbacks for peer connections.

  get memory(): Buffer {
    return this.resources.disk.memory
  }

  expects(peer: PeerNumber, piece: number, begin: number, length: number): 0 | 1 | 2 {
    return blockReceiveMode(this.torrent, peer, piece, begin, length)
  }

  offsetFor(piece: number, begin: number): number {
    return this.store.offsetFor(piece, begin)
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

  lend(piece: number, begin: number, length: number): Uint8Array | null {
    return this.store.lend(piece, begin, length)
  }

  load(piece: number, begin: number, length: number): void {
    this.store.load(piece, begin, length)
  }

  release(bytes: Uint8Array): void {
    this.resources.disk.release(bytes)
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
    const buckets = this.addressBuckets.get(address)
    const others = [...this.connections.values()].filter((other) => other !== connection)
    const shared = others.some(({ transport }) => transport.address === address)
    if (!shared && buckets !== undefined && !buckets.down.isLimited && !buckets.up.isLimited)
      this.addressBuckets.delete(address)
    super.onConnectionClosed(connection)
  }

  /** Resumes connections that were waiting for buffer memory. */
  onMemoryAvailable(): void {
    for (const connection of this.connections.values()) connection.onMemoryAvailable()
  }

  onPieceLoaded(piece: number): void {
    for (const changed of this.streamListeners) changed()
    for (const connection of this.connections.values()) connection.onPieceLoaded(piece)
  }

  onPieceLost(piece: number): void {
    for (const changed of this.streamListeners) changed()
    for (const connection of this.connections.values()) connection.onPieceLost(piece)
  }

  /**
   * Handles a verification result. If a failed piece had several senders, its leaf hashes are requested to
   * find the bad one.
   */
  onVerified(piece: number, ok: boolean): void {
    if (!ok) this.events.logEvent?.('hash-failed')
    if (ok) this.hashExchange?.onPieceVerified(piece)
    else if (this.torrent.hasHashFailure(piece)) this.hashExchange?.onCorruptPiece(piece, performance.now())
  }

  override onHashMessage(from: PeerConnection, kind: number, body: Uint8Array): void {
    this.hashExchange?.handleMessage(from, kind, body, performance.now())
  }

  override tick(): void {
    const { complete, candidates } = this.torrent
    // Skip idle seeding torrents, so that thousands of them cost almost nothing.
    if (complete && this.connections.size === 0 && candidates.count === 0) return
    const nowMs = performance.now()
    this.hashExchange?.sendRequests(nowMs)
    super.tick()
    this.webSeeds?.tick(nowMs)
  }

  // Callbacks for the connection manager.

  admitsAddress(address: string): boolean {
    return !this.stopped && admitsAddress(this.torrent, address)
  }

  protected get piecesCount(): number {
    return this.contents.piecesCount
  }

  limitersOf(address: string): PeerLimiters {
    const buckets = this.bucketsOf(address)
    return {
      down: new RateLimiter(buckets.down, this.downloadBucket, this.resources.down),
      up: new RateLimiter(buckets.up, this.uploadBucket, this.resources.up),
    }
  }

  /** Takes over the connections of a finished metadata download. */
  adoptConnections(magnet: MetadataDownload): void {
    for (const connection of magnet.detach()) {
      connection.moveTo(this, this.limitersOf(connection.transport.address), this.piecesCount)
      this.connections.set(connection.number, connection)
    }
    this.lastPeer = magnet.lastPeer
    const nowMs = this.beginStep()
    transferPeers(magnet.metadata, this.torrent, nowMs, this.effects)
    this.endStep(nowMs)
    for (const connection of this.connections.values())
      sendExtendedHandshake(connection, this.resources.self, this.contents, this.torrent.complete)
    this.hashExchange?.sendRequests(nowMs)
  }

  // Carries out the effects of the state machine.

  private createEffects(): Effects {
    const peer = (number: PeerNumber): PeerConnection | undefined => this.connections.get(number)
    return {
      choke: (to) => peer(to)?.choke(),
      unchoke: (to) => peer(to)?.sendMessage(MESSAGE.unchoke),
      interested: (to) => peer(to)?.sendMessage(MESSAGE.interested),
      notInterested: (to) => peer(to)?.sendMessage(MESSAGE.notInterested),
      sendBitfield: (to) => this.sendBitfield(peer(to)!),
      have(to, piece, urgent) {
        if (urgent) peer(to)?.sendMessage(MESSAGE.have, piece)
        else peer(to)?.queueMessage(MESSAGE.have, piece)
      },
      request: (to, piece, begin, length) => peer(to)?.requestBlock(piece, begin, length),
      cancel: (to, piece, begin, length) => peer(to)?.cancelRequest(piece, begin, length),
      serve: (to, piece, begin, length) => peer(to)?.queueUpload(piece, begin, length),
      cancelUpload: (to, piece, begin, length) => peer(to)?.cancelUpload(piece, begin, length),
      reject: (to, piece, begin, length) => peer(to)?.sendMessage(MESSAGE.reject, piece, begin, length),
      verify: (piece, withHashes) => this.store.verify(piece, withHashes),
      discard: (piece) => this.store.discard(piece),
      connect: (candidate) => this.resources.connectionManager.dial(this, candidate),
      suggest: (to, piece) => peer(to)?.sendMessage(MESSAGE.suggest, piece),
      allowedFast: (to, piece) => peer(to)?.sendMessage(MESSAGE.allowedFast, piece),
      pex: (to, added, dropped) => {
        const connection = peer(to)
        const number = connection?.extendedHandshake?.pex ?? 0
        if (connection === undefined || number <= 0) return
        // Do not disclose local network addresses to Internet peers.
        const isAllowed = ({ address }: Candidate): boolean =>
          mayReferTo(connection.transport.address, address)
        connection.sendLongMessage(
          MESSAGE.extended,
          encodePex(number, added.filter(isAllowed), dropped.filter(isAllowed)),
        )
      },
      onCorruptPiece: (from, piece) => this.webSeeds?.onCorruptPiece(from, piece),
      disconnect: (to, reason) => this.disconnectPeer(peer(to), reason),
      onComplete: () => this.onCompleted(),
    }
  }

  private disconnectPeer(from: PeerConnection | undefined, reason: string): void {
    const { address = '' } = from?.transport ?? {}
    if (this.torrent.candidates.isBanned(address)) this.events.logEvent?.('banned', `${address} ${reason}`)
    from?.close(reason)
  }

  private sendBitfield(to: PeerConnection): void {
    const { have, havePieces } = this.torrent
    const all = havePieces === this.contents.piecesCount
    if (to.handshake.fast && (all || havePieces === 0))
      to.sendMessage(all ? MESSAGE.haveAll : MESSAGE.haveNone)
    else if (havePieces > 0) to.sendLongMessage(MESSAGE.bitfield, have)
    sendExtendedHandshake(to, this.resources.self, this.contents, this.torrent.complete)
    this.hashExchange?.sendRequests(performance.now())
    if (this.handshake.dht && to.handshake.dht) to.sendMessage(MESSAGE.port, this.resources.dht!.port)
  }

  private onCompleted(): void {
    for (const connection of this.connections.values())
      sendExtendedHandshake(connection, this.resources.self, this.contents, true)
    if (this.torrent.seeding) this.events.onAllDownloaded?.()
    this.reportIfComplete()
  }
}

/** Checks the torrent's files, then starts its event loop and accepts peers. */
export async function openTorrentRun(options: RunOptions, resources: SwarmResources): Promise<TorrentRun> {
  const earlyEvents: TorrentEvent[] = []
  let run: TorrentRun | null = null
  const handleEvent = (event: TorrentEvent): void => {
    if (run === null) earlyEvents.push(event)
    else run.handleEvent(event)
  }
  const events: StoreEvents = {
    onVerified(piece, ok, hashes) {
      handleEvent({ kind: 'verified', piece, ok, hashes })
      run?.onVerified(piece, ok)
      if (ok && run !== null) for (const changed of run.streamListeners) changed()
    },
    onLoaded: (piece) => run?.onPieceLoaded(piece),
    onPieceLost(piece, reason) {
      // A published file is never repaired, so its pieces are not requested.
      if (options.published)
        handleEvent({ kind: 'disk-failed', reason: `cannot read a published file: ${reason}` })
      handleEvent({ kind: 'lost', piece })
      run?.onPieceLost(piece)
    },
    onDiskError(reason) {
      options.events.logEvent?.('disk-error', reason)
      handleEvent({ kind: 'disk-failed', reason })
    },
    onDiskReady() {
      options.events.logEvent?.('disk-ready')
      handleEvent({ kind: 'disk-ready' })
    },
    onFileChanged: () => options.events.onFileChanged?.(),
    onCompleteFilesChecked: () => run?.reportIfComplete(),
    setMaxPartialPieces: (pieces) => handleEvent({ kind: 'buffers', pieces }),
  }
  const { contents, pieceLayers = new Map(), folder } = options
  const roots = contents.infoHashV2 === null ? {} : { roots: new PieceRoots(contents, pieceLayers, hash) }
  const store = await openStore(contents, folder, resources.disk, events, { ...options, ...roots })
  run = new TorrentRun({ ...options, ...roots }, resources, store)
  for (const event of earlyEvents) run.handleEvent(event)
  for (const [piece, blocks] of store.partial) run.handleEvent({ kind: 'partial', piece, blocks })
  try {
    if (options.filePriorities) await run.setFilePriorities(options.filePriorities)
  } catch (error) {
    await run.stop()
    throw error
  }
  resources.connectionManager.register(run)
  if (options.magnet) run.adoptConnections(options.magnet)
  return run
}

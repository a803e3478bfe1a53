// A torrent's loop: what its peers, its disk and its user say goes one by one into `step`, and what that
// decides is done: said to peers, read, written, dialled. Refuses: to decide; to let an effect come back as
// an event in the midst of another.

import type { Contents } from '@skep/wire/contents.ts'
import type { LogRow } from '@skep/wire/control.ts'
import { decodeMetadata, EXTENDED, encodePex } from '@skep/wire/extensions.ts'
import { LEAF_BYTES } from '@skep/wire/merkle.ts'
import { MESSAGE } from '@skep/wire/peer-wire.ts'
import { openStore, type Store, type StoreEvents, type StoreOptions } from './disk/store.ts'
import { mayTellOf } from './finding/reach.ts'
import { Hashes, sumsOf } from './hashes.ts'
import type { MagnetRun } from './magnet.ts'
import { introduce, tellInfo } from './net/extensions.ts'
import type { Allowances, Home, PeerConnection } from './net/peer-connection.ts'
import { Allowance, Bucket } from './net/rate.ts'
import { hash } from './sources.ts'
import { type Common, Swarm } from './swarm.ts'
import { admits } from './torrent/admission.ts'
import { hasBit } from './torrent/bits.ts'
import type { Candidate, Effects, PeerNumber, TorrentEvent } from './torrent/events.ts'
import { handOver } from './torrent/hand-over.ts'
import { PieceRoots } from './torrent/piece-roots.ts'
import { expects, step } from './torrent/step.ts'
import { newTorrent, type Torrent } from './torrent/torrent.ts'
import { WebSeeds, type WebSeedsOptions } from './web-seeds/web-seeds.ts'

/** Bytes a second; null: no limit. */
export type RateLimits = { readonly down: number | null; readonly up: number | null }

/** With what its storage keeps over restarts. */
export type RunOptions = StoreOptions & {
  /** 20 bytes each; the first is dialled for. */
  readonly infoHashes: readonly Uint8Array[]
  readonly contents: Contents
  /** Below which its files, or its own folder, lie. */
  readonly folder: string
  /** How much each file is wanted: 0 not, 1 low, 2 normal, 3 high; null: all normal. */
  readonly wanted?: readonly number[] | null
  /** Who has found out what it holds: its peers go over. */
  readonly magnet?: MagnetRun | null
  /** Of a .torrent file of version 2: see `Metainfo`; what is not there is asked of peers. */
  readonly pieceLayers?: ReadonlyMap<string, Uint8Array> | undefined
  /** Web servers that have it, too (BEP 19), and where they may lead. */
  readonly webSeeds?: Pick<WebSeedsOptions, 'urls' | 'reach' | 'userAgent'>
  readonly on: RunEvents
}

export type RunEvents = {
  /** All that is wanted is here and written. */
  complete(): void
  /** The last missing piece of the whole torrent was written. `complete` follows after the read-back. */
  downloaded?(): void
  /** Another program has changed or removed a file. The torrent must be closed and opened again. */
  changed?(): void
  /** What the .torrent file lacked of version 2 is known now. */
  layers?(pieceLayers: ReadonlyMap<string, Uint8Array>): void
  /** For people. */
  note?(what: LogRow['what'], about?: string): void
}

export class TorrentRun extends Swarm implements Home {
  readonly contents: Contents
  protected readonly home = this
  private readonly on: RunEvents
  private readonly down = new Bucket()
  private readonly up = new Bucket()
  private readonly effects: Effects
  readonly torrent: Torrent
  readonly webSeeds: WebSeeds | null
  private readonly store: Store
  /** Told whenever a piece has come, was read, or is lost. */
  readonly readers = new Set<() => void>()
  /** Limits of one address beside the torrent's, for as long as somebody connects or limits it. */
  private readonly own = new Map<string, { readonly down: Bucket; readonly up: Bucket }>()

  /** Null: the torrent has no version 2. */
  private readonly hashing: Hashes | null
  private readonly roots: PieceRoots | null

  constructor(options: RunOptions, common: Common, store: Store) {
    const { roots = null } = options
    super(options.infoHashes, options.contents.private, roots !== null, common)
    this.roots = roots
    this.hashing =
      roots &&
      new Hashes(options.contents.infoHashV2!, roots, this.connections, {
        complete: () => this.on.layers?.(roots.asPieceLayers()),
        lied: (peer) => this.hear({ kind: 'bad-hashes', peer }),
        blocks: (piece, hashes) => {
          // What follows a file in version 1 is not in its tree: a block with padding has another sum.
          const round = this.contents.infoHashV1 === null ? Math.ceil : Math.floor
          const blocks = round(roots.treeBytes(piece) / LEAF_BYTES)
          this.hear({ kind: 'right-sums', piece, sums: sumsOf(hashes, blocks) })
        },
        read: async (piece) =>
          this.has(piece) ? await store.leaves(piece, roots.treeBytes(piece)).catch(() => null) : null,
      })
    this.contents = options.contents
    this.on = options.on
    this.store = store
    this.effects = this.doing()
    this.torrent = newTorrent(options.contents, store.have, Math.random, {
      ...common.limits,
      peerId: common.self.peerId,
      sha1: (bytes) => hash('sha1', bytes),
    })
    const { contents, infoHashes, webSeeds } = options
    this.webSeeds = webSeeds ? new WebSeeds({ ...webSeeds, contents, infoHash: infoHashes[0]! }, this) : null
  }

  // Events in.

  protected decide(event: TorrentEvent, nowMs: number): void {
    step(this.torrent, event, nowMs, this.effects)
  }

  /** Something is missing, and may be asked for. */
  get wants(): boolean {
    return !this.stopped && !this.torrent.paused && !this.torrent.complete
  }

  /** Of this torrent alone, bytes a second; null: none beside those of all torrents. */
  limit({ down, up }: RateLimits): void {
    const nowMs = performance.now()
    this.down.limit(down, nowMs)
    this.up.limit(up, nowMs)
  }

  /** Of all peers at one address together, now and later. */
  limitPeer(address: string, { down, up }: RateLimits): void {
    const nowMs = performance.now()
    const buckets = this.bucketsOf(address)
    buckets.down.limit(down, nowMs)
    buckets.up.limit(up, nowMs)
  }

  private bucketsOf(address: string): { readonly down: Bucket; readonly up: Bucket } {
    const known = this.own.get(address)
    if (known !== undefined) return known
    const buckets = { down: new Bucket(), up: new Bucket() }
    this.own.set(address, buckets)
    return buckets
  }

  /** As `RunOptions.wanted`. Rejects where the disk cannot give a file what was kept for it. */
  async want(files: readonly number[] | null): Promise<void> {
    const skipped = new Set(files?.flatMap((priority, file) => (priority === 0 ? [file] : [])))
    await this.store.skip(skipped)
    this.hear({ kind: 'wanted', files })
  }

  /** See `Store.scan`. */
  scan(limit: number): Promise<number> {
    return this.store.scan(limit)
  }

  pause(): void {
    this.hear({ kind: 'pause' })
  }

  resume(): void {
    this.hear({ kind: 'resume' })
  }

  async stop(): Promise<void> {
    this.leave()
    for (const connection of [...this.connections.values()]) connection.close('the torrent stopped')
    this.webSeeds?.stop()
    for (const changed of this.readers) changed()
    const closed = this.store.close()
    this.roots?.end()
    await closed
  }

  /** All that is wanted is here, and its files were read back. */
  get complete(): boolean {
    return this.torrent.complete && this.store.proving === null
  }

  /** While whole files are read back at the end of a download, how far that is, 0 to 1; else null. */
  get checking(): number | null {
    return this.torrent.complete ? this.store.proving : null
  }

  /** Some files were read back, or the last piece came: whichever is later makes it complete. */
  proven(): void {
    if (this.complete) this.on.complete()
  }

  // What its connections use.

  get memory(): Buffer {
    return this.common.disk.memory
  }

  expects(peer: PeerNumber, piece: number, begin: number, length: number): 0 | 1 | 2 {
    return expects(this.torrent, peer, piece, begin, length)
  }

  place(piece: number, begin: number): number {
    return this.store.place(piece, begin)
  }

  filled(piece: number, begin: number): void {
    this.store.filled(piece, begin)
  }

  abandoned(piece: number, begin: number): void {
    this.store.abandoned(piece, begin)
  }

  has(piece: number): boolean {
    return hasBit(this.torrent.have, piece)
  }

  lend(piece: number, begin: number, length: number): Uint8Array | null {
    return this.store.lend(piece, begin, length)
  }

  load(piece: number, begin: number, length: number): void {
    this.store.load(piece, begin, length)
  }

  release(bytes: Uint8Array): void {
    this.common.disk.release(bytes)
  }

  override extended(connection: PeerConnection, number: number, body: Uint8Array): void {
    if (number !== EXTENDED.metadata) {
      super.extended(connection, number, body)
      return
    }
    const message = decodeMetadata(body)
    if (message?.kind === 'request') tellInfo(connection, this.contents, message.part)
  }

  override closed(connection: PeerConnection): void {
    const { address } = connection.messenger
    const own = this.own.get(address)
    const others = [...this.connections.values()].filter((other) => other !== connection)
    const shared = others.some(({ messenger }) => messenger.address === address)
    if (!shared && own !== undefined && !own.down.limited && !own.up.limited) this.own.delete(address)
    super.closed(connection)
  }

  /** There is room on the disk's side again, or a piece in memory. */
  room(): void {
    for (const connection of this.connections.values()) connection.room()
  }

  loaded(piece: number): void {
    for (const changed of this.readers) changed()
    for (const connection of this.connections.values()) connection.loaded(piece)
  }

  lost(piece: number): void {
    for (const changed of this.readers) changed()
    for (const connection of this.connections.values()) connection.lost(piece)
  }

  /** Where several sent blocks of a wrong piece, the hashes of its blocks tell who was wrong. */
  judged(piece: number, ok: boolean): void {
    if (!ok) this.on.note?.('wrong')
    if (ok) this.hashing?.rightPiece(piece)
    else if (this.torrent.isCase(piece)) this.hashing?.wrongPiece(piece, performance.now())
  }

  override hashes(from: PeerConnection, kind: number, body: Uint8Array): void {
    this.hashing?.heard(from, kind, body, performance.now())
  }

  override tick(): void {
    const { complete, candidates } = this.torrent
    // Time brings nothing to a seeder whom nobody asks: a thousand of them cost nothing.
    if (complete && this.connections.size === 0 && candidates.count === 0) return
    const nowMs = performance.now()
    this.hashing?.ask(nowMs)
    super.tick()
    this.webSeeds?.tick(nowMs)
  }

  // What the switchboard uses.

  admits(address: string): boolean {
    return !this.stopped && admits(this.torrent, address)
  }

  protected get piecesCount(): number {
    return this.contents.piecesCount
  }

  allowancesOf(address: string): Allowances {
    const own = this.bucketsOf(address)
    return {
      down: new Allowance(own.down, this.down, this.common.down),
      up: new Allowance(own.up, this.up, this.common.up),
    }
  }

  /** Goes on with the peers that have told what it holds. */
  adopt(magnet: MagnetRun): void {
    for (const connection of magnet.leave()) {
      connection.moveTo(this, this.allowancesOf(connection.messenger.address), this.piecesCount)
      this.connections.set(connection.number, connection)
    }
    this.lastPeer = magnet.lastPeer
    const nowMs = this.begin()
    handOver(magnet.metadata, this.torrent, nowMs, this.effects)
    this.end(nowMs)
    for (const connection of this.connections.values())
      introduce(connection, this.common.self, this.contents, this.torrent.complete)
    this.hashing?.ask(nowMs)
  }

  // Effects out.

  private doing(): Effects {
    const peer = (number: PeerNumber): PeerConnection | undefined => this.connections.get(number)
    return {
      choke: (to) => peer(to)?.choke(),
      unchoke: (to) => peer(to)?.tell(MESSAGE.unchoke),
      interested: (to) => peer(to)?.tell(MESSAGE.interested),
      notInterested: (to) => peer(to)?.tell(MESSAGE.notInterested),
      greet: (to) => this.greet(peer(to)!),
      have(to, piece, soon) {
        if (soon) peer(to)?.tell(MESSAGE.have, piece)
        else peer(to)?.mention(MESSAGE.have, piece)
      },
      request: (to, piece, begin, length) => peer(to)?.ask(piece, begin, length),
      cancel: (to, piece, begin, length) => peer(to)?.unask(piece, begin, length),
      serve: (to, piece, begin, length) => peer(to)?.serve(piece, begin, length),
      withdraw: (to, piece, begin, length) => peer(to)?.withdraw(piece, begin, length),
      reject: (to, piece, begin, length) => peer(to)?.tell(MESSAGE.reject, piece, begin, length),
      verify: (piece, withSums) => this.store.verify(piece, withSums),
      discard: (piece) => this.store.discard(piece),
      connect: (candidate) => this.common.switchboard.dial(this, candidate),
      suggest: (to, piece) => peer(to)?.tell(MESSAGE.suggest, piece),
      allowedFast: (to, piece) => peer(to)?.tell(MESSAGE.allowedFast, piece),
      pex: (to, added, dropped) => {
        const connection = peer(to)
        const number = connection?.said?.pex ?? 0
        if (connection === undefined || number <= 0) return
        // What lies on our own networks is no business of the Internet's.
        const fits = ({ address }: Candidate): boolean => mayTellOf(connection.messenger.address, address)
        connection.tellLong(MESSAGE.extended, encodePex(number, added.filter(fits), dropped.filter(fits)))
      },
      wrongPiece: (from, piece) => this.webSeeds?.wrongPiece(from, piece),
      disconnect: (to, reason) => this.expel(peer(to), reason),
      complete: () => this.completed(),
    }
  }

  private expel(from: PeerConnection | undefined, reason: string): void {
    const { address = '' } = from?.messenger ?? {}
    if (this.torrent.candidates.isBanned(address)) this.on.note?.('banned', `${address} ${reason}`)
    from?.close(reason)
  }

  private greet(to: PeerConnection): void {
    const { have, havePieces } = this.torrent
    const all = havePieces === this.contents.piecesCount
    if (to.handshake.fast && (all || havePieces === 0)) to.tell(all ? MESSAGE.haveAll : MESSAGE.haveNone)
    else if (havePieces > 0) to.tellLong(MESSAGE.bitfield, have)
    introduce(to, this.common.self, this.contents, this.torrent.complete)
    this.hashing?.ask(performance.now())
    if (this.handshake.dht && to.handshake.dht) to.tell(MESSAGE.port, this.common.dht!.port)
  }

  private completed(): void {
    for (const connection of this.connections.values())
      introduce(connection, this.common.self, this.contents, true)
    if (this.torrent.seeding) this.on.downloaded?.()
    this.proven()
  }
}

/** Looks at what is on disk, and lets peers in. */
export async function openRun(options: RunOptions, common: Common): Promise<TorrentRun> {
  const early: TorrentEvent[] = []
  let run: TorrentRun | null = null
  const hear = (event: TorrentEvent): void => {
    if (run === null) early.push(event)
    else run.hear(event)
  }
  const on: StoreEvents = {
    verified(piece, ok, sums) {
      hear({ kind: 'verified', piece, ok, sums })
      run?.judged(piece, ok)
      if (ok && run !== null) for (const changed of run.readers) changed()
    },
    loaded: (piece) => run?.loaded(piece),
    lost(piece, reason) {
      // A published file is never repaired, so its pieces are not requested.
      if (options.published) hear({ kind: 'disk-failed', reason: `cannot read a published file: ${reason}` })
      hear({ kind: 'lost', piece })
      run?.lost(piece)
    },
    failed(reason) {
      options.on.note?.('disk', reason)
      hear({ kind: 'disk-failed', reason })
    },
    ready() {
      options.on.note?.('ready')
      hear({ kind: 'disk-ready' })
    },
    changed: () => options.on.changed?.(),
    proven: () => run?.proven(),
    buffers: (pieces) => hear({ kind: 'buffers', pieces }),
  }
  const { contents, pieceLayers = new Map(), folder } = options
  const roots = contents.infoHashV2 === null ? {} : { roots: new PieceRoots(contents, pieceLayers, hash) }
  const store = await openStore(contents, folder, common.disk, on, { ...options, ...roots })
  run = new TorrentRun({ ...options, ...roots }, common, store)
  for (const event of early) run.hear(event)
  for (const [piece, blocks] of store.partial) run.hear({ kind: 'partial', piece, blocks })
  try {
    if (options.wanted) await run.want(options.wanted)
  } catch (error) {
    await run.stop()
    throw error
  }
  common.switchboard.join(run)
  if (options.magnet) run.adopt(options.magnet)
  return run
}

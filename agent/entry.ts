// A torrent of the session: what is kept of it, its loop while it runs, and its ways to peers. Refuses: to
// announce a private torrent anywhere but at its trackers (BEP 27), and a timer of its own.

import type { Contents } from '@skep/wire/contents.ts'
import type {
  Command,
  Details,
  DetailsPart,
  FileRow,
  KeptFile,
  TorrentRow,
  TorrentState,
} from '@skep/wire/control.ts'
import { type Metainfo, swarmHashes } from '@skep/wire/metainfo.ts'
import type { MediaFile } from './control/agent.ts'
import { Refusal } from './control/refusal.ts'
import { Diary } from './diary.ts'
import { DataUnavailable } from './disk/ownership/errors.ts'
import type { Deletion } from './disk/ownership/remove.ts'
import { hashesOf, type Kept, withFileUrls } from './kept.ts'
import type { MagnetRun } from './magnet.ts'
import { mediaOf } from './reading.ts'
import { NOT_KNOWN, RESTS, STOPS } from './refusals.ts'
import { countsOf, fileRows, peerRows, pieceMap, torrentRow, trackerRows, unlessSame } from './rows.ts'
import type { RunEvents, TorrentRun } from './run.ts'
import { addDhtNodes, factsOf, metBy, type Seeking, seekPeers, watchSwarm } from './seeking.ts'
import type { Shared } from './shared.ts'
import { type Found, fetchExactSource, filesOf, peersOf, torrentOf } from './sources.ts'
import type { Candidate, Source } from './torrent/events.ts'
import { fingerprintOf, type Operation, TorrentFiles } from './torrent-files.ts'
import {
  candidateOf,
  type LimitsSet,
  type PeerWish,
  shownFiles,
  tellAll,
  tellPeer,
  wantedFiles,
  withFiles,
  withWish,
} from './wishes.ts'

type Priorities = Pick<Extract<Command, { command: 'prioritize' }>, 'files' | 'peers' | 'sequential'>

/** Of a magnet link there are no piece layers at first. */
type Known = Contents & Partial<Pick<Metainfo, 'pieceLayers' | 'nodes'>>

export class Entry {
  kept: Kept
  /** Null: only its hash is known. */
  contents: Known | null
  /** Null until the metadata is known. */
  files: TorrentFiles | null
  /** The torrent was just made from its files, so the first start does not hash them again. */
  justHashed = false
  private readonly shared: Shared
  private readonly diary: Diary
  private run: TorrentRun | null = null
  /** While only its hash is known. */
  private magnet: MagnetRun | null = null
  private seeking: Seeking | null = null
  /** While its files are looked at. */
  private opening: AbortController | null = null
  /** Of what is hashed then, 0 to 1. */
  private checked = 0
  /**
   * The missing or changed paths that caused `failure`. `failed` and `last` are their fingerprints at the
   * failure and at the last scan.
   */
  private awaited: { readonly paths: readonly string[]; readonly failed: string; last?: string } | null = null
  /** Another program has changed a file of the running torrent. The next `scan` restarts the torrent. */
  private stale = false
  /** Why it cannot go on without its user; null: it can. */
  private failure: string | null = null
  /** Beside its own limit, bytes a second; null: it has not given enough yet. */
  private slowUp: number | null = null
  private row: TorrentRow | null = null
  /** Pieces that were there when it was made. */
  private rowPieces = -1
  /** Pieces that were here when it last ran, while it rests; null: not known. */
  private rested: Uint8Array | null = null
  private ended = false
  /** Nothing of it is written down any more. */
  private removed = false
  /** Set by `verify`: the next start hashes all files. */
  private recheck: { readonly overwrite: boolean } | null = null
  /** To be opened even where it runs, or rests: its files are looked at, or moved. */
  private again: boolean
  /** Moved by this run when `keepCounts` last looked. */
  private countedBytes = 0
  /** What was asked of it is done one by one. */
  private turn: Promise<void> = Promise.resolve()

  constructor(kept: Kept, contents: Known | null, shared: Shared) {
    this.kept = kept
    this.contents = contents
    this.shared = shared
    this.diary = new Diary(shared.now)
    this.again = contents !== null && kept.from.length > 0
    this.files = contents === null ? null : new TorrentFiles(this, shared.peers.disk, shared.keeping)
  }

  /** 20 bytes each, as in handshakes: a hybrid torrent has two. */
  get infoHashes(): Uint8Array[] {
    return this.contents === null ? hashesOf(this.kept) : swarmHashes(this.contents)
  }

  /** Resolves once it is on disk. Rejects with `Refusal`; it holds until the agent ends, even so. */
  async change(changed: Partial<Kept>): Promise<void> {
    this.kept = { ...this.kept, ...changed }
    this.row = null
    if (changed.trackers !== undefined) this.seeking?.tell(this.kept)
    if (changed.webSeeds !== undefined) this.run?.webSeeds?.add(changed.webSeeds)
    if (!this.removed) await this.shared.keeping.save(this.kept)
  }

  /** What nobody waits for. Never rejects: a full disk ends no agent, and the next change is of all. */
  private async note(changed: Partial<Kept>): Promise<void> {
    await this.change(changed).catch(({ message }: Error) =>
      this.shared.log.warn({ torrent: this.kept.name }, message),
    )
  }

  /**
   * Runs or rests, as what is kept of it says by then. Never rejects: what goes wrong is its state. Once a
   * torrent rests, nothing of it moves any more; its trackers may still hear of it.
   */
  settle(): Promise<void> {
    if (this.ended) this.opening?.abort()
    this.turn = this.turn.then(async () => {
      if (this.again && this.run !== null) await this.close(this.run)
      if (this.contents === null && this.runs) this.ask()
      else if ((this.runs || (this.again && !this.ended)) && this.run === null)
        await this.open(this.contents!)
      if (!this.runs) await this.rest()
      this.row = null
    })
    return this.turn
  }

  /** Resolves once the torrent has stopped and that is stored. It interrupts a check or a move. */
  async pause(): Promise<void> {
    const saved = this.change({ paused: true })
    if (!this.again) this.opening?.abort()
    if (this.awaited !== null) this.failure = null
    this.awaited = null
    await Promise.all([saved, this.settle()])
  }

  /**
   * Starts to hash all files. Missing files are downloaded again. With `overwrite`, files that differ are
   * repaired in place. Throws `Refusal`.
   */
  verify(overwrite: boolean): void {
    if (this.contents === null) throw NOT_KNOWN()
    if (overwrite && this.kept.whole)
      throw new Refusal(
        'impossible',
        `cannot overwrite the files of ${this.kept.name}: published files are read-only`,
      )
    this.recheck = { overwrite }
    this.restart()
  }

  /**
   * Checks up to `limit` files for changes by other programs, and restarts the torrent if there are any.
   * Returns the number of checked files, which is less than `limit` when the torrent's last file was reached.
   */
  async scan(limit: number): Promise<number> {
    const { run, awaited } = this
    if (run !== null) {
      const checked = await run.scan(limit)
      if (this.stale && this.run === run) this.restart()
      return checked
    }
    if (awaited === null) return 0
    const fingerprint = await fingerprintOf(awaited.paths)
    // A file that is being restored must not be checked before it is whole.
    const isStable = fingerprint === awaited.last
    awaited.last = fingerprint
    if (isStable && fingerprint !== awaited.failed && this.awaited === awaited) this.restart()
    return 0
  }

  private restart(): void {
    this.again = true
    this.row = null
    void this.settle()
  }

  /** Moves the files to `folder`, and returns those that also stay behind. Rejects with `Refusal`. */
  async move(folder: string): Promise<KeptFile[]> {
    this.requireOutsidePublishDir('move')
    if (this.files === null) {
      await this.change({ folder })
      return []
    }
    if (folder === this.kept.folder && this.kept.from.length === 0 && this.opening === null) return []
    return await this.whileClosed((files, operation) => this.moveFiles(files, folder, operation))
  }

  /** Renames one file, and returns it if it also stays under its old name. Rejects with `Refusal`. */
  async rename(file: number, name: string): Promise<KeptFile[]> {
    this.requireOutsidePublishDir('rename a file of')
    if (this.contents === null) throw NOT_KNOWN()
    const at = shownFiles(this.contents)[file]
    if (at === undefined) throw new Refusal('unknown', `file ${file} not found in the torrent`)
    const onPlanned = (path: string): Promise<void> =>
      this.change({ names: { ...this.kept.names, [at]: path } })
    return await this.whileClosed((files, operation) => files.rename(at, name, operation, onPlanned))
  }

  /** Throws `Refusal` for a torrent from --publish-dir, whose files the agent never changes. */
  requireOutsidePublishDir(operation: string): void {
    const { origin, name } = this.kept
    if (origin === null) return
    throw new Refusal(
      'forbidden',
      `cannot ${operation} ${name}: the agent never changes files in --publish-dir. Move or delete ${origin.path} yourself, and the torrent follows`,
    )
  }

  /** The new folder is stored before the first file moves, so that the next start finishes the move. */
  private async moveFiles(files: TorrentFiles, folder: string, operation: Operation): Promise<KeptFile[]> {
    const from = [...new Set([...this.kept.from, this.kept.folder])]
    const kept = await files.move(folder, operation, () => this.change({ folder, from }))
    await this.change({ from: [] })
    this.diary.note('moved', folder)
    return kept
  }

  /** Closes the torrent, runs `work` on its files, and starts the torrent again unless it is paused. */
  private async whileClosed<T>(work: (files: TorrentFiles, operation: Operation) => Promise<T>): Promise<T> {
    const done = this.turn.then(async () => {
      if (this.ended) throw STOPS()
      const operation = this.beginOperation()
      try {
        if (this.run !== null) await this.close(this.run)
        return await work(this.files!, operation)
      } catch (error) {
        const { aborted } = operation.signal
        const reason = aborted
          ? 'the operation was interrupted; run it again to finish'
          : (error as Error).message
        throw error instanceof Refusal ? error : new Refusal('impossible', reason)
      } finally {
        this.opening = null
      }
    })
    this.turn = done.then(() => {}).catch(() => {})
    try {
      return await done
    } finally {
      await this.settle()
    }
  }

  /** Enters the state `checking`. The caller leaves it by clearing `opening`. */
  private beginOperation(): Required<Operation> {
    this.opening = new AbortController()
    this.checked = 0
    this.failure = null
    this.awaited = null
    this.row = null
    return {
      signal: this.opening.signal,
      progress: (count, all) => {
        this.checked = count / all
      },
    }
  }

  private get runs(): boolean {
    return !this.ended && !this.kept.paused
  }

  /** What it holds is asked of peers (BEP 9). */
  private ask(): void {
    if (this.magnet !== null) return
    const { infoHash, infoHashV2, link } = this.kept
    const isV2 = infoHashV2?.startsWith(infoHash) === true
    this.failure = null
    this.magnet = this.shared.peers.openMagnet({
      infoHashV1: isV2 ? null : Uint8Array.fromHex(infoHash),
      infoHashV2: infoHashV2 === null ? null : Uint8Array.fromHex(infoHashV2),
      on: {
        learnt: (contents) => void this.learnt(contents),
        failed: (reason) => this.fail(new Error(reason)),
      },
    })
    this.seek(false)
    this.magnet.found('manual', peersOf(link))
    const { reach, userAgent } = this.shared
    const options = { reach, userAgent, signal: this.magnet.signal }
    void fetchExactSource(link, options, (reason) => this.diary.note('source', reason)).then(
      (found) => found && this.learnt(found),
    )
  }

  /** Peers have sent the metadata, or the link's `xs` URL has delivered the .torrent file. */
  private async learnt(source: Contents | Found): Promise<void> {
    try {
      if ('file' in source) await this.supply(source, false)
      else await this.setMetadata(source, torrentOf(source, this.kept.tiers), () => ({}))
    } catch (error) {
      if (this.contents === null) this.fail(error as Error)
      else this.shared.log.warn({ torrent: this.kept.name }, (error as Error).message)
    }
  }

  /**
   * Takes the metadata, trackers and web seeds of a magnet link from its .torrent file. Resolves with false
   * if the metadata is already known. Rejects with `Refusal`.
   */
  supply(found: Found, replaceTrackers: boolean, changed: Partial<Kept> = {}): Promise<boolean> {
    const { contents, bytes } = found.file!
    return this.setMetadata(contents, bytes, () => {
      // Discovery restarts with the file's trackers. A private torrent drops the peers found so far (BEP 27).
      this.seeking?.stop()
      this.seeking = null
      if (contents.private && this.magnet !== null) {
        this.shared.peers.closeMagnet(this.magnet)
        this.magnet = null
      }
      return { ...withFileUrls(this.kept, found, replaceTrackers), ...changed }
    })
  }

  /** Runs in turn with `settle`, so the first of several sources wins. `accepted` is called only for it. */
  private setMetadata(contents: Known, torrent: Uint8Array, accepted: () => Partial<Kept>): Promise<boolean> {
    if (this.contents !== null) return Promise.resolve(false)
    const done = this.turn.then(async () => {
      if (this.contents !== null || this.ended) return false
      await this.shared.keeping.saveTorrent(this.kept.infoHash, torrent)
      const { link, paused, untilMetadata } = this.kept
      this.contents = contents
      this.files = new TorrentFiles(this, this.shared.peers.disk, this.shared.keeping)
      this.failure = null
      this.shared.log.info({ torrent: contents.name }, 'metadata received')
      this.diary.note('learnt')
      const saved = this.change({
        hasLedger: true,
        name: contents.name,
        paused: paused || untilMetadata,
        files: filesOf(link, contents),
        infoHashV2: contents.infoHashV2?.toHex() ?? null,
        ...accepted(),
      })
      // Queued behind this turn.
      void this.settle()
      await saved
      return true
    })
    this.turn = done.then(() => {}).catch(() => {})
    return done
  }

  /** Of version 2: with them the .torrent file is whole, for us after a restart, and for whoever gets it. */
  private async learntLayers(contents: Known): Promise<void> {
    this.contents = contents
    // The existing files can be checked now.
    if (!this.files!.ledger.placed) this.restart()
    const { infoHash, tiers } = this.kept
    // Else they are asked for again.
    await this.shared.keeping.saveTorrent(infoHash, torrentOf(contents, tiers)).catch(() => {})
  }

  private async rest(): Promise<void> {
    this.seeking?.stop()
    this.seeking = null
    if (this.magnet !== null) this.shared.peers.closeMagnet(this.magnet)
    this.magnet = null
    if (this.run !== null) await this.close(this.run)
    if (this.ended) return
    this.diary.note('paused')
    this.rested ??= (await this.files?.savedPieces()) ?? null
    this.seeking = watchSwarm(this.shared, {
      ...{ infoHashes: this.infoHashes, isPrivate: this.contents?.private ?? false, kept: this.kept },
      changed: () => {
        this.row = null
      },
    })
  }

  private async open(contents: Known): Promise<void> {
    const { magnet, recheck } = this
    const files = this.files!
    const operation = this.beginOperation()
    this.recheck = null
    this.again = false
    this.stale = false
    try {
      if (this.kept.from.length > 0) await this.moveFiles(files, this.kept.folder, operation)
      if (this.runs || recheck !== null) await this.start(contents, operation, recheck)
    } catch (error) {
      if (!files.ledger.placed) files.ledger.files = []
      if (operation.signal.aborted) this.recheck ??= recheck
      else this.fail(error as Error)
      if (error instanceof DataUnavailable)
        this.awaited = { paths: error.paths, failed: await fingerprintOf(error.paths) }
    }
    if (magnet !== null) this.shared.peers.closeMagnet(magnet)
    this.magnet = null
    this.opening = null
  }

  private runEvents(contents: Known): RunEvents {
    return {
      complete: () => void this.completed(),
      downloaded: () => {
        if (this.kept.completedEvent === 'waiting') void this.note({ completedEvent: 'due' })
      },
      note: this.diary.note,
      changed: () => {
        this.stale = true
      },
      layers: (pieceLayers) => void this.learntLayers({ ...contents, pieceLayers }),
    }
  }

  private onConflict(from: string, to: string): void {
    const message = `${from} is taken by other data and was left as it is; the torrent uses ${to}`
    this.diary.note('conflict', message)
    this.shared.log.warn({ torrent: this.kept.name }, message)
  }

  private async start(contents: Known, operation: Operation, recheck: Entry['recheck']): Promise<void> {
    const { infoHashes, magnet, justHashed, shared } = this
    this.justHashed = false
    this.run = await shared.peers.open({
      ...this.files!.storeOptions,
      ...operation,
      infoHashes,
      contents,
      magnet,
      justHashed,
      folder: this.kept.folder,
      recheck: recheck !== null,
      overwrite: this.kept.overwrite || recheck?.overwrite === true,
      wanted: wantedFiles(contents, this.kept.files),
      pieceLayers: contents.pieceLayers,
      webSeeds: { urls: this.kept.webSeeds, reach: shared.reach, userAgent: shared.userAgent },
      on: this.runEvents(contents),
      onConflict: (from, to) => this.onConflict(from, to),
    })
    // The permission covers the files that were there at the first start, and no later ones.
    if (this.kept.overwrite && this.files!.ledger.placed) await this.note({ overwrite: false })
    if (this.runs) this.diary.note('started')
    this.limitRun()
    tellAll(this.run, this.kept)
    const found = this.run.complete && this.run.torrent.seeding && this.kept.completedAt === null
    if (this.runs) this.seek(contents.private)
    if (this.runs) addDhtNodes(this.shared, contents)
    this.run.found('manual', peersOf(this.kept.link))
    this.run.found('resume', this.kept.met)
    // Trackers hear `completed` only of what was downloaded here, not of files that were there.
    if (this.run.torrent.seeding && this.kept.completedEvent === 'waiting')
      await this.note({ completedEvent: 'done', ...(found && { completedAt: this.shared.now() }) })
    else if (found) await this.note({ completedAt: this.shared.now() })
  }

  private fail({ message }: Error): void {
    this.failure = message
    this.diary.note('failed', message)
    this.shared.log.warn({ torrent: this.kept.name, why: this.failure }, 'torrent failed')
  }

  private async close(run: TorrentRun): Promise<void> {
    this.seeking?.stop()
    this.seeking = null
    this.run = null
    // At once, so that whoever looks meanwhile sees no less than before.
    this.rested = run.torrent.have
    const noted = this.note({ ...countsOf(this.kept, run), met: metBy(run) })
    await this.shared.peers.close(run)
    await noted
  }

  /** So that a sudden end costs little of what it counts. */
  async keepCounts(): Promise<void> {
    const { run } = this
    if (run === null || run.torrent.downBytes + run.torrent.upBytes === this.countedBytes) return
    this.countedBytes = run.torrent.downBytes + run.torrent.upBytes
    const counted = { ...countsOf(this.kept, run), met: metBy(run) }
    await this.shared.keeping.save({ ...this.kept, ...counted }).catch(() => {})
  }

  /** It rests, and never runs again. */
  async end(): Promise<void> {
    this.ended = true
    await this.settle()
  }

  /**
   * Forgets a torrent that has ended. With `data`, it deletes the files first and returns the outcome; see
   * `deleteFiles`.
   */
  async remove(data: boolean, adopted: boolean): Promise<Deletion | null> {
    this.removed = true
    const failed = (error: Error): Deletion => ({ deleted: 0, kept: [], error })
    const deletion = data ? await this.files?.delete(adopted).catch(failed) : null
    await this.files?.release()
    await this.shared.keeping.forget(this.kept.infoHash)
    return deletion ?? null
  }

  async limit({ down = this.kept.downLimit, up = this.kept.upLimit }: LimitsSet): Promise<void> {
    const kept = this.change({ downLimit: down, upLimit: up })
    this.limitRun()
    await kept
  }

  /** For having given enough; null: as fast as its own limit lets it. */
  slowTo(up: number | null): void {
    if (up === this.slowUp) return
    this.slowUp = up
    this.row = null
    this.limitRun()
  }

  private limitRun(): void {
    const { downLimit: down, upLimit } = this.kept
    const up = this.slowUp === null ? upLimit : Math.min(upLimit ?? this.slowUp, this.slowUp)
    this.run?.limit({ down, up })
  }

  async limitPeer(peer: Candidate, { down, up }: LimitsSet): Promise<void> {
    await this.wishPeer(peer, { ...(down !== undefined && { down }), ...(up !== undefined && { up }) })
  }

  /** What is not named stays. Rejects with `Refusal` where there is no such file. */
  async prioritize({ files = [], peers = [], sequential }: Priorities): Promise<void> {
    const { contents, run } = this
    if (files.length > 0) {
      if (contents === null) throw NOT_KNOWN()
      const said = withFiles(contents, this.kept.files, files)
      await this.change({ files: said })
      // The missing files may be skipped now.
      if (this.awaited !== null) this.restart()
      await run?.want(wantedFiles(contents, said)).catch((error: Error) => {
        throw new Refusal('impossible', error.message)
      })
    }
    if (sequential !== undefined) {
      run?.hear({ kind: 'sequential', on: sequential })
      await this.change({ sequential })
    }
    for (const { peer, priority } of peers) await this.wishPeer(candidateOf(peer), { priority })
  }

  private async wishPeer(peer: Candidate, said: Partial<PeerWish>): Promise<void> {
    const { peers: before } = this.kept
    const peers = withWish(before, peer, said)
    if (this.run !== null) tellPeer(this.run, peer.address, peers[peer.address], before[peer.address])
    await this.change({ peers })
  }

  /** Peers that the user knows of. */
  connect(peers: readonly Candidate[]): void {
    if (!this.runs) throw RESTS()
    void this.turn.then(() => this.found('manual', peers))
  }

  /** Null: there is no such file. Throws `Refusal` where it would never come. */
  mediaFile(file: number): MediaFile | null {
    const { run, contents, kept } = this
    const at = contents === null ? undefined : shownFiles(contents)[file]
    if (contents === null || at === undefined) return null
    if (run === null) throw RESTS()
    return mediaOf(run, contents, kept, at)
  }

  /** Rejects with `Refusal` while only its hash is known. */
  async torrentFile(): Promise<{ readonly contents: Contents; readonly bytes: Uint8Array }> {
    const bytes = await this.shared.keeping.torrent(this.kept.infoHash)
    if (bytes === null || this.contents === null) throw NOT_KNOWN()
    return { contents: this.contents, bytes }
  }

  /** By every way that it may go; one that a magnet link began goes on where it can. */
  private seek(isPrivate: boolean): void {
    const { infoHashes, seeking } = this
    if (seeking?.isPrivate === isPrivate && seeking.infoHashes.length === infoHashes.length) return
    seeking?.stop()
    this.seeking = seekPeers(this.shared, {
      ...{ infoHashes, isPrivate, kept: this.kept },
      completed: this.owesCompleted,
      onCompletedAcknowledged: () => this.note({ completedEvent: 'done' }),
      facts: () => factsOf(this.run, this.magnet?.connections.size ?? 0),
      found: (source, peers) => this.found(source, peers),
      changed: () => {
        this.row = null
        this.diary.hear(this.seeking?.trackers() ?? [])
      },
    })
  }

  private found(source: Source, peers: readonly Candidate[]): void {
    const asks = this.run ?? this.magnet
    asks?.found(source, peers)
  }

  private get owesCompleted(): boolean {
    return this.kept.completedEvent === 'due' && this.run?.torrent.seeding === true
  }

  private async completed(): Promise<void> {
    if (this.owesCompleted) this.seeking?.completed()
    if (this.kept.completedAt !== null) return
    this.shared.log.info({ torrent: this.kept.name }, 'complete')
    this.diary.note('complete')
    await this.note({ completedAt: this.shared.now() })
  }

  private get state(): TorrentState {
    if (this.opening !== null || this.again) return 'checking'
    if (this.failure !== null) return 'failed'
    if (this.kept.paused) return 'paused'
    if (this.contents === null) return 'metadata'
    if (this.run === null) return this.runs ? 'checking' : 'paused'
    if (this.run.checking !== null) return 'checking'
    return this.run.torrent.complete ? 'seeding' : 'downloading'
  }

  /** Nothing of it can have changed of which its row would not have been told. */
  private rests({ state, problem, uploadedBytes }: TorrentRow): boolean {
    if (this.opening !== null || this.magnet !== null) return false
    const torrent = this.run?.torrent
    if (torrent === undefined) return true
    // A peer can come and go between two rows.
    if (this.kept.uploadedBytes + torrent.upBytes !== uploadedBytes) return false
    return (
      torrent.peers.size === 0 && torrent.complete === (state === 'seeding') && torrent.diskFault === problem
    )
  }

  /** The same object while nothing changed. */
  toRow(): TorrentRow {
    const { run, row } = this
    const pieces = run?.torrent.havePieces ?? -1
    if (row !== null && row.peers === 0 && this.rests(row) && pieces === this.rowPieces) return row
    this.rowPieces = pieces
    const { kept, contents, rested, state, failure } = this
    const checked = run?.checking ?? this.checked
    const swarm = this.seeking?.trackers() ?? []
    const peers = run?.torrent.peers.size ?? this.magnet?.connections.size ?? 0
    const next = torrentRow({
      ...{ kept, contents, run, rested, state, checked, failure, swarm, peers, ...countsOf(kept, run) },
      slowed: this.slowUp !== null,
    })
    if (row === null || Object.entries(next).some(([key, value]) => row[key as keyof TorrentRow] !== value))
      this.row = next
    return this.row!
  }

  details(parts: readonly DetailsPart[]): Details {
    const { kept, contents, run } = this
    const wants = (part: DetailsPart): boolean => parts.includes(part)
    return {
      infoHash: kept.infoHash,
      ...(wants('files') && { files: contents === null ? [] : this.fileRows(contents) }),
      ...(wants('peers') && { peers: run === null ? [] : peerRows(run, kept) }),
      ...(wants('trackers') && { trackers: trackerRows(this.seeking?.trackers() ?? [], this.shared.now()) }),
      ...(wants('trackers') && { webSeeds: run?.webSeeds?.view ?? [] }),
      ...(wants('log') && { log: this.diary.lines }),
      ...(wants('pieces') && contents !== null && pieceMap(contents, run, this.rested)),
    }
  }

  private lastFileRows: readonly FileRow[] = []

  /** Those that changed are other objects. */
  private fileRows(contents: Contents): readonly FileRow[] {
    const have = this.run?.torrent.have ?? this.rested
    const rows = fileRows(contents, have, this.kept, (file) => this.files?.savedPath(file))
    this.lastFileRows = unlessSame(this.lastFileRows, rows)
    return this.lastFileRows
  }
}

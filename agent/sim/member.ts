// A simulated agent. It runs the real torrent state machine with simulated sockets, disk and hashing. A
// block's data is a single number that marks it valid or corrupt. The member also checks two invariants: the
// buffer limit holds, and no piece is written twice.

import type { Random } from '@skep/testing/sim/random.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { hasBit } from '../torrent/state/bitfield.ts'
import type { Effects, PeerNumber, TorrentEvent } from '../torrent/state/events.ts'
import { BLOCK_BYTES } from '../torrent/state/partial-piece.ts'
import { newTorrent, type Settings, type Torrent } from '../torrent/state/torrent.ts'
import { blockReceiveMode, step } from '../torrent/step.ts'
import type { Link, World } from './world.ts'

/** Block contents: valid or corrupt. */
const VALID_BLOCK = 1
const CORRUPT_BLOCK = 2
/** Size of a SHA-1 hash. */
const HASH_BYTES = 20

export type MemberOptions = {
  readonly name: string
  readonly address: string
  readonly upBytesPerSecond: number
  readonly downBytesPerSecond: number
  readonly latencyMs: number
  readonly buffers: number
  readonly have: Uint8Array | null
  /** Returns true to corrupt a block. Undefined for an honest peer. */
  readonly corruptsBlock?: (piece: number, begin: number) => boolean
  /** Overrides of the default settings. */
  readonly settings?: Partial<Settings>
}

type QueuedUpload = { piece: number; begin: number; length: number }

export class Member {
  readonly name: string
  readonly address: string
  readonly options: MemberOptions
  readonly torrent: Torrent
  readonly links = new Map<PeerNumber, Link>()
  readonly peerId: Uint8Array
  finishedMs: number | null = null
  hasLeft = false
  /** True while an injected fault blocks this agent's uploads. Its torrent state machine is not told. */
  isStalled = false
  /** True once this agent has finished downloading and the simulation has decided whether it leaves. */
  leaving = false
  /** Number of blocks received that were cancelled or never requested. */
  wastedBlocks = 0
  private readonly world: World
  private readonly uploadQueues = new Map<PeerNumber, QueuedUpload[]>()
  private readonly pieceBuffers = new Map<number, Uint32Array>()
  private isSending = false
  /** Round-robin queue of peers with pending uploads. */
  private readonly uploadOrder: PeerNumber[] = []
  downlinkFreeAtMs = 0
  private readonly effects: Effects

  constructor(world: World, contents: Contents, options: MemberOptions, random: Random) {
    this.world = world
    this.options = options
    this.name = options.name
    this.address = options.address
    this.peerId = random.bytes(20)
    const settings = { peerId: this.peerId, ...options.settings }
    this.torrent = newTorrent(contents, options.have, () => random.nextFraction(), settings)
    this.effects = this.makeEffects()
    this.handleEvent({ kind: 'buffers', pieces: options.buffers })
  }

  handleEvent(event: TorrentEvent): void {
    if (!this.hasLeft) step(this.torrent, event, this.world.clock.now(), this.effects)
  }

  /** Delivers a message from a link. */
  deliver(link: Link, event: TorrentEvent, data: number): void {
    if (this.hasLeft || !this.links.has(link.numberAt(this))) return
    if (event.kind === 'block') this.deliverBlock(event, data)
    else this.handleEvent(event)
  }

  private deliverBlock(event: Extract<TorrentEvent, { kind: 'block' }>, data: number): void {
    const { peer, piece, begin, length } = event
    if (blockReceiveMode(this.torrent, peer, piece, begin, length) === 0) {
      this.wastedBlocks++
      this.handleEvent({ kind: 'unrequested-block', peer, bytes: length })
      return
    }
    let buffer = this.pieceBuffers.get(piece)
    if (buffer === undefined) {
      buffer = new Uint32Array(Math.ceil(this.torrent.contents.pieceLengthBytes / BLOCK_BYTES))
      this.pieceBuffers.set(piece, buffer)
      if (this.pieceBuffers.size > this.options.buffers)
        this.world.fail(`${this.name} exceeded its buffer limit`)
    }
    buffer[begin / BLOCK_BYTES] = data
    this.handleEvent(event)
  }

  private verifyPiece(piece: number, withHashes: boolean): void {
    const buffer = this.pieceBuffers.get(piece)!
    const blocks = Math.ceil(this.torrent.lengthOf(piece) / BLOCK_BYTES)
    const ok = buffer.subarray(0, blocks).every((data) => data === VALID_BLOCK)
    this.world.clock.after(this.world.diskMs, () => {
      this.pieceBuffers.delete(piece)
      if (ok && hasBit(this.torrent.have, piece))
        this.world.fail(`${this.name} has written piece ${piece} twice`)
      this.handleEvent({
        kind: 'verified',
        piece,
        ok,
        hashes: ok && !withHashes ? null : blockHashes(buffer, blocks),
      })
    })
  }

  private makeEffects(): Effects {
    const sendTo = (peer: PeerNumber, event: (peer: PeerNumber) => TorrentEvent): void => {
      const link = this.links.get(peer)
      link?.send(this, event(link.numberAt(link.otherEnd(this))), 0)
    }
    const simple = (kind: 'unchoke' | 'interested' | 'not-interested') => (to: PeerNumber) =>
      sendTo(to, (peer) => ({ kind, peer }))
    const block = (kind: 'request' | 'cancel' | 'reject') => {
      return (to: PeerNumber, piece: number, begin: number, length: number) =>
        sendTo(to, (peer) => ({ kind, peer, piece, begin, length }))
    }
    const reject = block('reject')
    return {
      choke: (to) => {
        const queue = this.uploadQueues.get(to) ?? []
        sendTo(to, (peer) => ({ kind: 'choke', peer }))
        for (const { piece, begin, length } of queue.splice(0)) reject(to, piece, begin, length)
      },
      unchoke: simple('unchoke'),
      interested: simple('interested'),
      notInterested: simple('not-interested'),
      sendBitfield: (to) => {
        const { have, havePieces, seeding } = this.torrent
        if (seeding) sendTo(to, (peer) => ({ kind: 'have-all', peer }))
        else if (havePieces === 0) sendTo(to, (peer) => ({ kind: 'have-none', peer }))
        else sendTo(to, (peer) => ({ kind: 'bitfield', peer, bitfield: have.slice() }))
      },
      have: (to, piece) => sendTo(to, (peer) => ({ kind: 'have', peer, piece })),
      request: block('request'),
      cancel: block('cancel'),
      reject,
      serve: (to, piece, begin, length) => {
        const queue = this.uploadQueues.get(to)
        if (queue === undefined) this.uploadQueues.set(to, [{ piece, begin, length }])
        else queue.push({ piece, begin, length })
        if (!this.uploadOrder.includes(to)) this.uploadOrder.push(to)
        this.uploadNextBlock()
      },
      cancelUpload: (to, piece, begin, length) => {
        const queue = this.uploadQueues.get(to) ?? []
        const at = queue.findIndex((one) => one.piece === piece && one.begin === begin)
        if (at < 0) return
        queue.splice(at, 1)
        reject(to, piece, begin, length)
        this.world.clock.after(0, () => this.handleEvent({ kind: 'served', peer: to, blocks: 1, bytes: 0 }))
      },
      verify: (piece, withHashes) => this.verifyPiece(piece, withHashes),
      discard: (piece) => this.pieceBuffers.delete(piece),
      suggest: (to, piece) => sendTo(to, (peer) => ({ kind: 'suggest', peer, piece })),
      allowedFast: (to, piece) => sendTo(to, (peer) => ({ kind: 'allowed-fast', peer, piece })),
      pex: (to, added) => sendTo(to, (peer) => ({ kind: 'pex', peer, added })),
      connect: (candidate) => this.world.dial(this, candidate),
      disconnect: (peer, reason) => this.links.get(peer)?.disconnect(reason),
      onComplete: () => {
        this.finishedMs = this.world.clock.now()
      },
    }
  }

  /** Sends one block at a time, rotating through the peers. */
  private uploadNextBlock(): void {
    if (this.isSending || this.hasLeft || this.isStalled) return
    let to = this.uploadOrder.shift()
    while (to !== undefined && !this.uploadQueues.get(to)?.length) to = this.uploadOrder.shift()
    if (to === undefined) return
    const queue = this.uploadQueues.get(to)!
    const { piece, begin, length } = queue.shift()!
    if (queue.length > 0) this.uploadOrder.push(to)
    this.isSending = true
    this.world.clock.after((length * 1000) / this.options.upBytesPerSecond, () => {
      this.isSending = false
      const link = this.links.get(to)
      if (link !== undefined) {
        const peer = link.numberAt(link.otherEnd(this))
        const data = this.options.corruptsBlock?.(piece, begin) ? CORRUPT_BLOCK : VALID_BLOCK
        link.send(this, { kind: 'block', peer, piece, begin, length }, data)
      }
      this.handleEvent({ kind: 'served', peer: to, blocks: 1, bytes: length })
      this.uploadNextBlock()
    })
  }

  /** Resumes this simulated agent's uploads after an injected stall. */
  endStall(): void {
    this.isStalled = false
    this.uploadNextBlock()
  }

  forgetPeer(peer: PeerNumber): void {
    this.links.delete(peer)
    this.uploadQueues.delete(peer)
    this.handleEvent({ kind: 'disconnected', peer })
  }
}

/** Returns fake block hashes that differ exactly where the data differs. */
function blockHashes(buffer: Uint32Array, blocks: number): Uint8Array {
  const hashes = new Uint8Array(blocks * HASH_BYTES)
  for (let block = 0; block < blocks; block++) hashes[block * HASH_BYTES] = buffer[block]!
  return hashes
}

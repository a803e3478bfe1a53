// A torrent of which only the hash is known (a magnet link), over sockets: what its peers say goes to
// `stepMetadata`, until that knows the info dictionary; then its connections go over to the torrent's own
// loop (run.ts). Refuses: pieces.

import { type Contents, readContents } from '@skep/wire/contents.ts'
import { decodeMetadata, EXTENDED, encodeMetadata } from '@skep/wire/extensions.ts'
import { swarmHashes } from '@skep/wire/metainfo.ts'
import { MESSAGE } from '@skep/wire/peer-wire.ts'
import { introduce } from './net/extensions.ts'
import type { Allowances, Home, PeerConnection } from './net/peer-connection.ts'
import { Allowance } from './net/rate.ts'
import { hash } from './sources.ts'
import { type Common, Swarm } from './swarm.ts'
import type { PeerNumber } from './torrent/events.ts'
import { Metadata, type MetadataEffects, type MetadataEvent, stepMetadata } from './torrent/metadata.ts'

export type MagnetOptions = {
  /** 20 bytes; null: of version 2 only. */
  readonly infoHashV1: Uint8Array | null
  /** 32 bytes; null: not known. */
  readonly infoHashV2: Uint8Array | null
  readonly on: {
    /** What the torrent holds. It is to be opened with this run as `magnet`. */
    learnt(contents: Contents): void
    /** The info dictionary is the right one, and of no use: no client could go on. */
    failed(reason: string): void
  }
}

export class MagnetRun extends Swarm<MetadataEvent> implements Home {
  readonly metadata: Metadata
  protected readonly home = this
  protected readonly piecesCount = null
  // No piece has a place here.
  readonly memory = Buffer.alloc(0)
  private readonly options: MagnetOptions
  private readonly effects: MetadataEffects
  private readonly left = new AbortController()
  /** Aborts when this run ends. */
  readonly signal = this.left.signal

  constructor(options: MagnetOptions, common: Common) {
    const { infoHashV1, infoHashV2 } = options
    super(swarmHashes(options), false, infoHashV2 !== null, common)
    this.options = options
    const isRight = (info: Uint8Array): boolean =>
      (infoHashV1 === null || Buffer.compare(hash('sha1', info), infoHashV1) === 0) &&
      (infoHashV2 === null || Buffer.compare(hash('sha256', info), infoHashV2) === 0)
    this.metadata = new Metadata({ peerId: common.self.peerId, isRight })
    this.effects = this.doing()
    common.switchboard.join(this)
  }

  protected decide(event: MetadataEvent, nowMs: number): void {
    stepMetadata(this.metadata, event, nowMs, this.effects)
  }

  admits(address: string): boolean {
    return !this.stopped && !this.metadata.candidates.isBanned(address)
  }

  protected allowancesOf(): Allowances {
    return { down: new Allowance(this.common.down), up: new Allowance(this.common.up) }
  }

  /** Its peers are somebody else's from now on, to be kept or closed. */
  override leave(): PeerConnection[] {
    super.leave()
    this.left.abort()
    const connections = [...this.connections.values()]
    this.connections.clear()
    return connections
  }

  stop(): void {
    for (const connection of this.leave()) connection.close('the torrent stopped')
  }

  // What its connections use.

  override extended(connection: PeerConnection, number: number, body: Uint8Array): void {
    if (number !== EXTENDED.metadata) {
      super.extended(connection, number, body)
      return
    }
    const message = decodeMetadata(body)
    if (message !== null) this.hear({ kind: 'metadata', peer: connection.number, message })
  }

  expects = (): 0 => 0
  place = (): number => -1
  lend = (): null => null
  filled(): void {}
  abandoned(): void {}
  load(): void {}
  release(): void {}

  // Effects out.

  private doing(): MetadataEffects {
    const { common } = this
    const peer = (number: PeerNumber): PeerConnection | undefined => this.connections.get(number)
    return {
      greet: (to) => {
        const connection = peer(to)!
        if (connection.handshake.fast) connection.tell(MESSAGE.haveNone)
        introduce(connection, common.self, null, false)
        if (common.dht !== null && connection.handshake.dht) connection.tell(MESSAGE.port, common.dht.port)
      },
      connect: (candidate) => common.switchboard.dial(this, candidate),
      disconnect: (to, reason) => peer(to)?.close(reason),
      askMetadata: (to, part) => {
        const connection = peer(to)
        const number = connection?.said?.metadata ?? 0
        if (number > 0)
          connection!.tellLong(MESSAGE.extended, encodeMetadata(number, { kind: 'request', part }))
      },
      learnt: (info) => {
        const read = readContents(info, hash)
        if (read.ok) this.options.on.learnt(read.contents)
        else this.options.on.failed(read.reason)
      },
    }
  }
}

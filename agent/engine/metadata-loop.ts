// Downloads the metadata of a magnet link (BEP 9). It passes peer messages to `stepMetadata` until the info
// dictionary is complete. The connections are then transferred to the torrent's main loop (torrent-loop.ts). It never
// transfers pieces.

import { type Contents, readContents } from '@skep/wire/bittorrent/contents.ts'
import { decodeMetadata, EXTENDED, encodeMetadata } from '@skep/wire/bittorrent/extensions.ts'
import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import { MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import { sendExtendedHandshake } from '../peer/extensions.ts'
import type { Allowances, PeerConnection, PeerOwner } from '../peer/peer-connection.ts'
import { Allowance } from '../peer/rate-limit.ts'
import { hash } from '../storage/hashing/hash.ts'
import { Swarm, type SwarmResources } from './peer-set.ts'
import type { PeerNumber } from '../torrent/state/events.ts'
import { Metadata, type MetadataEffects, type MetadataEvent, stepMetadata } from '../torrent/metadata.ts'

export type MagnetOptions = {
  /** The 20-byte v1 info-hash, or null for a v2-only torrent. */
  readonly infoHashV1: Uint8Array | null
  /** The 32-byte v2 info-hash, or null if it is not known. */
  readonly infoHashV2: Uint8Array | null
  readonly on: {
    /** Delivers the metadata. The caller should open the torrent with this run as `magnet`. */
    learnt(contents: Contents): void
    /** The info dictionary matches the info-hash but is invalid, so the download cannot continue. */
    failed(reason: string): void
  }
}

export class MagnetRun extends Swarm<MetadataEvent> implements PeerOwner {
  readonly metadata: Metadata
  protected readonly home = this
  protected readonly piecesCount = null
  // No piece data is received here.
  readonly memory = Buffer.alloc(0)
  private readonly options: MagnetOptions
  private readonly effects: MetadataEffects
  private readonly ended = new AbortController()
  /** Aborts when this run ends. */
  readonly signal = this.ended.signal

  constructor(options: MagnetOptions, common: SwarmResources) {
    const { infoHashV1, infoHashV2 } = options
    super(swarmHashes(options), false, infoHashV2 !== null, common)
    this.options = options
    const isRight = (info: Uint8Array): boolean =>
      (infoHashV1 === null || Buffer.compare(hash('sha1', info), infoHashV1) === 0) &&
      (infoHashV2 === null || Buffer.compare(hash('sha256', info), infoHashV2) === 0)
    this.metadata = new Metadata({ peerId: common.self.peerId, isRight })
    this.effects = this.createEffects()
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

  /** Ends the run and returns its open connections. The caller must adopt or close them. */
  override leave(): PeerConnection[] {
    super.leave()
    this.ended.abort()
    const connections = [...this.connections.values()]
    this.connections.clear()
    return connections
  }

  stop(): void {
    for (const connection of this.leave()) connection.close('the torrent stopped')
  }

  // Callbacks for peer connections.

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

  // Carries out the effects of the metadata state machine.

  private createEffects(): MetadataEffects {
    const { common } = this
    const peer = (number: PeerNumber): PeerConnection | undefined => this.connections.get(number)
    return {
      greet: (to) => {
        const connection = peer(to)!
        if (connection.handshake.fast) connection.tell(MESSAGE.haveNone)
        sendExtendedHandshake(connection, common.self, null, false)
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

// Downloads the metadata of a magnet link (BEP 9). It passes peer messages to `stepMetadata` until the info
// dictionary is complete. The connections are then transferred to the torrent's main loop (torrent-loop.ts).
// It never transfers pieces.

import { type Contents, readContents } from '@skep/wire/bittorrent/contents.ts'
import { decodeMetadata, EXTENDED_MESSAGE_ID, encodeMetadata } from '@skep/wire/bittorrent/extensions.ts'
import { swarmHashes } from '@skep/wire/bittorrent/metainfo.ts'
import { MESSAGE } from '@skep/wire/bittorrent/peer-wire.ts'
import { sendExtendedHandshake } from '../peer/extensions.ts'
import type { PeerConnection, PeerLimiters, PeerOwner } from '../peer/peer-connection.ts'
import { RateLimiter } from '../peer/rate-limit.ts'
import { hash } from '../storage/hashing/hash.ts'
import { Metadata, type MetadataEffects, type MetadataEvent, stepMetadata } from '../torrent/metadata.ts'
import type { PeerNumber } from '../torrent/state/events.ts'
import { Swarm, type SwarmResources } from './peer-set.ts'

export type MagnetOptions = {
  /** The 20-byte v1 info-hash, or null for a v2-only torrent. */
  readonly infoHashV1: Uint8Array | null
  /** The 32-byte v2 info-hash, or null if it is not known. */
  readonly infoHashV2: Uint8Array | null
  readonly events: {
    /**
     * Delivers the metadata. The caller should open the torrent and pass this download as
     * `RunOptions.magnet`.
     */
    onMetadata(contents: Contents): void
    /** The info dictionary matches the info-hash but is invalid, so the download cannot continue. */
    onInvalid(reason: string): void
  }
}

export class MetadataDownload extends Swarm<MetadataEvent> implements PeerOwner {
  readonly metadata: Metadata
  protected readonly peerOwner = this
  protected readonly piecesCount = null
  // The block buffer is empty, because a metadata download receives no piece data.
  readonly memory = Buffer.alloc(0)
  private readonly options: MagnetOptions
  private readonly effects: MetadataEffects
  private readonly endController = new AbortController()
  /** Aborts when the metadata download ends. */
  readonly signal = this.endController.signal

  constructor(options: MagnetOptions, resources: SwarmResources) {
    const { infoHashV1, infoHashV2 } = options
    super(swarmHashes(options), false, infoHashV2 !== null, resources)
    this.options = options
    const matchesInfoHash = (info: Uint8Array): boolean =>
      (infoHashV1 === null || Buffer.compare(hash('sha1', info), infoHashV1) === 0) &&
      (infoHashV2 === null || Buffer.compare(hash('sha256', info), infoHashV2) === 0)
    this.metadata = new Metadata({ peerId: resources.self.peerId, matchesInfoHash })
    this.effects = this.createEffects()
    resources.connectionManager.register(this)
  }

  protected step(event: MetadataEvent, nowMs: number): void {
    stepMetadata(this.metadata, event, nowMs, this.effects)
  }

  admitsAddress(address: string): boolean {
    return !this.stopped && !this.metadata.candidates.isBanned(address)
  }

  protected limitersOf(): PeerLimiters {
    return { down: new RateLimiter(this.resources.down), up: new RateLimiter(this.resources.up) }
  }

  /**
   * Ends the metadata download and returns its open connections. The caller must take them over or close
   * them.
   */
  override detach(): PeerConnection[] {
    super.detach()
    this.endController.abort()
    const connections = [...this.connections.values()]
    this.connections.clear()
    return connections
  }

  stop(): void {
    for (const connection of this.detach()) connection.close('the torrent stopped')
  }

  // Callbacks for peer connections.

  override onExtensionMessage(connection: PeerConnection, number: number, body: Uint8Array): void {
    if (number !== EXTENDED_MESSAGE_ID.metadata) {
      super.onExtensionMessage(connection, number, body)
      return
    }
    const message = decodeMetadata(body)
    if (message !== null) this.handleEvent({ kind: 'metadata', peer: connection.number, message })
  }

  expects = (): 0 => 0
  offsetFor = (): number => -1
  lend = (): null => null
  onBlockReceived(): void {}
  onBlockAbandoned(): void {}
  load(): void {}
  release(): void {}

  // Carries out the effects of the metadata state machine.

  private createEffects(): MetadataEffects {
    const { resources } = this
    const peer = (number: PeerNumber): PeerConnection | undefined => this.connections.get(number)
    return {
      sendBitfield: (to) => {
        const connection = peer(to)!
        if (connection.handshake.fast) connection.sendMessage(MESSAGE.haveNone)
        sendExtendedHandshake(connection, resources.self, null, false)
        if (resources.dht !== null && connection.handshake.dht)
          connection.sendMessage(MESSAGE.port, resources.dht.port)
      },
      connect: (candidate) => resources.connectionManager.dial(this, candidate),
      disconnect: (to, reason) => peer(to)?.close(reason),
      askMetadata: (to, part) => {
        const connection = peer(to)
        const number = connection?.extendedHandshake?.metadata ?? 0
        if (number > 0)
          connection!.sendLongMessage(MESSAGE.extended, encodeMetadata(number, { kind: 'request', part }))
      },
      onMetadata: (info) => {
        const read = readContents(info, hash)
        if (read.ok) this.options.events.onMetadata(read.contents)
        else this.options.events.onInvalid(read.reason)
      },
    }
  }
}

// Adapts the Announce and Scrape RPC messages to the tracker, and maps failures to Connect error codes.
// tracker-service.ts connects it to the service.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import type {
  AnnounceResponseSchema,
  PublicationSchema,
  ScrapeResponseSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { Publication } from '../../swarm/table/publications.ts'
import type { PresentedCredential, SignedCall } from '../auth/presented-credential.ts'
import type { FailureKind, RequestCodec } from '../http/announce/codec.ts'
import type { Responder } from '../http/announce/pending-request.ts'
import type { AnnounceQuery, ScrapeQuery } from '../http/announce/query.ts'
import type { Counts, Intervals } from '../http/announce/responses.ts'
import { addressText, type ClientAddress } from '../http/common/address.ts'

/**
 * The Connect error code for each kind of failure, as in the control API. After Unavailable a client can
 * retry. After DeadlineExceeded it should check whether the change took effect.
 */
const FAILURE_CODES: { readonly [cause in FailureKind]: Code } = {
  invalid: Code.InvalidArgument,
  unauthenticated: Code.Unauthenticated,
  forbidden: Code.PermissionDenied,
  noClientAddress: Code.FailedPrecondition,
  unavailable: Code.Unavailable,
  unknown: Code.DeadlineExceeded,
}

export type RpcAnnounce = {
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  readonly fields: Parameters<AnnounceQuery['fill']>[2]
}
/** The credential that an RPC caller presents. */
export type Credential = {
  /** The passkey, or '' if there is none. */
  readonly passkey: string
  readonly signed: SignedCall | null
}
export type AnnounceMessage = MessageInitShape<typeof AnnounceResponseSchema>
type ScrapeMessage = MessageInitShape<typeof ScrapeResponseSchema>

export class MessageCodec implements RequestCodec, Responder {
  disconnected = false
  readonly codec = this
  private readonly request: RpcAnnounce | null
  private readonly infoHashes: readonly Uint8Array<ArrayBuffer>[]
  private readonly credential: Credential
  private announceMessage: AnnounceMessage = {}
  private scrapeMessage: ScrapeMessage = {}
  private failure: ConnectError | null = null
  private deferredResponseCallback: () => void = () => {}

  /** For an announce, pass `request` and no `infoHashes`. For a scrape, pass null and the `infoHashes`. */
  constructor(
    request: RpcAnnounce | null,
    infoHashes: readonly Uint8Array<ArrayBuffer>[],
    credential: Credential,
  ) {
    this.credential = credential
    this.request = request
    this.infoHashes = infoHashes
  }

  /** Registers the callback for a deferred response. */
  onDeferredResponse(done: () => void): void {
    this.deferredResponseCallback = done
  }

  respond(): void {
    this.deferredResponseCallback()
  }

  readAnnounce(query: AnnounceQuery): void {
    const { infoHash, peerId, fields } = this.request!
    query.fill(infoHash, peerId, fields)
  }

  readScrape(query: ScrapeQuery): void {
    query.fill(this.infoHashes)
  }

  readCredential(presented: PresentedCredential): void {
    const { passkey, signed } = this.credential
    if (signed !== null) presented.parseSignedCall(signed)
    else if (passkey !== '') presented.parsePasskeyText(passkey, 0, passkey.length)
  }

  onAnnounced(
    { seeders, leechers, completed }: Counts,
    { interval, min }: Intervals,
    client: ClientAddress,
    bytes: Uint8Array,
    count4: number,
    count6: number,
  ): void {
    const peers: { address: string; port: number }[] = []
    for (let i = 0, at = 0; i < count4 + count6; i++, at += 2) {
      const v6 = i >= count4
      const address = v6 ? formatIPv6(bytes, at) : formatIPv4(bytes, at)
      at += v6 ? 16 : 4
      peers.push({ address, port: (bytes[at]! << 8) | bytes[at + 1]! })
    }
    const counts = { seeders, leechers, completed: completed >>> 0 }
    const intervals = { intervalSeconds: interval, minIntervalSeconds: min }
    this.announceMessage = { peers, ...counts, ...intervals, externalAddress: addressText(client) }
  }

  onScraped(counts: readonly Counts[]): void {
    this.scrapeMessage = {
      swarms: counts.map(({ seeders, leechers, completed }, i) => ({
        infoHash: this.infoHashes[i]!,
        seeders,
        leechers,
        completed: completed >>> 0,
      })),
    }
  }

  onFailed(cause: FailureKind, reason: string): void {
    this.failure = new ConnectError(reason, FAILURE_CODES[cause])
  }

  /** Returns the announce response, or throws the ConnectError that the request failed with. */
  announce(): AnnounceMessage {
    if (this.failure !== null) throw this.failure
    return this.announceMessage
  }

  scrape(): ScrapeMessage {
    if (this.failure !== null) throw this.failure
    return this.scrapeMessage
  }
}

/** Converts a torrent's published metadata to its protobuf message. `nowMs` is cluster time. */
export const publicationMessage = (
  { publishedSeconds, name, sizeBytes, pieceLengthBytes, filesCount, private: isPrivate }: Publication,
  nowMs: number,
): MessageInitShape<typeof PublicationSchema> => ({
  name,
  sizeBytes,
  pieceLengthBytes,
  filesCount,
  private: isPrivate,
  ageSeconds: BigInt(Math.max(0, Math.floor(nowMs / 1000) - publishedSeconds)),
})

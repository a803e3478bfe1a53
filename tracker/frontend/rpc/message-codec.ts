// Adapts the Announce and Scrape RPC messages to the tracker, and maps failures to Connect error codes.
// tracker-service.ts connects it to the service.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { addressText, type ClientAddress } from '@skep/wire/net/client-address.ts'
import { formatIPv4, formatIPv6 } from '@skep/wire/net/ip.ts'
import type {
  AnnounceResponseSchema,
  PublicationSchema,
  ScrapeResponseSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import type { PresentedCredential, SignedRpcFields } from '../../announce/auth/presented-credential.ts'
import type { Outcome } from '../../announce/outcomes.ts'
import * as outcomes from '../../announce/outcomes.ts'
import type { Publication } from '../../swarm/table/publications.ts'
import type { RequestCodec } from '../http/announce/codec.ts'
import type { ResponseRecipient } from '../http/announce/pending-request.ts'
import type { AnnounceQuery, ScrapeQuery } from '../http/announce/query.ts'
import type { AnnounceIntervals, SwarmCounts } from '../http/announce/responses.ts'

/**
 * The Connect error code of each failure, as in the control API. The others are Unavailable, and a client can
 * retry them. After DeadlineExceeded it should check whether the change took effect.
 */
const FAILURE_CODES: Readonly<Record<number, Code>> = {
  [outcomes.INVALID]: Code.InvalidArgument,
  [outcomes.NO_CLIENT_ADDRESS]: Code.FailedPrecondition,
  [outcomes.DENIED_NETWORK]: Code.PermissionDenied,
  [outcomes.DENIED_ADDRESS]: Code.PermissionDenied,
  [outcomes.DENIED_TORRENT]: Code.PermissionDenied,
  [outcomes.UNAUTHORIZED]: Code.Unauthenticated,
  [outcomes.COMMIT_UNKNOWN]: Code.DeadlineExceeded,
}

export type RpcAnnounce = {
  readonly infoHash: Uint8Array
  readonly peerId: Uint8Array
  readonly fields: Parameters<AnnounceQuery['setFromDecoded']>[2]
}
/** The credential that an RPC caller presents. */
export type RpcCredential = {
  /** The passkey, or '' if there is none. */
  readonly passkey: string
  readonly signedCall: SignedRpcFields | null
}
export type AnnounceResponseInit = MessageInitShape<typeof AnnounceResponseSchema>
type ScrapeResponseInit = MessageInitShape<typeof ScrapeResponseSchema>

export class RpcAnnounceScrapeCodec implements RequestCodec, ResponseRecipient {
  disconnected = false
  readonly codec = this
  private readonly announceRequest: RpcAnnounce | null
  private readonly scrapeInfoHashes: readonly Uint8Array<ArrayBuffer>[]
  private readonly credential: RpcCredential
  private announceResponse: AnnounceResponseInit = {}
  private scrapeResponse: ScrapeResponseInit = {}
  private failure: ConnectError | null = null
  private deferredResponseCallback: () => void = () => {}

  /**
   * For an announce, pass `request` and no `scrapeInfoHashes`. For a scrape, pass null and the
   * `scrapeInfoHashes`.
   */
  constructor(
    request: RpcAnnounce | null,
    infoHashes: readonly Uint8Array<ArrayBuffer>[],
    credential: RpcCredential,
  ) {
    this.credential = credential
    this.announceRequest = request
    this.scrapeInfoHashes = infoHashes
  }

  /**
   * Registers a callback that runs when a request that had to wait for a leader or a commit gets its
   * response.
   */
  setDeferredResponseCallback(done: () => void): void {
    this.deferredResponseCallback = done
  }

  respond(): void {
    this.deferredResponseCallback()
  }

  copyAnnounceInto(query: AnnounceQuery): void {
    const { infoHash, peerId, fields } = this.announceRequest!
    query.setFromDecoded(infoHash, peerId, fields)
  }

  copyScrapeInto(query: ScrapeQuery): void {
    query.setFromDecoded(this.scrapeInfoHashes)
  }

  copyCredentialInto(presented: PresentedCredential): void {
    const { passkey, signedCall } = this.credential
    if (signedCall !== null) presented.parseSignedRpc(signedCall)
    else if (passkey !== '') presented.parsePasskeyText(passkey, 0, passkey.length)
  }

  onAnnounced(
    { seeders, leechers, completed }: SwarmCounts,
    { intervalSeconds, minIntervalSeconds }: AnnounceIntervals,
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
    const intervals = { intervalSeconds, minIntervalSeconds }
    this.announceResponse = { peers, ...counts, ...intervals, externalAddress: addressText(client) }
  }

  onScraped(counts: readonly SwarmCounts[]): void {
    this.scrapeResponse = {
      swarms: counts.map(({ seeders, leechers, completed }, i) => ({
        infoHash: this.scrapeInfoHashes[i]!,
        seeders,
        leechers,
        completed: completed >>> 0,
      })),
    }
  }

  onFailed(outcome: Outcome, reason: string): void {
    this.failure = new ConnectError(reason, FAILURE_CODES[outcome] ?? Code.Unavailable)
  }

  /** Returns the announce response, or throws the ConnectError that the request failed with. */
  announceResponseOrThrow(): AnnounceResponseInit {
    if (this.failure !== null) throw this.failure
    return this.announceResponse
  }

  scrapeResponseOrThrow(): ScrapeResponseInit {
    if (this.failure !== null) throw this.failure
    return this.scrapeResponse
  }
}

/** Converts a torrent's published metadata to its protobuf message. `nowMs` is cluster time. */
export function torrentMetadataToProto(
  { publishedSeconds, name, sizeBytes, pieceLengthBytes, filesCount, private: isPrivate }: Publication,
  nowMs: number,
): MessageInitShape<typeof PublicationSchema> {
  return {
    name,
    sizeBytes,
    pieceLengthBytes,
    filesCount,
    private: isPrivate,
    ageSeconds: BigInt(Math.max(0, Math.floor(nowMs / 1000) - publishedSeconds)),
  }
}

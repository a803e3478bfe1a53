// Implements the Publish RPC. The caller is announced as a seeder. Its torrent metadata is then committed,
// unless the torrent is already published; only a write token can replace a publication. Rejects callers that
// the `publish` setting does not allow, addresses over their rate limit, and all calls if the cluster version
// is too old.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import type {
  PublishRequest,
  PublishResponseSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { SwarmRowReader } from '../../swarm/queries/row.ts'
import {
  decodePublication,
  encodePublicationRecord,
  PUBLICATIONS_MIN_VERSION,
  type Publication,
} from '../../swarm/table/publications.ts'
import type { Store } from '../../swarm/table/store.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { ClientAddress } from '../http/common/address.ts'
import type { HttpCounts } from '../http/common/counters.ts'
import { type AnnounceResponseInit, type RpcAnnounce, torrentMetadataToProto } from './message-codec.ts'
import { assertMayPublish, type RpcPermission } from './permissions.ts'
import { AddressTokenBuckets } from './token-buckets.ts'

/** Number of torrents that one address may publish in a burst on one replica. Write tokens are exempt. */
const MAX_PUBLISH_BURST_PER_ADDRESS = 1000
/** After its burst, an address may publish one more torrent per this interval, in milliseconds. */
const PUBLISH_TOKEN_REFILL_INTERVAL_MS = 60_000

/**
 * Proposes a torrent's metadata record to the Raft log and returns the result. 'early' means that the cluster
 * version is too old.
 */
export type ProposePublication = (
  record: Int32Array,
) => Promise<'applied' | 'refused' | 'unknown' | 'early' | 'moved'>
type PublishResult = MessageInitShape<typeof PublishResponseSchema>

export type PublisherOptions = {
  readonly store: Store
  readonly publish: ProposePublication
  readonly httpCounters: HttpCounts
  /** Maximum time to wait for the commit, in milliseconds. */
  readonly requestTimeoutMs: number
}

export class Publisher {
  private readonly options: PublisherOptions
  private readonly rowReader: SwarmRowReader
  private readonly rateLimit = new AddressTokenBuckets(
    MAX_PUBLISH_BURST_PER_ADDRESS,
    PUBLISH_TOKEN_REFILL_INTERVAL_MS,
  )

  constructor(options: PublisherOptions) {
    this.options = options
    this.rowReader = new SwarmRowReader(options.store)
  }

  /** Handles one Publish call. `announce` registers the caller as a seeder. Rejects with a ConnectError. */
  async handle(
    request: PublishRequest,
    client: ClientAddress | null,
    permission: RpcPermission,
    announce: (fields: RpcAnnounce) => Promise<AnnounceResponseInit>,
  ): Promise<PublishResult> {
    const { store, httpCounters } = this.options
    httpCounters.publishes++
    assertMayPublish(permission, store.settings.publish)
    if (store.clusterVersion < PUBLICATIONS_MIN_VERSION) throw clusterVersionError(store.clusterVersion)
    const announced = await announce(seederAnnounceOf(request))
    const byToken = permission === 'write'
    const before = this.publishedMetadataOf(request.infoHash)
    if (before !== null && (!byToken || hasSameMetadata(before, request)))
      return this.buildResponse(announced, before, true)
    if (!byToken && !this.rateLimit.tryTakeToken(client!, monotonicMs())) {
      httpCounters.publishesLimited++
      throw new ConnectError(
        `publish rate limit exceeded: an address may publish ${MAX_PUBLISH_BURST_PER_ADDRESS} torrents, then one per minute; ` +
          'calls with an operator token are exempt',
        Code.ResourceExhausted,
      )
    }
    await this.commitTorrentMetadataToRaft(request, byToken)
    const now = this.publishedMetadataOf(request.infoHash)
    if (now === null) {
      assertMayPublish(permission, store.settings.publish)
      throw new ConnectError(
        'cannot publish: the publication table is full, or the torrent was just denied',
        Code.Unavailable,
      )
    }
    return this.buildResponse(announced, now, !hasSameMetadata(now, request))
  }

  private async commitTorrentMetadataToRaft(request: PublishRequest, hadWriteToken: boolean): Promise<void> {
    const { publish, requestTimeoutMs, store } = this.options
    const { name, sizeBytes, pieceLengthBytes, filesCount } = request
    const metadata = {
      name,
      sizeBytes,
      pieceLengthBytes,
      filesCount,
      private: request.private,
      hadWriteToken,
    }
    const { promise, resolve } = Promise.withResolvers<'unknown'>()
    const timer = setTimeout(() => resolve('unknown'), requestTimeoutMs)
    const outcome = await Promise.race([
      publish(encodePublicationRecord(request.infoHash, metadata)),
      promise,
    ])
    clearTimeout(timer)
    if (outcome === 'early') throw clusterVersionError(store.clusterVersion)
    if (outcome === 'refused' || outcome === 'moved')
      throw new ConnectError('tracker cannot store this now, try again', Code.Unavailable)
    if (outcome === 'unknown')
      throw new ConnectError('tracker could not store this in time', Code.DeadlineExceeded)
  }

  private publishedMetadataOf(infoHash: Uint8Array): Publication | null {
    const { rowReader } = this
    const words = new Int32Array(Uint8Array.from(infoHash).buffer)
    const k = rowReader.findTorrentOffset(words, 0)
    return k >= 0 && rowReader.tryReadTorrent(k) && rowReader.isPublished
      ? decodePublication(rowReader.publishedMetadataWords)
      : null
  }

  private buildResponse(
    announced: AnnounceResponseInit,
    publication: Publication,
    known: boolean,
  ): PublishResult {
    const { seeders, leechers, completed, intervalSeconds, externalAddress } = announced
    const counts = { seeders: seeders!, leechers: leechers!, completed: completed! }
    return {
      publication: torrentMetadataToProto(publication, this.options.store.timeMs),
      known,
      ...counts,
      intervalSeconds: intervalSeconds!,
      externalAddress: externalAddress!,
    }
  }
}

const clusterVersionError = (level: number): ConnectError =>
  new ConnectError(
    `publishing requires cluster version ${PUBLICATIONS_MIN_VERSION}, but the cluster is at version ${level}; ` +
      'the version is raised automatically a few minutes after all replicas are upgraded (see skep ctl status)',
    Code.FailedPrecondition,
  )

function seederAnnounceOf({ infoHash, peerId, port, key }: PublishRequest): RpcAnnounce {
  const none = { numwant: 0, left: 0n, downloaded: 0n, uploaded: 0n }
  return { infoHash, peerId, fields: { port, key, ...none, event: 'started' } }
}

const hasSameMetadata = (current: Publication, fields: PublishRequest): boolean =>
  current.name === fields.name &&
  current.sizeBytes === fields.sizeBytes &&
  current.pieceLengthBytes === fields.pieceLengthBytes &&
  current.filesCount === fields.filesCount &&
  current.private === fields.private

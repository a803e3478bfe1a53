// Control API handlers for passkey accounting: the transfer feed and the registry of hybrid torrents.
//
// A feed cursor is `FEED-SEQUENCE-CHECKSUM` in hex. FEED is eight digits of the cluster ID, followed by the
// feed's number of losses unless that is 0. Then come the sequence number of the next record, and the
// checksum of the record before it (0 if unknown), which detects a feed that was rewritten, as in a copied
// data directory. presence.ts adds a fourth part.

import { Code, ConnectError } from '@connectrpc/connect'
import { type PasskeyTransfer, SessionEvent } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { FeedLine } from '../../shard/api/accounting.ts'
import { type FeedPage, gapOfOldCursor, type ShardAccounting } from '../../shard/api/accounting.ts'
import type { ShardAdmin } from '../../shard/api/admin.ts'
import { v1InfoHashOf } from '../../swarm/accounting/hybrid-pairs.ts'
import { TransferFeed } from '../../swarm/accounting/transfer-feed.ts'
import { hybridPairsEntry } from '../../swarm/entries/entry.ts'
import { toWords } from '../../swarm/records/record.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { ClusterStateEditor } from './changes.ts'
import { assertChangeSucceeded } from './errors.ts'
import type { Handlers } from './handlers.ts'

const MAX_TRANSFERS_PER_PAGE = 1000
const MAX_HYBRID_PAIRS_PER_CHANGE = 1000
const INFO_HASH_BYTES = 20
const CURSOR_PATTERN =
  /^([\da-f]{8})([\da-f]{0,8})-([\da-f]{1,13})-([\da-f]{1,8})(?:-([\da-f]{1,13}))?(\..*)?$/

/** Returns the handlers. The arguments throw the client-facing error if the replica is not a member yet. */
export function accountingHandlers(
  editor: () => ClusterStateEditor,
  allShards: () => ShardAccounting,
  admin: () => ShardAdmin,
) {
  const limitOf = (pageSize: number): number =>
    Math.min(pageSize || Number.POSITIVE_INFINITY, MAX_TRANSFERS_PER_PAGE)
  return {
    async readTransfers({ cursor, pageSize, presence }) {
      const page = await allShards().readTransfers(cursor, limitOf(pageSize), presence)
      return { ...page, transfers: page.transfers.map(toLineMessage) }
    },
    async listSessions({ cursor, pageSize, pageToken }) {
      const page = await allShards().listSessions(cursor, pageToken, limitOf(pageSize))
      return { ...page, sessions: page.sessions.map(toLineMessage) }
    },
    changeHybridPairs: ({ pairs, remove }) => changeHybridPairs(editor(), admin, pairs, remove),
  } satisfies Partial<Handlers>
}

/** Returns a complete message, which the protobuf library does not have to copy. */
function toLineMessage(line: FeedLine): PasskeyTransfer {
  const { event, session } = line
  return {
    $typeName: 'skep.cluster.v1.PasskeyTransfer',
    cursor: line.cursor,
    name: line.name,
    infoHash: line.infoHash,
    uploadedBytes: BigInt(line.uploadedBytes),
    downloadedBytes: BigInt(line.downloadedBytes),
    completed: line.completed,
    seedSeconds: line.seedSeconds,
    time: line.time ?? 0,
    event: event ? SessionEvent[event.toUpperCase() as Uppercase<typeof event>] : SessionEvent.UNSPECIFIED,
    session: session && {
      $typeName: 'skep.cluster.v1.Session',
      id: session.id,
      peerId: Buffer.from(session.peerId, 'hex'),
      address: session.address,
      port: session.port,
      otherAddress: session.otherAddress ?? '',
      otherPort: session.otherPort ?? 0,
      leftBytes: BigInt(session.leftBytes),
    },
  }
}

/** Returns a function that formats a cursor of this replica's shard. */
export function cursorFormatterOf(store: Store): (sequence: number, checksum?: number) => string {
  const { lossNumber } = new TransferFeed(store)
  const feedId = `${store.clusterId.slice(0, 8)}${lossNumber === 0 ? '' : lossNumber.toString(16)}`
  return (sequence, checksum = 0) => `${feedId}-${sequence.toString(16)}-${checksum.toString(16)}`
}

/** Reads the transfers of this replica's shard. */
export function readOwnTransfers(store: Store, cursor: string, limit: number): FeedPage {
  const feed = new TransferFeed(store)
  const formatCursor = cursorFormatterOf(store)
  const startCursor = cursor || formatCursor(feed.oldestSequence)
  const { from, isAhead, isBeforeLoss } = parseCursor(store, startCursor)
  if (isAhead) return { transfers: [], startCursor }
  if (isBeforeLoss)
    return {
      transfers: [],
      startCursor: formatCursor(Math.min(from, feed.lengthAtLastLoss)),
      gap: {
        reason: 'transfers may be lost, because of a forced recovery or the forced removal of a shard',
        code: Code.FailedPrecondition,
      },
    }
  const transfers = feed
    .read(from, limit)
    .map((record, i) => ({ ...record, cursor: formatCursor(from + i + 1, record.checksum) }))
  if (transfers.length > 0 || from >= feed.oldestSequence) return { transfers, startCursor }
  if (cursor === '') return readOwnTransfers(store, cursor, limit)
  const oldest = feed.oldestSequence
  return { transfers, startCursor: formatCursor(oldest), gap: gapOfOldCursor(oldest - from) }
}

/** Throws a `ConnectError` if the cursor does not belong to this feed. */
export function parseCursor(store: Store, cursor: string) {
  const feed = new TransferFeed(store)
  const cluster = store.clusterId.slice(0, 8)
  if (cluster === '') throw new ConnectError('the replica is loading a snapshot; try again', Code.Unavailable)
  const match = CURSOR_PATTERN.exec(cursor)
  if (match === null)
    throw new ConnectError(
      `invalid cursor ${JSON.stringify(cursor.slice(0, 40))}: use the cursor of the last transfer that you processed`,
      Code.InvalidArgument,
    )
  const numberAt = (group: number): number => Number.parseInt(match[group] || '0', 16)
  const [losses, from, checksum] = [numberAt(2), numberAt(3), numberAt(4)]
  if (match[1] !== cluster)
    throw new ConnectError(
      `the cursor ${cursor} belongs to another cluster, as after a restore, and the transfers after it are lost. ` +
        'Keep your sums, and read the feed without a cursor: it repeats no bytes of the old cluster',
      Code.FailedPrecondition,
    )
  const [previous] = checksum === 0 || losses !== feed.lossNumber ? [] : feed.read(from - 1, 1)
  if (previous !== undefined && previous.checksum !== checksum)
    throw new ConnectError(
      `the cursor ${cursor} names a transfer that this feed does not have; check that it is stored correctly, and that no data directory was rolled back`,
      Code.FailedPrecondition,
    )
  return {
    from,
    presenceFrom: match[5] === undefined || losses < feed.lossNumber ? undefined : numberAt(5),
    /** True if this replica has not yet applied a loss or a new shard that the cursor has seen. */
    isAhead: losses > feed.lossNumber || match[6] !== undefined,
    isBeforeLoss: losses < feed.lossNumber,
  }
}

async function changeHybridPairs(
  { store, runExclusively, commitEntry, leaderHint }: ClusterStateEditor,
  admin: () => ShardAdmin,
  pairs: readonly { readonly infoHashV1: Uint8Array; readonly infoHashV2: Uint8Array }[],
  remove: boolean,
): Promise<{ total: number }> {
  const invalid = (reason: string) => new ConnectError(reason, Code.InvalidArgument)
  if (pairs.length > MAX_HYBRID_PAIRS_PER_CHANGE)
    throw invalid(
      `the request has ${pairs.length} pairs; send at most ${MAX_HYBRID_PAIRS_PER_CHANGE} at a time`,
    )
  const hashes = pairs.map(({ infoHashV1, infoHashV2 }) => {
    if (infoHashV1.length !== INFO_HASH_BYTES || ![INFO_HASH_BYTES, 32].includes(infoHashV2.length))
      throw invalid('info_hash_v1 must have 20 bytes, and info_hash_v2 must have 20 or 32')
    return Uint8Array.of(...infoHashV1, ...infoHashV2.subarray(0, INFO_HASH_BYTES))
  })
  const countUnregistered = (): number =>
    hashes.filter((pair) => v1InfoHashOf(store, new Int32Array(pair.buffer), INFO_HASH_BYTES / 4) === null)
      .length
  return await runExclusively(async () => {
    const shards = new ShardRoutes(store).shards()
    const capacity = Math.min(store.hybridPairs.capacity, ...shards.map((shard) => shard.hybridCapacity))
    if (!remove && store.hybridPairs.state.count + countUnregistered() > capacity)
      throw new ConnectError(
        `the limit of ${capacity} hybrid torrents is reached; remove unused ones with skep ctl hybrids remove, or raise --memory`,
        Code.ResourceExhausted,
      )
    const bytes = Buffer.concat(hashes)
    // Any replica but the leader of shard 0 rejects the entry, and names that leader.
    if (shards.length > 1 && (await leaderHint()) === '')
      await admin().change({ action: 'hybrids', isRemoval: remove, pairs: [...toWords(bytes)] })
    else if (hashes.length > 0) assertChangeSucceeded(await commitEntry(hybridPairsEntry(remove, bytes)))
    return { total: store.hybridPairs.state.count }
  })
}

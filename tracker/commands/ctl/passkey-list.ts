// Implements `skep ctl passkeys list`. The replica sorts the passkeys, so only one page is in memory here.

import { Code, ConnectError } from '@connectrpc/connect'
import { parseChoice } from '@skep/runtime/options/arguments.ts'
import { sanitizeForTerminal } from '@skep/runtime/terminal/screen.ts'
import { pagedColumns } from '@skep/runtime/terminal/table.ts'
import { formatRounded, formatSize } from '@skep/wire/format.ts'
import { keysOf } from '@skep/wire/objects.ts'
import {
  type ExportPasskeysResponse,
  type Passkey,
  PasskeyOrder,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { runAtOnce } from '@skep/wire/steps.ts'
import type { ClusterClient } from '../../admin/client/client.ts'
import { itemOf } from '../../admin/control/columns.ts'
import { PasskeySorter, shareRatioOf } from '../../admin/control/passkey-order.ts'
import { formatExpiry, formatLastSeen, unixSecondsToIsoTime } from './lifetime.ts'
import { fetchAllPasskeys } from './pagination.ts'
import type { CtlContext } from './subcommand.ts'

const ORDERS = {
  name: PasskeyOrder.UNSPECIFIED,
  peers: PasskeyOrder.PEERS,
  down: PasskeyOrder.DOWN,
  up: PasskeyOrder.UP,
  ratio: PasskeyOrder.RATIO,
  seen: PasskeyOrder.SEEN,
}
export const PASSKEY_SORT_KEYS = keysOf(ORDERS)
const COLUMN_TITLES = ['name', 'torrent', 'expires', 'peers', 'down', 'up', 'ratio', 'last seen']

/** A `Passkey` message, or the same with plain numbers. */
type Row = {
  [F in keyof Passkey as Exclude<F, `$${string}`>]: bigint extends Passkey[F]
    ? Passkey[F] | number
    : Passkey[F]
}

export async function listPasskeys(context: CtlContext): Promise<void> {
  const { client, json, options, printListing, printToStderr } = context
  const order = ORDERS[parseChoice('--sort', options.sort, PASSKEY_SORT_KEYS) ?? 'name']
  const format = { toJson: passkeyJson, toLines: pagedColumns(COLUMN_TITLES, cellsOf) }
  if ((await printListing(pagesOf(client, order), format)) === 0 && !json)
    printToStderr('no passkeys; create one with skep ctl passkeys add NAME')
}

async function* pagesOf(client: ClusterClient, order: PasskeyOrder): AsyncGenerator<readonly Row[]> {
  try {
    for await (const columns of client.exportPasskeys({ order })) yield rowsOf(columns)
  } catch (error) {
    if (!(error instanceof ConnectError) || error.code !== Code.Unimplemented) throw error
    // During an upgrade, the replica may still run a release that cannot sort.
    const passkeys = await fetchAllPasskeys(client)
    const sorter = new PasskeySorter(order, passkeys.length)
    for (const [i, passkey] of passkeys.entries()) sorter.add(i, passkey)
    yield Array.from(runAtOnce(sorter.sort()), (i) => passkeys[i]!)
  }
}

function rowsOf(columns: ExportPasskeysResponse): Row[] {
  return columns.names.split('\n').map((name, i) => ({
    name,
    infoHash: itemOf(columns.infoHashes, i),
    expiresAt: itemOf(columns.expiresAt, i),
    maxPeers: itemOf(columns.maxPeers, i),
    createdAt: itemOf(columns.createdAt, i),
    peers: itemOf(columns.peers, i),
    uploadedBytes: itemOf(columns.uploadedBytes, i),
    downloadedBytes: itemOf(columns.downloadedBytes, i),
    announces: itemOf(columns.announces, i),
    seenSecondsAgo: itemOf(columns.seenSecondsAgo, i) < 0 ? undefined : itemOf(columns.seenSecondsAgo, i),
    imported: itemOf(columns.imported, i),
    canDownload: itemOf(columns.canDownload, i),
  }))
}

function cellsOf(passkey: Row): string[] {
  const torrent = passkey.infoHash.length === 0 ? 'all' : passkey.infoHash.toHex()
  return [
    sanitizeForTerminal(passkey.name),
    passkey.canDownload === false ? `${torrent} (seed only)` : torrent,
    formatExpiry(passkey.expiresAt),
    passkey.maxPeers === 0 ? String(passkey.peers) : `${passkey.peers} of ${passkey.maxPeers}`,
    formatSize(passkey.downloadedBytes),
    formatSize(passkey.uploadedBytes),
    passkey.downloadedBytes > 0 ? formatRounded(shareRatioOf(passkey)) : '-',
    formatLastSeen(passkey),
  ]
}

export function passkeyJson(passkey: Row): object {
  return {
    name: passkey.name,
    imported: passkey.imported,
    infoHash: passkey.infoHash.length === 0 ? null : passkey.infoHash.toHex(),
    expiresAt: unixSecondsToIsoTime(passkey.expiresAt),
    createdAt: unixSecondsToIsoTime(passkey.createdAt),
    peers: passkey.peers,
    maxPeers: passkey.maxPeers === 0 ? null : passkey.maxPeers,
    canDownload: passkey.canDownload ?? true,
    downloadedBytes: Number(passkey.downloadedBytes),
    uploadedBytes: Number(passkey.uploadedBytes),
    announces: Number(passkey.announces),
    seenSecondsAgo: passkey.seenSecondsAgo === undefined ? null : Number(passkey.seenSecondsAgo),
  }
}

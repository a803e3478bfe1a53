// Control API handlers for passkeys, client keys and tokens. They convert messages; the logic is in
// credentials.ts. List calls never return secrets.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import type {
  ExportPasskeysResponseSchema,
  PasskeySchema,
  TokenSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { Credential } from '../../swarm/credentials/credentials.ts'
import { toColumn, toImportRows } from './columns.ts'
import { type CredentialManager, notFoundFailure } from './credentials.ts'
import { assertChangeSucceeded } from './errors.ts'
import type { Handlers } from './handlers.ts'
import { PasskeyExports, type WithTotals } from './passkey-export.ts'
import { PROTO_ROLE_BY_NAME, roleOfProto } from './token-roles.ts'

const MAX_FILTER_LENGTH = 255
const ANY_TORRENT = new Uint8Array()

/**
 * Returns the control API handlers for passkeys, client keys and tokens. `cluster` throws the client-facing
 * error if the replica is not a member yet.
 */
export function credentialHandlers(cluster: () => CredentialManager, withTotals: WithTotals) {
  const passkeyExports = new PasskeyExports(withTotals)
  const revoke = async (kind: 'passkey' | 'key' | 'token', name: string): Promise<Record<string, never>> => {
    assertChangeSucceeded(await cluster().revoke(kind, name))
    return {}
  }
  return {
    async listPasskeys(request) {
      const { found, nextPageToken } = readPage(cluster(), 'passkey', request)
      return { passkeys: (await withTotals(found)).map(toPasskeyProto), nextPageToken }
    },
    async *exportPasskeys({ order }, { signal }) {
      for await (const page of passkeyExports.pagesOf(cluster().store, order, signal))
        if (page.length > 0) yield toColumnsProto(page)
    },
    getPasskey: ({ name }) => getPasskeyWithText(cluster(), name, withTotals),
    async stagePasskeys({ importId, rows, columns }) {
      if (rows.length > 0 && columns.length > 0)
        throw new ConnectError('a request can have rows or columns, but not both', Code.InvalidArgument)
      const revokedNames: string[] = []
      let staged = 0
      for (const batch of columns.length === 0 ? [rows] : columns.map(toImportRows)) {
        const progress = await cluster().importPasskeys({ importId, rows: batch, isLast: false })
        // A refusal would make the client repeat the whole call.
        if (progress.kind === 'refused' && staged > 0) break
        assertChangeSucceeded(progress)
        importId = progress.importId
        revokedNames.push(...progress.revokedNames)
        staged++
      }
      return { importId, revokedNames, stagedColumns: Math.min(staged, columns.length) }
    },
    async importPasskeys({ importId, rows }) {
      const progress = await cluster().importPasskeys({ importId, rows, isLast: true })
      assertChangeSucceeded(progress)
      const { stagedRows, stagedUpdates, revokedNames } = progress
      return { importedCount: stagedRows, changedCount: stagedUpdates, revokedNames }
    },
    async addPasskey({ name, infoHash, lifetimeSeconds, maxPeers }) {
      const hash = infoHash.length === 0 ? null : infoHash
      const added = await cluster().add({
        kind: 'passkey',
        name,
        infoHash: hash,
        maxPeers,
        lifetimeSeconds: Number(lifetimeSeconds),
      })
      assertChangeSucceeded(added)
      return { passkey: toPasskeyProto(added.credential), text: added.secretText }
    },
    revokePasskey: ({ name }) => revoke('passkey', name),
    async resetPasskey({ name }) {
      assertChangeSucceeded(await cluster().resetPasskey(name))
      return {}
    },
    async rotatePasskeyKey() {
      assertChangeSucceeded(await cluster().rotatePasskeyKey())
      return { generation: cluster().keyGeneration }
    },
    async listKeys(request) {
      const { found, nextPageToken } = readPage(cluster(), 'key', request)
      return { keys: (await withTotals(found)).map(commonFields), nextPageToken }
    },
    async addKey({ name, lifetimeSeconds }) {
      const added = await cluster().add({ kind: 'key', name, lifetimeSeconds: Number(lifetimeSeconds) })
      assertChangeSucceeded(added)
      return { key: commonFields(added.credential), text: added.secretText }
    },
    revokeKey: ({ name }) => revoke('key', name),
    listTokens: () => ({ tokens: cluster().list('token').map(toTokenProto) }),
    async addToken({ name, role, lifetimeSeconds }) {
      const named = roleOfProto(role)
      if (named === undefined)
        throw new ConnectError('role must be reader, operator or admin', Code.InvalidArgument)

      const added = await cluster().add({
        kind: 'token',
        name,
        role: named,
        lifetimeSeconds: Number(lifetimeSeconds),
      })
      assertChangeSucceeded(added)
      return { token: toTokenProto(added.credential), text: added.secretText }
    },
    revokeToken: ({ name }) => revoke('token', name),
  } satisfies Partial<Handlers>
}

function readPage(
  credentials: CredentialManager,
  kind: 'passkey' | 'key',
  { pageSize, pageToken, filter = '' }: { pageSize: number; pageToken: string; filter?: string },
) {
  if (filter.length > MAX_FILTER_LENGTH)
    throw new ConnectError(`filter must have at most ${MAX_FILTER_LENGTH} characters`, Code.InvalidArgument)
  if (!/^\d{0,7}$/.test(pageToken))
    throw new ConnectError(
      'page_token must be the next_page_token of the previous page',
      Code.InvalidArgument,
    )
  const { credentials: found, nextPageSlot } = credentials.readPage(
    kind,
    Number(pageToken),
    pageSize || undefined,
    filter,
  )
  return { found, nextPageToken: nextPageSlot === 0 ? '' : String(nextPageSlot) }
}

async function getPasskeyWithText(credentials: CredentialManager, name: string, withTotals: WithTotals) {
  const passkey = credentials.findByName('passkey', name)
  if (passkey === null) throw new ConnectError(notFoundFailure('passkey', name).reason, Code.NotFound)
  const text = passkey.isImported ? '' : credentials.secretOf(passkey)
  if (text !== null) return { passkey: toPasskeyProto((await withTotals([passkey]))[0]!), text }
  throw new ConnectError(
    'this cluster was restored from a backup and has no passkey signing key yet; create one with skep ctl passkeys rotate',
    Code.FailedPrecondition,
  )
}

function commonFields({ name, expirySeconds, createdAtSeconds, seenSecondsAgo }: Credential) {
  return {
    name,
    expiresAt: BigInt(expirySeconds),
    createdAt: BigInt(createdAtSeconds),
    ...(seenSecondsAgo !== null && { seenSecondsAgo: BigInt(seenSecondsAgo) }),
  }
}

function toPasskeyProto(passkey: Credential): MessageInitShape<typeof PasskeySchema> {
  return {
    ...commonFields(passkey),

    infoHash: new Uint8Array(passkey.infoHash ?? []),
    imported: passkey.isImported,
    maxPeers: passkey.maxPeers,
    ...(!passkey.canDownload && { canDownload: false }),
    peers: passkey.peers,
    uploadedBytes: BigInt(passkey.uploadedBytes),
    downloadedBytes: BigInt(passkey.downloadedBytes),
    announces: BigInt(passkey.announces),
  }
}

function toColumnsProto(page: readonly Credential[]): MessageInitShape<typeof ExportPasskeysResponseSchema> {
  return {
    names: page.map(({ name }) => name).join('\n'),
    infoHashes: toColumn(page, ({ infoHash }) => (infoHash ? new Uint8Array(infoHash) : ANY_TORRENT)),
    expiresAt: toColumn(page, ({ expirySeconds }) => expirySeconds),
    maxPeers: toColumn(page, ({ maxPeers }) => maxPeers),
    createdAt: toColumn(page, ({ createdAtSeconds }) => createdAtSeconds),
    peers: toColumn(page, ({ peers }) => peers),
    uploadedBytes: toColumn(page, ({ uploadedBytes }) => uploadedBytes),
    downloadedBytes: toColumn(page, ({ downloadedBytes }) => downloadedBytes),
    announces: toColumn(page, ({ announces }) => announces),
    seenSecondsAgo: toColumn(page, ({ seenSecondsAgo }) => seenSecondsAgo ?? -1),
    imported: toColumn(page, ({ isImported }) => isImported),
    canDownload: toColumn(page, ({ canDownload }) => canDownload),
  }
}

function toTokenProto(token: Credential): MessageInitShape<typeof TokenSchema> {
  return {
    ...commonFields(token),
    role: PROTO_ROLE_BY_NAME[token.role ?? 'reader'],
  }
}

// Control API handlers for passkeys, client keys and tokens. They convert messages; the logic is in
// credentials.ts. List calls never return secrets.

import type { MessageInitShape } from '@bufbuild/protobuf'
import { Code, ConnectError, type ServiceImpl } from '@connectrpc/connect'
import {
  type Cluster,
  type KeySchema,
  type TicketSchema,
  TokenRole,
  type TokenSchema,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import type { Credential } from '../swarm/credentials.ts'
import { type Credentials, missing } from './credentials.ts'
import type { Role } from './roles.ts'
import { assertChanged } from './undone.ts'

type Calls = Pick<
  ServiceImpl<typeof Cluster>,
  | 'listTickets'
  | 'getTicket'
  | 'addTicket'
  | 'revokeTicket'
  | 'rotateTicketKey'
  | 'listKeys'
  | 'addKey'
  | 'revokeKey'
  | 'listTokens'
  | 'addToken'
  | 'revokeToken'
>

export const TOKEN_ROLES: { readonly [R in Role]: TokenRole } = {
  reader: TokenRole.READER,
  operator: TokenRole.OPERATOR,
  admin: TokenRole.ADMIN,
}

/** Returns the handlers. `cluster` throws the client-facing error if the replica is not a member yet. */
export function credentialCalls(cluster: () => Credentials): Calls {
  const revoke = async (kind: 'ticket' | 'key' | 'token', name: string): Promise<Record<string, never>> => {
    assertChanged(await cluster().revoke(kind, name))
    return {}
  }
  const page = (kind: 'ticket' | 'key', { pageSize, pageToken }: { pageSize: number; pageToken: string }) => {
    if (!/^\d{0,5}$/.test(pageToken))
      throw new ConnectError(
        'page_token: the next_page_token of the page before is needed',
        Code.InvalidArgument,
      )
    const { found, next } = cluster().page(kind, Number(pageToken), pageSize || undefined)
    return { found, nextPageToken: next === 0 ? '' : String(next) }
  }
  return {
    listTickets(request) {
      const { found, nextPageToken } = page('ticket', request)
      return { tickets: found.map(passkeyMessage), nextPageToken }
    },
    getTicket({ name }) {
      const passkey = cluster().named('ticket', name)
      if (passkey === null) throw new ConnectError(missing('ticket', name).why, Code.NotFound)
      const text = cluster().textOf(passkey)
      if (text !== null) return { ticket: passkeyMessage(passkey), text }
      throw new ConnectError(
        'this cluster began with a saved table, and has no ticket key yet: skep ctl tickets rotate draws one',
        Code.FailedPrecondition,
      )
    },
    async addTicket({ name, infoHash, lifetimeSeconds, peersMost }) {
      const lifetime = { lifetimeSeconds: Number(lifetimeSeconds) }
      const hash = infoHash.length === 0 ? null : infoHash
      const added = await cluster().add({ kind: 'ticket', name, infoHash: hash, peersMost, ...lifetime })
      assertChanged(added)
      return { ticket: passkeyMessage(added.credential), text: added.text }
    },
    revokeTicket: ({ name }) => revoke('ticket', name),
    async rotateTicketKey() {
      assertChanged(await cluster().rotate())
      return { generation: cluster().generation }
    },
    listKeys(request) {
      const { found, nextPageToken } = page('key', request)
      return { keys: found.map(keyMessage), nextPageToken }
    },
    async addKey({ name, lifetimeSeconds }) {
      const added = await cluster().add({ kind: 'key', name, lifetimeSeconds: Number(lifetimeSeconds) })
      assertChanged(added)
      return { key: keyMessage(added.credential), text: added.text }
    },
    revokeKey: ({ name }) => revoke('key', name),
    listTokens: () => ({ tokens: cluster().list('token').map(tokenMessage) }),
    async addToken({ name, role, lifetimeSeconds }) {
      const named = Object.entries(TOKEN_ROLES).find(([, each]) => each === role)?.[0] as Role | undefined
      if (named === undefined)
        throw new ConnectError('role must be reader, operator or admin', Code.InvalidArgument)
      const lifetime = { lifetimeSeconds: Number(lifetimeSeconds) }
      const added = await cluster().add({ kind: 'token', name, role: named, ...lifetime })
      assertChanged(added)
      return { token: tokenMessage(added.credential), text: added.text }
    },
    revokeToken: ({ name }) => revoke('token', name),
  }
}

const common = ({ name, expirySeconds, madeSeconds }: Credential) => ({
  name,
  expiresAt: BigInt(expirySeconds),
  madeAt: BigInt(madeSeconds),
})

const seen = ({ seenSecondsAgo }: Credential) =>
  seenSecondsAgo === null ? {} : { seenSecondsAgo: BigInt(seenSecondsAgo) }

const passkeyMessage = (passkey: Credential): MessageInitShape<typeof TicketSchema> => ({
  ...common(passkey),
  ...seen(passkey),
  infoHash: new Uint8Array(passkey.infoHash ?? []),
  peersMost: passkey.peersMost,
  peers: passkey.peers,
  uploadedBytes: BigInt(passkey.uploadedBytes),
  downloadedBytes: BigInt(passkey.downloadedBytes),
  announces: BigInt(passkey.announces),
})

const keyMessage = (key: Credential): MessageInitShape<typeof KeySchema> => ({ ...common(key), ...seen(key) })

const tokenMessage = (token: Credential): MessageInitShape<typeof TokenSchema> => ({
  ...common(token),
  role: TOKEN_ROLES[token.role ?? 'reader'],
})

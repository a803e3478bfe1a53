// Types for deferred HTTP responses: the recipient, and the request state that is kept until it is known
// whether the announce was committed to the Raft log.

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import type { PendingCommit } from '../../../threads/pending.ts'
import type { RequestCodec } from './codec.ts'

/**
 * The recipient of a deferred response: a connection or an RPC. `respond` is called once, unless the client
 * has disconnected first.
 */
export interface ResponseRecipient {
  readonly disconnected: boolean
  /** The request's codec. Null means a BEP 3 query with a bencoded response. */
  readonly codec: RequestCodec | null
  respond(status: number, body: string, allowsAnyOrigin: boolean): void
}

/** What is needed to respond to an announce later. */
export type DeferredAnnounce = {
  readonly responder: ResponseRecipient
  readonly client: ClientAddress
  readonly numwant: number
  readonly wantsCompactPeers: boolean
  readonly wantsPeerIds: boolean
  /** See `equalIntervalsFromSeconds`. */
  readonly equalFromSeconds: number
}

export type AnnounceAwaitingCommit = PendingCommit & DeferredAnnounce

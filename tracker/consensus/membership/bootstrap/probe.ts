// One-shot queries to a replica from a non-member: one connection, one request, one response. An empty
// replica uses them to discover the other initial members (see decide.ts). The connection must be
// authenticated. Callers define the requests other than the identity query.

import { tryDecodeJson } from '@skep/wire/json.ts'
import { MAX_HANDSHAKE_BODY_BYTES } from '../../transport/connection.ts'
import { Dial, type DialFailure, type DialOptions } from '../../transport/dial.ts'
import { FrameWriter } from '../../transport/frame-writer.ts'
import { QUERY_FRAME, QUERY_RESPONSE_FRAME } from '../../transport/frames/frame.ts'
import type { Address } from '../../transport/frames/types.ts'
import { IDENTITY_QUERY, identitySchema } from '../../transport/identity.ts'
import type { ProbeResult } from './decide.ts'

/** A query to another replica got no response. The message gives the reason. */
export class ReplicaQueryFailed extends Error {
  override readonly name = 'ReplicaQueryFailed'
  /** True if the remote replica is reachable but has another network key. */
  readonly wrongKey: boolean
  constructor({ message, wrongKey }: DialFailure) {
    super(message)
    this.wrongKey = wrongKey
  }
}

/** Sends one query of at most 64 KiB and returns the response. Tries each network key in turn. */
export async function queryReplica(address: Address, query: Uint8Array, o: DialOptions): Promise<Uint8Array> {
  if (query.length > MAX_HANDSHAKE_BODY_BYTES)
    throw new RangeError(
      `the query of ${query.length} bytes exceeds the maximum of ${MAX_HANDSHAKE_BODY_BYTES} bytes`,
    )
  return new Promise((resolve, reject) => {
    void new Dial(address, {
      ...o,
      onOpen: (connection) => {
        connection.raiseLimits(MAX_HANDSHAKE_BODY_BYTES)
        FrameWriter.forNonMember().writeWithoutRaftState(connection, QUERY_FRAME, 0, query)
      },
      onFrame: (frame, connection) => {
        if (frame.kind === QUERY_RESPONSE_FRAME) resolve(Uint8Array.from(frame.body))
        connection.close('the peer sent an unexpected frame')
      },
      onFailure: (failure) => reject(new ReplicaQueryFailed(failure)),
    })
  })
}

/** A replica's identity, or the reason why it could not be obtained. */
export type IdentityQueryResult =
  | Exclude<ProbeResult, { kind: 'silent' } | { kind: 'member' }>
  | { readonly kind: 'member'; readonly clusterId: string; readonly id: number; readonly name: string }
  | { readonly kind: 'silent'; readonly reason: string }

/** Asks the replica at `address` for its identity and cluster. Network failures are returned as results. */
export async function queryIdentity(address: Address, o: DialOptions): Promise<IdentityQueryResult> {
  try {
    const identity = tryDecodeJson(identitySchema, await queryReplica(address, IDENTITY_QUERY, o))
    if (identity === null) return { kind: 'silent', reason: 'malformed response' }
    return identity.clusterId === '' ? { kind: 'empty' } : { kind: 'member', ...identity }
  } catch (error) {
    if (error instanceof ReplicaQueryFailed)
      return error.wrongKey ? { kind: 'wrong key' } : { kind: 'silent', reason: error.message }
    throw error
  }
}

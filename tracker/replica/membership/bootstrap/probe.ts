// One-shot queries to a replica from a non-member: one connection, one request, one response. An empty
// replica uses them to discover the other initial members (see decide.ts). The connection must be
// authenticated. Callers define the requests other than the identity query.

import type { LookupFunction, Socket } from 'node:net'
import { FramedConnection, MAX_HANDSHAKE_BODY_BYTES, newTrafficCounters } from '../../transport/connection.ts'
import type { DialFailure } from '../../transport/dial.ts'
import { dial } from '../../transport/dial.ts'
import { FrameWriter } from '../../transport/frame-writer.ts'
import { WireClock } from '../../transport/frames/echo.ts'
import {
  HEADER_BYTES,
  MAX_FRAME_BYTES,
  QUERY_FRAME,
  QUERY_RESPONSE_FRAME,
} from '../../transport/frames/frame.ts'
import type { Address, LocalIdentity } from '../../transport/frames/types.ts'
import { IDENTITY_QUERY } from '../../transport/identity.ts'
import type { NetworkKeys, Psk } from '../../transport/psk.ts'
import type { ProbeResult } from './decide.ts'

/** Default timeout, from the DNS lookup to the response. */
const QUERY_TIMEOUT_MS = 3000

export type ReplicaQueryOptions = {
  readonly networkKeys: NetworkKeys
  readonly now: () => number
  readonly timeoutMs?: number
  /** Name of the calling replica. */
  readonly name?: string
  readonly lookup?: LookupFunction
  /** Called if the peer accepts none of the network keys. `key` is the last one that was tried. */
  readonly onWrongKey?: (address: Address, key: Psk) => void
}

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
export const queryReplica = async (
  address: Address,
  query: Uint8Array,
  o: ReplicaQueryOptions,
): Promise<Uint8Array> => {
  if (query.length > MAX_HANDSHAKE_BODY_BYTES)
    throw new RangeError(
      `the query of ${query.length} bytes exceeds the maximum of ${MAX_HANDSHAKE_BODY_BYTES} bytes`,
    )
  for (let key = o.networkKeys.primary; ; )
    try {
      return await queryWithKey(address, key, query, o)
    } catch (error) {
      if (!(error instanceof ReplicaQueryFailed && error.wrongKey)) throw error
      const next = o.networkKeys.after(key)
      if (next === undefined) {
        o.onWrongKey?.(address, key)
        throw error
      }
      key = next
    }
}

/** Placeholder identity for a caller that is not a member. */
const NON_MEMBER_IDENTITY: LocalIdentity = {
  clusterId: '',
  id: 0,
  name: '',
  maxClusterVersion: 0,
  incarnation: 0,
}

/** Sends the query with which a non-member begins a connection. */
export function sendQueryFrame(connection: FramedConnection, query: Uint8Array, now: () => number): void {
  const writer = new FrameWriter(NON_MEMBER_IDENTITY, new WireClock(now(), 0), now, {
    fillRaftHeaderFields: () => {},
  })
  writer.writeWithoutRaftState(connection, QUERY_FRAME, 0, query)
}

const queryWithKey = (
  address: Address,
  key: Psk,
  query: Uint8Array,
  o: ReplicaQueryOptions,
): Promise<Uint8Array> => {
  const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>()
  const { networkKeys, lookup, now, name = '', timeoutMs = QUERY_TIMEOUT_MS } = o
  const failed = (failure: DialFailure): void => reject(new ReplicaQueryFailed(failure))
  const fail = (message: string): void => failed({ message, wrongKey: false })
  const opened = (socket: Socket): void => {
    const wire: FramedConnection = new FramedConnection(
      socket,
      2 * MAX_HANDSHAKE_BODY_BYTES,
      newTrafficCounters(),
      now,
      {
        onFrame: (frame) => {
          if (frame.kind === QUERY_RESPONSE_FRAME) resolve(Uint8Array.from(frame.body))
          wire.close('answered')
          return undefined
        },
        onClosed: (reason) => fail(`no response: ${reason}`),
      },
    )
    wire.setMaxBodyBytes(MAX_FRAME_BYTES - HEADER_BYTES)
    sendQueryFrame(wire, query, now)
  }
  const socket = dial({ address, key, networkKeys, lookup, name }, opened, failed)
  const timer = setTimeout(() => fail(`no response within ${timeoutMs} ms`), timeoutMs)
  return promise.finally(() => {
    clearTimeout(timer)
    socket.destroy()
  })
}

/** A replica's identity, or the reason why it could not be obtained. */
export type IdentityQueryResult =
  | Exclude<ProbeResult, { kind: 'silent' } | { kind: 'member' }>
  | { readonly kind: 'member'; readonly clusterId: string; readonly id: number; readonly name: string }
  | { readonly kind: 'silent'; readonly reason: string }
  | { readonly kind: 'wrong key' }

/** Asks the replica at `address` for its identity and cluster. Network failures are returned as results. */
export const queryIdentity = async (
  address: Address,
  o: ReplicaQueryOptions,
): Promise<IdentityQueryResult> => {
  try {
    const response = JSON.parse(
      new TextDecoder().decode(await queryReplica(address, IDENTITY_QUERY, o)),
    ) as Partial<LocalIdentity>
    const { clusterId, id, name } = response
    if (clusterId === '') return { kind: 'empty' }
    if (typeof clusterId !== 'string' || typeof id !== 'number' || typeof name !== 'string')
      return { kind: 'silent', reason: 'malformed response' }
    return { kind: 'member', clusterId, id, name }
  } catch (error) {
    if (error instanceof ReplicaQueryFailed)
      return error.wrongKey ? { kind: 'wrong key' } : { kind: 'silent', reason: error.message }
    if (error instanceof SyntaxError) return { kind: 'silent', reason: 'malformed response' }
    throw error
  }
}

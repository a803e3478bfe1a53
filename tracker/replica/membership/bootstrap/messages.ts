// Requests and responses that replicas exchange outside Raft to bootstrap, join and leave a cluster. Each
// authenticated connection carries one JSON request and one response. The decoders return null for malformed
// input.

import type { Member } from '../../directory/directory.ts'
import type { NewClusterProposal } from './decide.ts'

/** A membership request to another replica. */
export type MembershipQuery =
  /** Asks for the replica's identity and bootstrap state. */
  | { readonly kind: 'state' }
  /** Delivers the bootstrap record of the cluster that is being formed. */
  | { readonly kind: 'propose'; readonly proposal: NewClusterProposal }
  /** Asks for the cluster's bootstrap record. A joining replica sends this before it chooses an ID. */
  | { readonly kind: 'get record'; readonly clusterId: string }
  /** Asks to add the sender as a member. Idempotent. */
  | {
      readonly kind: 'join'
      readonly clusterId: string
      readonly id: number
      readonly name: string
      readonly address: string
      readonly learner: boolean
      /** The highest cluster version that the sender supports. */
      readonly maxClusterVersion: number
      /** The requested member number (`--id`), if any. */
      readonly number?: number
    }
  /** Asks the cluster to remove the sender permanently. Idempotent. */
  | { readonly kind: 'leave'; readonly clusterId: string; readonly id: number }

/** The response to a membership request. */
export type MembershipResponse =
  | {
      readonly kind: 'empty'
      readonly name: string
      readonly initialMembers: readonly string[]
      /** The highest cluster version that the sender supports. */
      readonly maxClusterVersion: number
    }
  | {
      readonly kind: 'forming'
      readonly name: string
      readonly clusterId: string
      readonly initialMembers: readonly string[]
      readonly maxClusterVersion: number
    }
  | { readonly kind: 'member'; readonly name: string; readonly clusterId: string; readonly id: number }
  /** The bootstrap record from the identity, including its secret keys. */
  | {
      readonly kind: 'record'
      readonly clusterId: string
      readonly bootstrapRecord: unknown
      readonly members: readonly Member[]
    }
  /** The member was added or removed. */
  | { readonly kind: 'done'; readonly message: string; readonly members: readonly Member[] }
  /** Redirects to the leader. */
  | { readonly kind: 'redirect'; readonly name: string; readonly address: string; readonly message: string }
  /** The request should be retried shortly. */
  | { readonly kind: 'retry'; readonly message: string }
  /** The request was rejected. If `final` is true, a retry will not help. */
  | { readonly kind: 'rejected'; readonly message: string; readonly final: boolean }

export function encodeMembershipQuery(query: MembershipQuery): Uint8Array {
  return encodeMessage(query)
}

export function encodeMembershipResponse(response: MembershipResponse): Uint8Array {
  return encodeMessage(response)
}

function encodeMessage(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify({ v: 1, ...(value as object) }))
}

type FieldsByKind = Record<string, Record<string, 'string' | 'number' | 'boolean' | 'object'>>

const QUERY_FIELDS: FieldsByKind = {
  state: {},
  propose: { proposal: 'object' },
  'get record': { clusterId: 'string' },
  join: {
    clusterId: 'string',
    id: 'number',
    name: 'string',
    address: 'string',
    learner: 'boolean',
    maxClusterVersion: 'number',
  },
  leave: { clusterId: 'string', id: 'number' },
}
const RESPONSE_FIELDS: FieldsByKind = {
  empty: { name: 'string', initialMembers: 'object', maxClusterVersion: 'number' },
  forming: { name: 'string', clusterId: 'string', initialMembers: 'object', maxClusterVersion: 'number' },
  member: { name: 'string', clusterId: 'string', id: 'number' },
  record: { clusterId: 'string', bootstrapRecord: 'object', members: 'object' },
  done: { message: 'string', members: 'object' },
  redirect: { name: 'string', address: 'string', message: 'string' },
  retry: { message: 'string' },
  rejected: { message: 'string', final: 'boolean' },
}

export function decodeMembershipQuery(bytes: Uint8Array): MembershipQuery | null {
  const value = parseJsonObject(bytes)
  if (value === null || !hasRequiredFields(value, QUERY_FIELDS)) return null
  if (!isPositiveIntegerOrAbsent(value.maxClusterVersion) || !isPositiveIntegerOrAbsent(value.number))
    return null
  if (value.kind === 'propose' && !isClusterProposal(value.proposal)) return null
  return value as MembershipQuery
}

export function decodeMembershipResponse(bytes: Uint8Array): MembershipResponse | null {
  const value = parseJsonObject(bytes)
  if (value === null || !hasRequiredFields(value, RESPONSE_FIELDS)) return null
  if (!isPositiveIntegerOrAbsent(value.maxClusterVersion)) return null
  for (const key of ['members', 'initialMembers'])
    if (value[key] !== undefined && !Array.isArray(value[key])) return null
  return value as MembershipResponse
}

function hasRequiredFields(value: Record<string, unknown>, byKind: FieldsByKind): boolean {
  const { kind } = value
  const fields = typeof kind === 'string' && Object.hasOwn(byKind, kind) ? byKind[kind] : undefined
  if (fields === undefined) return false
  return Object.entries(fields).every(([key, type]) => typeof value[key] === type && value[key] !== null)
}

function isPositiveIntegerOrAbsent(n: unknown): boolean {
  return n === undefined || (Number.isSafeInteger(n) && (n as number) > 0)
}

function isClusterProposal(value: unknown): boolean {
  const p = value as Record<string, unknown>
  if (p.version === undefined || !isPositiveIntegerOrAbsent(p.version)) return false
  if (typeof p.clusterId !== 'string' || !Array.isArray(p.initialMembers) || p.bootstrapRecord === undefined)
    return false
  return p.initialMembers.every(
    (m: unknown) =>
      typeof m === 'object' &&
      m !== null &&
      typeof (m as Record<string, unknown>).name === 'string' &&
      Number.isSafeInteger((m as Record<string, unknown>).id),
  )
}

function parseJsonObject(bytes: Uint8Array): Record<string, unknown> | null {
  try {
    const value: unknown = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
    if (typeof value !== 'object' || value === null) return null
    return (value as Record<string, unknown>).v === 1 ? (value as Record<string, unknown>) : null
  } catch {
    return null
  }
}

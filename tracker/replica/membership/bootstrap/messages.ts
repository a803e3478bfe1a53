// Requests and responses that replicas exchange outside Raft to bootstrap, join and leave a cluster. Each
// authenticated connection carries one JSON request and one response. The decoders return null for malformed
// input.

import type { Member } from '../../directory/directory.ts'
import type { NewClusterProposal } from './decide.ts'

/**
 * A membership request to another replica. `ask` is its type. The keys and types are part of the protocol
 * between releases.
 */
export type MembershipQuery =
  /** Asks for the replica's identity and bootstrap state. */
  | { readonly ask: 'who' }
  /** Delivers the bootstrap record of the cluster that is being formed. */
  | { readonly ask: 'pledge'; readonly pledge: NewClusterProposal }
  /** Asks for the cluster's bootstrap record. A joining replica sends this before it chooses an ID. */
  | { readonly ask: 'record'; readonly clusterId: string }
  /** Asks to add the sender as a member. Idempotent. */
  | {
      readonly ask: 'join'
      readonly clusterId: string
      readonly id: number
      readonly name: string
      readonly address: string
      readonly learner: boolean
      /** The highest cluster version that the sender supports. Skep 0.1.0 omits it, which means 1. */
      readonly level?: number
      /** The requested member number (`--id`), if any. */
      readonly number?: number
    }
  /** Asks the cluster to remove the sender permanently. Idempotent. */
  | { readonly ask: 'leave'; readonly clusterId: string; readonly id: number }

/** The response to a membership request. `is` is its type, and `sentence` is a human-readable message. */
export type MembershipResponse =
  | {
      readonly is: 'empty'
      readonly name: string
      readonly initialMembers: readonly string[]
      /** The highest cluster version that the sender supports. Skep 0.1.0 omits it, which means 1. */
      readonly level?: number
    }
  | {
      readonly is: 'forming'
      readonly name: string
      readonly clusterId: string
      readonly initialMembers: readonly string[]
    }
  | { readonly is: 'member'; readonly name: string; readonly clusterId: string; readonly id: number }
  /** `birth` is the bootstrap record from the identity, including its secret keys. */
  | {
      readonly is: 'record'
      readonly clusterId: string
      readonly birth: unknown
      readonly members: readonly Member[]
    }
  /** The member was added or removed. */
  | { readonly is: 'done'; readonly sentence: string; readonly members: readonly Member[] }
  /** Redirects to the leader. */
  | { readonly is: 'elsewhere'; readonly name: string; readonly address: string; readonly sentence: string }
  /** The request should be retried shortly. */
  | { readonly is: 'later'; readonly sentence: string }
  /** The request was rejected. If `final` is true, a retry will not help. */
  | { readonly is: 'refused'; readonly sentence: string; readonly final: boolean }

export const encodeMembershipQuery = (query: MembershipQuery): Uint8Array => encodeMessage(query)
export const encodeMembershipResponse = (response: MembershipResponse): Uint8Array => encodeMessage(response)

const encodeMessage = (value: unknown): Uint8Array =>
  new TextEncoder().encode(JSON.stringify({ v: 1, ...(value as object) }))

const FIELD_TYPES_BY_KIND: Record<string, Record<string, 'string' | 'number' | 'boolean' | 'object'>> = {
  who: {},
  pledge: { pledge: 'object' },
  record: { clusterId: 'string' },
  join: { clusterId: 'string', id: 'number', name: 'string', address: 'string', learner: 'boolean' },
  leave: { clusterId: 'string', id: 'number' },
  empty: { name: 'string', initialMembers: 'object' },
  forming: { name: 'string', clusterId: 'string', initialMembers: 'object' },
  member: { name: 'string', clusterId: 'string', id: 'number' },
  'is record': { clusterId: 'string', birth: 'object', members: 'object' },
  done: { sentence: 'string', members: 'object' },
  elsewhere: { name: 'string', address: 'string', sentence: 'string' },
  later: { sentence: 'string' },
  refused: { sentence: 'string', final: 'boolean' },
}

export const decodeMembershipQuery = (bytes: Uint8Array): MembershipQuery | null => {
  const value = parseJsonObject(bytes)
  if (value === null || typeof value.ask !== 'string' || !hasRequiredFieldsOfKind(value, value.ask))
    return null
  if (!isPositiveIntegerOrAbsent(value.level) || !isPositiveIntegerOrAbsent(value.number)) return null
  if (value.ask === 'pledge' && !isClusterProposal(value.pledge)) return null
  return value as MembershipQuery
}

export const decodeMembershipResponse = (bytes: Uint8Array): MembershipResponse | null => {
  const value = parseJsonObject(bytes)
  if (value === null || typeof value.is !== 'string') return null
  if (!hasRequiredFieldsOfKind(value, value.is === 'record' ? 'is record' : value.is)) return null
  if (!isPositiveIntegerOrAbsent(value.level)) return null
  for (const key of ['members', 'initialMembers'])
    if (value[key] !== undefined && !Array.isArray(value[key])) return null
  return value as MembershipResponse
}

const hasRequiredFieldsOfKind = (value: Record<string, unknown>, kind: string): boolean => {
  const fields = Object.hasOwn(FIELD_TYPES_BY_KIND, kind) ? FIELD_TYPES_BY_KIND[kind] : undefined
  if (fields === undefined) return false
  return Object.entries(fields).every(([key, type]) => typeof value[key] === type && value[key] !== null)
}

const isPositiveIntegerOrAbsent = (n: unknown): boolean =>
  n === undefined || (Number.isSafeInteger(n) && (n as number) > 0)

const isClusterProposal = (value: unknown): boolean => {
  const p = value as Record<string, unknown>
  if (!isPositiveIntegerOrAbsent(p.level)) return false
  if (typeof p.clusterId !== 'string' || !Array.isArray(p.initialMembers) || p.birth === undefined)
    return false
  return p.initialMembers.every(
    (m: unknown) =>
      typeof m === 'object' &&
      m !== null &&
      typeof (m as Record<string, unknown>).name === 'string' &&
      Number.isSafeInteger((m as Record<string, unknown>).id),
  )
}

const parseJsonObject = (bytes: Uint8Array): Record<string, unknown> | null => {
  try {
    const value: unknown = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(bytes))
    if (typeof value !== 'object' || value === null) return null
    return (value as Record<string, unknown>).v === 1 ? (value as Record<string, unknown>) : null
  } catch {
    return null
  }
}

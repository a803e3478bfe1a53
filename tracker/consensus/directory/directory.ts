// The replicated member directory: the name and address of every member, and the names of removed ones.
// Configuration changes carry updates in their context, and snapshots carry the whole directory (see
// members-machine.ts). Raft's ConfState remains the source of truth for membership and voting.

import type { ConfState, Entry } from '@skep/raft'
import { confChangeOf } from '@skep/raft/message.ts'
import { count, encodeJson, flag, type Message, relayedObject, text } from '@skep/wire/json.ts'
import * as v from 'valibot'
import { memberId, type Rejection } from '../transport/frames/frame-body.ts'
import type { Address, Peer } from '../transport/frames/types.ts'

export const memberSchema = relayedObject({
  id: memberId,
  name: text,
  /** `host:port` of the replica port, or '' for a standalone replica. */
  address: text,
  /** True for a permanent learner, which is never promoted automatically. */
  learner: v.exactOptional(flag),
  /** The short ID shown to users (`--id`), if it differs from the one derived from the member's name. */
  number: v.exactOptional(count),
})
export type Member = Message<typeof memberSchema>

/** A removed member. Its ID is never reused. */
export type RemovedMember = {
  readonly id: number
  readonly name: string
  /** Index of the log entry that removed the member, or 0 if unknown. */
  readonly index: number
}

export type Directory = {
  /** The current members, sorted by ID. */
  readonly members: readonly Member[]
  /** The most recently removed members, oldest first. */
  readonly removed: readonly RemovedMember[]
}

/**
 * Maximum number of removed members to remember. A remembered one is told of its removal if it reconnects.
 * Others are treated as unknown.
 */
const MAX_REMOVED_MEMBERS = 256
/** Maximum number of members, including learners. */
export const MAX_MEMBERS = 32

export function directoryOf(members: readonly Member[]): Directory {
  return {
    members: sortById(members),
    removed: [],
  }
}

/** Returns the IDs of all members, including the outgoing ones of a joint configuration. */
export function memberIdsOf(c: ConfState): number[] {
  return [...new Set([...c.voters, ...c.learners, ...c.votersOutgoing, ...c.learnersNext])]
}

/** Encodes the context of a configuration change: the records of new or updated members. */
export function encodeConfChangeContext(members: readonly Member[]): Uint8Array {
  return encodeJson({ version: 1, members })
}

/**
 * Decodes the member records in a configuration change's context. The entry that leaves a joint configuration
 * has an empty context and thus none.
 */
function decodeConfChangeContext(context: Uint8Array): readonly Member[] {
  if (context.length === 0) return []
  try {
    const value = JSON.parse(new TextDecoder().decode(context)) as { members?: unknown }
    return Array.isArray(value.members) ? value.members.flatMap(parseMember) : []
  } catch {
    // Ignore invalid JSON instead of throwing: every member must apply the committed entry the same way.
    return []
  }
}

function parseMember(value: unknown): Member[] {
  const { id, name, address, learner, number } = (value ?? {}) as Record<string, unknown>
  if (!Number.isSafeInteger(id) || typeof name !== 'string' || typeof address !== 'string') return []
  const numberField =
    Number.isSafeInteger(number) && (number as number) > 0 ? { number: number as number } : {}
  return [{ id: id as number, name, address, ...(learner === true ? { learner } : {}), ...numberField }]
}

/**
 * Returns the directory after a configuration change. `entry` is null for a restored snapshot. Members
 * missing from `confState` move to `removed`. The result is deterministic.
 */
export function directoryAfterConfChange(
  before: Directory,
  confState: ConfState,
  entry: Entry | null,
): Directory {
  const change = entry === null ? null : confChangeOf(entry)
  const updated = new Map(decodeConfChangeContext(change?.context ?? new Uint8Array()).map((m) => [m.id, m]))
  const known = new Map(before.members.map((m) => [m.id, m]))
  const ids = new Set(memberIdsOf(confState))
  const members = [...ids].map((id) => updated.get(id) ?? known.get(id) ?? { id, name: '', address: '' })
  const removedMembers = before.members.filter((m) => !ids.has(m.id))
  const removed = [
    ...before.removed,
    ...removedMembers.map(({ id, name }) => ({ id, name, index: entry?.index ?? 0 })),
  ]
  return { members: sortById(members), removed: removed.slice(-MAX_REMOVED_MEMBERS) }
}

function sortById(members: readonly Member[]): Member[] {
  return [...members].sort((a, b) => a.id - b.id)
}

/**
 * Returns a member's display name: `r1`, or `r1 (member 17)` if the name is ambiguous, or `member 17` if it
 * has none.
 */
export function memberDisplayName(directory: Directory, id: number): string {
  const name = [...directory.members, ...directory.removed].find((m) => m.id === id)?.name ?? ''
  if (name === '') return `member ${id}`
  const same = directory.members.filter((m) => m.name === name).length
  return same > 1 ? `${name} (member ${id})` : name
}

/** Parses `host:port` or `[v6]:port`. Returns null if the text is neither. */
export function parseMemberAddress(text: string): Address | null {
  const found = /^(?:\[([0-9a-fA-F:.]+)\]|([^:[\]\s]+)):(\d{1,5})$/.exec(text)
  const port = Number(found?.[3])
  if (found === null || port < 1 || port > 65535) return null
  return { host: (found[1] ?? found[2])!, port }
}

/** Returns all other members that have an address, for `ClusterTransport.setPeers`. */
export function otherMembersToDial(directory: Directory, self: number): Peer[] {
  return directory.members.flatMap(({ id, name, address }) => {
    const at = parseMemberAddress(address)
    return id === self || at === null ? [] : [{ id, name, address: at }]
  })
}

export type MemberRole = 'voter' | 'learner' | 'removed' | 'unknown'

/** Returns a member's role. A voter in either half of a joint configuration counts as a voter. */
export function memberRoleOf(directory: Directory, confState: ConfState, id: number): MemberRole {
  if (confState.voters.includes(id) || confState.votersOutgoing.includes(id)) return 'voter'
  if (confState.learners.includes(id) || confState.learnersNext.includes(id)) return 'learner'
  return directory.removed.some((m) => m.id === id) ? 'removed' : 'unknown'
}

/** The message that a removed replica shows to its administrator. */
export const REMOVED_FROM_CLUSTER_MESSAGE =
  'this replica was removed from its cluster, so it no longer votes or serves requests. To rejoin as a new member, ' +
  'stop it, delete its data directory and start it with --join.'

/**
 * Admission check for `Receiver.admit`. Returns the rejection, or null to accept the connection. A new member
 * (`applied` 0) accepts every authenticated replica of its cluster. Otherwise an unknown member is accepted
 * only if it advertises an address (see tracker/consensus/membership/unknown-members.ts).
 */
export function rejectionIfNotMember(
  directory: Directory,
  confState: ConfState,
  applied: number,
  hello: { readonly from: number; readonly name: string; readonly address?: string },
): Rejection | null {
  if (applied === 0) return null
  const role = memberRoleOf(directory, confState, hello.from)
  if (role === 'voter' || role === 'learner') return null
  const label = `"${hello.name}" (member ${hello.from})`
  const removed = directory.removed.find((m) => m.id === hello.from)
  if (removed !== undefined)
    return {
      code: 'removed member',
      message:
        `${label} was removed from this cluster by log entry ${removed.index}, and member IDs are never reused. ` +
        'To rejoin as a new member, stop it, delete its data directory and start it with --join.',
    }
  // The unknown member may have joined while this member was down and be the leader now. Rejecting it would
  // keep this member from catching up.
  if (parseMemberAddress(hello.address ?? '') !== null) return null
  return {
    code: 'unknown member',
    message: `${label} is not in the cluster configuration as of log entry ${applied}: it has not been added yet, or this member is behind`,
  }
}

// Implements `skep ctl recover`: turns a survivor of a cluster that lost its majority into a single-member
// cluster. It works on the log of a stopped replica, reports what may be lost, and writes only with
// `--force`. Rejects a replica that was never a member or has no state.
//
// The whole log is treated as committed, and entries that remove all other members are appended. The next
// start applies them normally, which keeps the directory and snapshots consistent. The term is incremented,
// so that no entries from an old leader can follow.

import {
  type ConfChange,
  type ConfState,
  type Core,
  ENTRY_CONF_CHANGE_V2,
  ENTRY_NORMAL,
  type Entry,
} from '@skep/raft'
import {
  type Directory,
  directoryAfterConfChange,
  memberDisplayName,
  memberIdsOf,
} from '../directory/directory.ts'
import { decodeDirectory } from '../directory/members-machine.ts'
import { newestEntries } from '../log/initialize.ts'
import type { LogStore } from '../log/log.ts'
import { encodeVarint } from '../ready-loop/raft-message.ts'
import { decodeIdentity, type Identity } from './bootstrap/decide.ts'
import { initialDirectory } from './bootstrap/flow.ts'

export type ForcedRecoveryReport = {
  /** The reason why recovery is impossible, or null. */
  readonly error: string | null
  readonly done: boolean
  readonly name: string
  readonly clusterId: string
  /** The members that recovery removes. */
  readonly removed: readonly { readonly id: number; readonly name: string; readonly voter: boolean }[]
  readonly lastIndex: number
  readonly term: number
  /** Number of entries that are not known to be committed. They are kept. */
  readonly uncertain: number
  /** The report for the administrator, in order. */
  readonly messages: readonly string[]
}

/**
 * Replays a stopped replica's log in `core` and, with `force`, writes the new configuration. Idempotent.
 * `clusterVersion` is the highest cluster version that this program supports. `notice` is an entry that
 * tells the state machine about the recovery.
 */
export async function recoverAsSoleMember(
  log: LogStore,
  core: Core,
  force: boolean,
  clusterVersion: number,
  notice?: Uint8Array,
): Promise<ForcedRecoveryReport> {
  const identity = log.encodedIdentity === null ? null : decodeIdentity(log.encodedIdentity, clusterVersion)
  const error = recoveryObstacle(log, identity)
  if (error !== null || identity === null) return failedRecoveryReport(identity, error ?? '')
  const { confState, directory } = await replayConfiguration(log, core, identity)
  const id = identity.memberId
  const known = memberIdsOf(confState).includes(id)
  if (!known)
    return failedRecoveryReport(
      identity,
      `${identity.name} (member ${id}) was removed from the cluster, so its state is outdated: recover ` +
        'from another replica, or delete this data directory and join again',
    )
  const others = memberIdsOf(confState).filter((o) => o !== id)
  const entries = removalEntries(log, confState, id)
  const report = describeRecovery(log, identity, confState, directory, others)
  if (!force || entries.length === 0) return report
  if (notice !== undefined)
    entries.push({ index: entries.at(-1)!.index + 1, term: 0, type: ENTRY_NORMAL, data: notice })
  const term = report.term + 1
  const last = entries.at(-1)!.index
  await log.append({
    hardState: { term, vote: id, commit: last },
    entries: entries.map((e) => ({ ...e, term })),
  })
  // Clear the recorded starts of other members and any stored rejection of this replica, because both belong
  // to the old cluster.
  await log.storeMemberStarts(new Uint8Array(), true)
  return { ...report, done: true }
}

function recoveryObstacle(log: LogStore, identity: Identity | null): string | null {
  if (identity === null)
    return 'this data directory does not belong to a cluster, so there is nothing to recover. Set --data-dir to the directory of a surviving replica'
  if (identity.phase !== undefined)
    return `${identity.name} never became a member (it is still ${identity.phase}), so it has no state to recover from`
  if (log.snapshot === null)
    return `${identity.name} joined the cluster but never received its state: recover from another member`
  return null
}

function failedRecoveryReport(identity: Identity | null, message: string): ForcedRecoveryReport {
  return {
    error: message,
    done: false,
    name: identity?.name ?? '',
    clusterId: identity?.clusterId ?? '',
    removed: [],
    lastIndex: 0,
    term: 0,
    uncertain: 0,
    messages: [message],
  }
}

/**
 * Returns the configuration and directory at the end of the log, using the core to apply configuration
 * changes.
 */
async function replayConfiguration(
  log: LogStore,
  core: Core,
  identity: Identity,
): Promise<{ confState: ConfState; directory: Directory }> {
  const snapshot = log.snapshot!
  let directory = initialDirectory(identity)
  if (snapshot.chunks > 0)
    for await (const chunk of log.readSnapshot(snapshot)) {
      directory = decodeDirectory(chunk) ?? directory
      break
    }
  const term = Math.max(log.hardState?.term ?? 0, log.term(log.lastIndex) ?? 0)
  const handle = core.create({
    id: identity.memberId,
    electionTicks: 10,
    heartbeatTicks: 1,
    maxSizePerMessageBytes: 1 << 20,
    maxUncommittedBytes: 1 << 20,
    maxInflightMessages: 16,
    maxInflightBytes: 1 << 20,
    hardState: { term, vote: log.hardState?.vote ?? 0, commit: log.lastIndex },
    snapshot: { ...snapshot, data: new Uint8Array() },
    compacted: { index: log.firstIndex - 1, term: log.term(log.firstIndex - 1)! },
    entries: newestEntries(log, 1 << 20),
    applied: snapshot.index,
    readEntries: (from, to, maxBytes) => log.readEntries(from, to, maxBytes),
  })
  let confState = core.confState(handle)
  try {
    for (let ready = core.ready(handle); ready !== null; ready = core.ready(handle)) {
      const members = ready.committed.filter((e) => e.type !== 0)
      for (const e of members.map((entry) => ({ ...entry, data: Uint8Array.from(entry.data) }))) {
        confState = core.applyConfChange(handle, e)
        directory = directoryAfterConfChange(directory, confState, e)
      }
      core.advance(handle)
    }
  } finally {
    core.destroy(handle)
  }
  return { confState, directory }
}

/** Returns the entries that leave `id` as the only member, as a sequence of individually valid changes. */
function removalEntries(log: LogStore, c: ConfState, id: number): Entry[] {
  const list: ConfChange['steps'][] = []
  if (c.votersOutgoing.length > 0) list.push([])
  if (!c.voters.includes(id)) list.push([{ type: 'add-voter', id }])
  for (const other of memberIdsOf(c)) {
    // Leaving the joint configuration has already removed the members that were only outgoing.
    const stays = c.voters.includes(other) || c.learners.includes(other) || c.learnersNext.includes(other)
    if (other !== id && stays) list.push([{ type: 'remove', id: other }])
  }
  return list.map((steps, i) => ({
    index: log.lastIndex + 1 + i,
    term: 0,
    type: ENTRY_CONF_CHANGE_V2,
    data: encodeConfChange(steps),
  }))
}

const CONF_CHANGE_TYPE_CODES = { 'add-voter': 0, remove: 1, 'add-learner': 3 } as const

/**
 * Encodes a raftpb.ConfChangeV2 without context. Each step is a field 2 with type (1) and node ID (2). With
 * no steps, the change leaves a joint configuration.
 */
export function encodeConfChange(steps: ConfChange['steps']): Uint8Array {
  return Uint8Array.from(
    steps.flatMap(({ type, id }) => {
      const step = [
        ...(CONF_CHANGE_TYPE_CODES[type] === 0 ? [] : [0x08, CONF_CHANGE_TYPE_CODES[type]]),
        0x10,
        ...encodeVarint(id),
      ]
      return [0x12, step.length, ...step]
    }),
  )
}

function describeRecovery(
  log: LogStore,
  identity: Identity,
  confState: ConfState,
  directory: Directory,
  others: readonly number[],
): ForcedRecoveryReport {
  const { name, clusterId } = identity
  const commit = log.hardState?.commit ?? 0
  const term = Math.max(log.hardState?.term ?? 0, log.term(log.lastIndex) ?? 0)
  const uncertain = Math.max(0, log.lastIndex - commit)
  const removed = others.map((id) => ({
    id,
    name: memberDisplayName(directory, id),
    voter: confState.voters.includes(id) || confState.votersOutgoing.includes(id),
  }))
  const base = {
    error: null,
    done: false,
    name,
    clusterId,
    removed,
    lastIndex: log.lastIndex,
    term,
    uncertain,
  }
  if (others.length === 0 && confState.voters.length === 1)
    return { ...base, messages: [`${name} is already the only member: start it normally`] }
  const removedMembers = removed
    .map((m) => `${m.name} (member ${m.id}${m.voter ? '' : ', learner'})`)
    .join(', ')
  return {
    ...base,
    messages: [
      `${name} continues as the only member, with all log entries up to index ${log.lastIndex} (term ${term}).`,
      `Kept: ${uncertain} ${uncertain === 1 ? 'entry' : 'entries'} not known to be committed. The clients that ` +
        'sent these changes may have received an error or no response.',
      'Lost: all changes that the other members acknowledged after this replica lost contact. Their number is unknown. ' +
        'Active peers announce again within one interval. Changes to settings and access lists must be repeated.',
      ...(confState.voters.includes(identity.memberId)
        ? []
        : [
            `${name} was a learner, so it may be further behind than a voter: recover from a voter if one survives.`,
          ]),
      `Removed from the cluster: ${removedMembers || 'none'}. Their member IDs are never reused.`,
      'Before you start this replica, make sure that no removed member is running or can restart with its old data. ' +
        'A majority of them would form a second cluster with the same ID. Delete their data directories, then start them ' +
        'with --join to add them as new members.',
    ],
  }
}

// Detects stale and duplicate copies of a member's data directory. An incarnation is one start of a
// replica, which describes itself when it connects. Each member persists, for every other member, the current
// incarnation and the number of log batches that it has reported as synced. A rolled-back directory, or a
// copy started alongside the original, contradicts that record and is rejected.
//
// The leader decides which incarnation is current. A rejection is final only if it comes from the leader or
// concerns a copy of the leader. Version 0.1.0 sends no incarnation details and is not checked.

import { crc32 } from 'node:zlib'
import { messageInfo } from '@skep/raft/message.ts'
import type { LogStore } from '../log/log.ts'
import type { Replica } from '../ready-loop/replica.ts'
import { type Hello, type IncarnationInfo, isCount, type Rejection } from '../transport/frames/frame-body.ts'
import type { AdvertisedAddress, IncarnationState } from './advertised-addresses.ts'

/** What this replica has recorded about the current incarnation (process start) of a member. */
export type KnownIncarnation = {
  readonly id: number
  readonly nonce: string
  readonly incarnation: number
  /** Number of log write batches that the member has reported as synced to disk. */
  readonly batch: number
}

/**
 * The Raft and connection state that is needed to check whether a connecting member runs from a copied data
 * directory.
 */
export type IncarnationContext = {
  readonly name: string
  /** True if this member is the leader, so that its rejections are final. */
  readonly isLeader: boolean
  /**
   * True if the connecting member's ID is the leader's. Rejecting a second incarnation of the leader is final
   * too.
   */
  readonly isLeaderId: boolean
  /** The connecting member's match index, or 0 if it has none or this member is not the leader. */
  readonly match: number
  /**
   * Another process that is connected with the same member ID, or null. `alive` is true if it has responded
   * since the new one connected.
   */
  readonly rival: { readonly alive: boolean } | null
}

/**
 * Maximum number of recorded members. It exceeds the maximum cluster size and keeps connection attempts from
 * filling the disk.
 */
const MAX_KNOWN_INCARNATIONS = 64
const CRC_BYTES = 4

/**
 * The cluster has rejected this process, because its data directory is outdated or another process with the
 * same member ID is running.
 */
export class IncarnationRejected extends Error {
  override readonly name = 'IncarnationRejected'
}

const COPY_ADVICE =
  'It will not vote or serve requests. If it is a copy that runs alongside the original, stop the copy. If its data ' +
  'directory was rolled back, stop it, delete the directory and start it with --join to replace the member ' +
  '(or run `skep ctl remove NAME` on another replica to remove the member).'

const staleCopyMessage = (label: string, reason: string): string =>
  `${label} is running from an outdated copy of its data directory: ${reason}. The copy lacks data that the member acknowledged later. ${COPY_ADVICE}`

const duplicateMessage = (label: string): string =>
  `${label} is running twice: another process with a copy of the same data directory is connected. ${COPY_ADVICE}`

/**
 * Returns an error message if a heartbeat shows that this replica runs from a stale copy, otherwise ''. A
 * leader never sends a commit index beyond what the follower has acknowledged, and the core would panic on
 * it.
 */
export const checkHeartbeatCommit = (
  heartbeat: Uint8Array,
  at: { readonly term: number; readonly lastIndex: number },
): string => {
  const { term = 0, commit = 0 } = messageInfo(heartbeat) ?? {}
  if (term < at.term || commit <= at.lastIndex) return ''
  return staleCopyMessage(
    'this replica',
    `its log ends at entry ${at.lastIndex}, but it has already acknowledged entry ${commit}`,
  )
}

/**
 * Returns the error message for a batch in the log that has this member's ID but that this process did not
 * create. Incarnation numbers are unique per directory, so another process must have run from a copy of it.
 */
export const foreignBatchMessage = (incarnation: number, number: number): string =>
  staleCopyMessage(
    'this replica',
    `the log contains batch ${number} of its incarnation ${incarnation}, which this process did not create`,
  )

export class IncarnationRegistry {
  private readonly selfId: number
  readonly ownIncarnation: IncarnationInfo
  private readonly known = new Map<number, KnownIncarnation>()
  /**
   * The incarnation (process start) of each member that was admitted last, possibly not yet confirmed by a
   * leader.
   */
  private readonly admitted = new Map<number, IncarnationInfo>()
  /** ID, term and incarnation nonce of the leader whose report was accepted last. */
  private lastLeader = { id: 0, term: 0, nonce: '' }
  /** The reason why this data directory must not be used again, or ''. */
  private rejectionReason = ''
  /**
   * How urgently the registry must be saved: '' if it is unchanged, 'soon' without fsync, or 'now' with
   * fsync.
   */
  saveUrgency: '' | 'soon' | 'now' = ''
  /** Number of rejected connections. `lastRejectionReason` is the latest reason. */
  rejectedCount = 0
  lastRejectionReason = ''

  /**
   * `stored` is the persisted output of `encode`. Throws if it marks this directory as permanently rejected.
   */
  constructor(self: number, info: IncarnationInfo, stored: Uint8Array | null) {
    this.selfId = self
    this.ownIncarnation = info
    const { known, rejectionReason } = decodeRegistry(stored)
    if (rejectionReason !== '') throw new IncarnationRejected(rejectionReason)
    for (const k of known) this.known.set(k.id, k)
  }

  /** Returns a member's recorded incarnation, or null if there is none. */
  knownIncarnationOf(id: number): KnownIncarnation | null {
    return this.known.get(id) ?? null
  }

  /** Classifies an incarnation as current, superseded or not yet confirmed by a leader. */
  incarnationState({
    id,
    nonce,
    incarnation,
  }: Pick<AdvertisedAddress, 'id' | 'nonce' | 'incarnation'>): IncarnationState {
    const current = id === this.selfId ? this.ownIncarnation : this.known.get(id)
    if (current !== undefined && current.nonce === nonce) return 'current'
    if (current !== undefined && incarnation <= current.incarnation) return 'superseded'
    return nonce === undefined ? 'current' : 'unconfirmed'
  }

  /**
   * Checks that a connecting member does not run from a stale or duplicate copy of its data directory.
   * Returns the rejection, or null to admit it. The caller must then close the connections of the member's
   * other incarnations.
   */
  check(id: number, info: IncarnationInfo | null, context: IncarnationContext): Rejection | null {
    if (info === null) return null
    const rejection = this.findConflict(id, info, context)
    if (rejection !== null) {
      if (rejection.code === 'held') return rejection
      this.rejectedCount++
      this.lastRejectionReason = rejection.message
      return rejection
    }
    this.admitted.set(id, info)
    if (context.isLeader) this.adopt(id, info)
    return null
  }

  private findConflict(id: number, info: IncarnationInfo, context: IncarnationContext): Rejection | null {
    const known = this.known.get(id)
    if (known?.nonce === info.nonce) return null
    const label = `"${context.name}" (member ${id})`
    const staleCopyRejection = (reason: string): Rejection => ({
      code: 'older life',
      message: staleCopyMessage(label, reason),
      final: context.isLeader || (context.isLeaderId && context.rival !== null),
    })
    if (known !== undefined && info.began < known.batch)
      return staleCopyRejection(
        `its log had ${info.began} write batches at startup, but it had already synced batch ${known.batch}`,
      )
    if (context.match > info.lastIndex)
      return staleCopyRejection(
        `its log ended at entry ${info.lastIndex} at startup, but it had already acknowledged entry ${context.match}`,
      )
    if (known !== undefined && info.incarnation <= known.incarnation)
      return staleCopyRejection(
        `it started as incarnation ${info.incarnation}, but incarnation ${known.incarnation} has already connected`,
      )
    if (context.rival === null) return null
    if (!context.rival.alive)
      return {
        code: 'held',
        message: `another incarnation of ${label} was connected a moment ago; checking whether it is still running`,
      }
    return {
      code: 'doubled',
      message: duplicateMessage(label),
      final: context.isLeader || context.isLeaderId,
    }
  }

  private adopt(id: number, info: IncarnationInfo): void {
    const known = this.known.get(id)
    if (known?.nonce === info.nonce) return
    this.storeKnown({ id, nonce: info.nonce, incarnation: info.incarnation, batch: info.began })
    this.saveUrgency = 'now'
  }

  private storeKnown(known: KnownIncarnation): void {
    this.known.set(known.id, known)
    for (const id of this.known.keys()) if (this.known.size > MAX_KNOWN_INCARNATIONS) this.known.delete(id)
  }

  /**
   * On becoming leader, adopts the provisionally admitted incarnations that are still connected. A
   * disconnected one may be a copy that the last leader rejected, so it is checked again if it returns.
   */
  onLeadershipChange(isLeader: boolean, isConnected: (id: number, nonce: string) => boolean): void {
    if (isLeader)
      for (const [id, info] of this.admitted) if (isConnected(id, info.nonce)) this.adopt(id, info)
  }

  /**
   * Returns the incarnations for this member's status report, its own first. `synced` is the number of its
   * durable log batches.
   */
  incarnationsToReport(synced: number): KnownIncarnation[] {
    const { nonce, incarnation } = this.ownIncarnation
    return [{ id: this.selfId, nonce, incarnation, batch: synced }, ...this.known.values()]
  }

  /**
   * Merges the incarnations in another member's report. `leader` is set if the sender is the current leader.
   * Returns the IDs of members that are connected with a superseded incarnation.
   */
  mergeReport(
    reported: readonly KnownIncarnation[],
    leader: { readonly id: number; readonly term: number } | null,
  ): number[] {
    const out: number[] = []
    const byLeader = leader !== null && this.isFromLeader(reported, leader)
    for (const k of reported) {
      if (k.id === this.selfId) continue
      const recorded = this.known.get(k.id)
      if (recorded?.nonce === k.nonce) {
        if (k.batch <= recorded.batch) continue
        this.storeKnown({ ...recorded, batch: k.batch })
        this.saveUrgency ||= 'soon'
      } else if (byLeader) {
        this.storeKnown(k)
        this.saveUrgency = 'now'
        const connected = this.admitted.get(k.id)
        if (connected === undefined || connected.nonce === k.nonce) continue
        this.admitted.delete(k.id)
        out.push(k.id)
      }
    }
    return out
  }

  /**
   * Returns true if the status report comes from the real leader. Only one process leads a term, so a report
   * with another nonce in that term comes from a copy of the leader's data directory.
   */
  private isFromLeader(
    reported: readonly KnownIncarnation[],
    { id, term }: { id: number; term: number },
  ): boolean {
    const nonce = reported.find((k) => k.id === id)?.nonce ?? ''
    const { lastLeader: previousLeader } = this
    if (previousLeader.id === id && previousLeader.term === term) return previousLeader.nonce === nonce
    this.lastLeader = { id, term, nonce }
    return true
  }

  /** Drops the record of a removed member, whose ID is never reused. */
  forget(id: number): void {
    this.admitted.delete(id)
    if (this.known.delete(id)) this.saveUrgency ||= 'soon'
  }

  /** Marks this data directory as permanently rejected. `encode` includes the reason from now on. */
  markRejected(message: string): void {
    this.rejectionReason = message
    this.saveUrgency = 'now'
  }

  /** Persists unsaved changes, unless the log is currently failing. */
  async save(log: Pick<LogStore, 'setIncarnations' | 'failed'>): Promise<void> {
    const { saveUrgency } = this
    if (saveUrgency === '' || log.failed !== null) return
    this.saveUrgency = ''
    // A failed write stays pending in the log until it recovers.
    await log.setIncarnations(this.encode(), saveUrgency === 'now').catch(() => {})
  }

  /**
   * Encodes the registry for storage: a little-endian CRC-32 of the rest, then JSON. The key `verdict` holds
   * the reason for a permanent rejection.
   */
  encode(): Uint8Array {
    const stored = { v: 1, verdict: this.rejectionReason, known: [...this.known.values()] }
    const text = Buffer.from(JSON.stringify(stored))
    const out = Buffer.alloc(CRC_BYTES + text.length)
    out.writeUInt32LE(crc32(text))
    out.set(text, CRC_BYTES)
    return out
  }
}

/**
 * Checks that a connecting member does not run from a copied data directory. Returns the rejection, or null
 * to admit it.
 */
export const admitIncarnation = (
  registry: IncarnationRegistry,
  replica: Pick<Replica, 'isLeader' | 'status' | 'progress'>,
  hello: Pick<Hello, 'from' | 'name' | 'life'>,
  rival: IncarnationContext['rival'],
): Rejection | null => {
  const { from, name, life: info = null } = hello
  const acked = replica.status.role === 'leader' && info !== null ? replica.progress() : []
  const match = acked.find((p) => p.id === from)?.match ?? 0
  return registry.check(from, info, {
    name,
    match,
    rival,
    isLeader: replica.isLeader,
    isLeaderId: replica.status.leader === from,
  })
}

const decodeRegistry = (
  stored: Uint8Array | null,
): { known: KnownIncarnation[]; rejectionReason: string } => {
  const bytes = Buffer.from(stored ?? [])
  const text = bytes.subarray(CRC_BYTES)
  // A lost or corrupt record need not prevent startup, because the other members have theirs.
  if (text.length === 0 || crc32(text) !== bytes.readUInt32LE()) return { known: [], rejectionReason: '' }
  const value = JSON.parse(text.toString()) as Record<string, unknown>
  return {
    known: parseIncarnations(value.known),
    rejectionReason: typeof value.verdict === 'string' ? value.verdict : '',
  }
}

/** Parses received or stored incarnation records and drops malformed ones. */
export const parseIncarnations = (value: unknown): KnownIncarnation[] =>
  (Array.isArray(value) ? value : []).slice(0, MAX_KNOWN_INCARNATIONS).flatMap((one): KnownIncarnation[] => {
    const { id, nonce, incarnation, batch } = (one ?? {}) as Record<string, unknown>
    if (!isCount(id) || !isCount(incarnation) || !isCount(batch) || typeof nonce !== 'string') return []
    return [{ id, nonce: nonce.slice(0, 64), incarnation, batch }]
  })

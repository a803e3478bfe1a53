// The committed history of a simulated cluster, decoded from the entries as they were first applied, and a
// reference model of the swarm table at any index. Entries are decoded independently of the real table's
// code.

import { crc32 } from 'node:zlib'
import { identityTagOfRecord } from '../swarm/accounting/announce.ts'
import {
  BATCH_ENTRY_KIND,
  REPLACE_SWARMS_ENTRY_KIND,
  RESTORE_CHUNK_ENTRY_KIND,
} from '../swarm/entries/entry.ts'
import { BATCH_ENTRY, BATCH_PART, MEMBER_BATCH } from '../swarm/records/entry.ts'
import { type ModelSwarm, SwarmReferenceModel } from '../swarm/reference-model.ts'
import {
  CHANGE_KIND_MASK,
  COMPLETED_EVENT_FLAG,
  HAS_PASSKEY_FLAG,
  IPV6_FLAG,
  KIND_REMOVE_MEMBER_WEB_PEERS,
  KIND_REMOVE_PEER,
  loggedRecordWordCount,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
  WEBSOCKET_PEER_FLAG,
} from '../swarm/table/change.ts'
import { TIME_BUCKET_MS } from '../swarm/table/layout.ts'
import { PasskeyAccountModel, type ReportedTotals } from './passkeys.ts'

/** An unfinished backup restore is dropped after this much cluster time without a new chunk. */
const UNFINISHED_RESTORE_TIMEOUT_MS = 60_000

export type DecodedPeerChange = {
  /** The first 32-bit word of the info hash, which is unique among the simulation's swarms. */
  readonly infoHashFirstWord: number
  /** Address family, address and port. */
  readonly peerAddressKey: string
  readonly isIpv6: boolean
  readonly isStoppedEvent: boolean
  readonly seeder: boolean
  readonly isCompletedEvent: boolean
  readonly peerIdentityTag: number
  /** The reported transfer totals, or null if the announce had no passkey. */
  readonly reportedTotals: ReportedTotals | null
  /** The change's sequence number in the ring buffer of the front end that submitted it. */
  readonly ringSequenceNumber: number
}
export type DecodedMemberBatch = {
  readonly memberId: number
  readonly incarnation: number
  readonly number: number
  readonly changes: readonly DecodedPeerChange[]
}
export type HistoryEntry = {
  readonly index: number
  readonly term: number
  readonly entryCrc32: number
  readonly clusterTimeMs: number
  readonly memberBatches: readonly DecodedMemberBatch[]
  /** A restore chunk or the entry that activates a restore, or null for other entries. */
  readonly restoreChunk: RestoreChunk | null
}
/**
 * One log entry of a backup restore. If `words` is null, it is the final entry, which applies the `number`
 * chunks before it.
 */
export type RestoreChunk = {
  readonly restoreId: string
  readonly number: number
  readonly words: Int32Array | null
}

export function peerAddressKeyOf(v6: boolean, address: ArrayLike<number>, at: number, port: number): string {
  return v6
    ? `6:${address[at]}.${address[at + 1]}.${address[at + 2]}.${address[at + 3]}:${port}`
    : `4:${address[at]}:${port}`
}

export function decodeHistoryEntry(index: number, term: number, data: Uint8Array): HistoryEntry {
  const words = new Int32Array(data.slice().buffer, 0, data.length >>> 2)
  const clusterTimeMs = (words[1]! >>> 0) + words[2]! * 2 ** 32
  const memberBatches: DecodedMemberBatch[] = []
  let at = BATCH_ENTRY.wordCount
  const kind = words.length < BATCH_ENTRY.wordCount ? 0 : words[0]! & 0xff
  const count = kind === BATCH_ENTRY_KIND ? words[3]! : 0
  for (let n = 0; n < count; n++, at += words[at + 4]!) memberBatches.push(decodeMemberBatch(words, at))
  const restoreChunk =
    kind === RESTORE_CHUNK_ENTRY_KIND || kind === REPLACE_SWARMS_ENTRY_KIND
      ? {
          restoreId: `${words[4]} ${words[5]}`,
          number: words[3]!,
          words: kind === RESTORE_CHUNK_ENTRY_KIND ? words.slice(6) : null,
        }
      : null
  return {
    index,
    term,
    entryCrc32: crc32(data, term),
    clusterTimeMs,
    memberBatches,
    restoreChunk,
  }
}

function decodeMemberBatch(words: Int32Array, at: number): DecodedMemberBatch {
  const changes: DecodedPeerChange[] = []
  let o = at + MEMBER_BATCH.wordCount
  for (let part = 0; part < words[at + 5]!; part++) {
    const isChanges = words[o]! >>> 16 === 0
    const first = words[o + 1]!
    const count = words[o + 2]!
    const end = o + BATCH_PART.wordCount + words[o + 3]!
    if (isChanges)
      for (let i = 0, c = o + BATCH_PART.wordCount; i < count; i++, c += loggedRecordWordCount(words[c]!))
        if (!isBrowserChange(words[c]!)) changes.push(decodeChange(words, c, (first + i) | 0))
    o = end
  }
  const memberId = (words[at]! >>> 0) + words[at + 1]! * 2 ** 32
  return { memberId, incarnation: words[at + 2]!, number: words[at + 3]!, changes }
}

/**
 * Returns true for a browser peer's change. These are not modeled, and are checked only by comparing tables.
 */
function isBrowserChange(word0: number): boolean {
  return (word0 & WEBSOCKET_PEER_FLAG) !== 0 || (word0 & CHANGE_KIND_MASK) === KIND_REMOVE_MEMBER_WEB_PEERS
}

function decodeChange(words: Int32Array, at: number, ringSequenceNumber: number): DecodedPeerChange {
  const word0 = words[at]!
  const isIpv6 = (word0 & IPV6_FLAG) !== 0
  const hash = at + (isIpv6 ? 5 : 2)
  return {
    infoHashFirstWord: words[hash]!,
    peerAddressKey: peerAddressKeyOf(isIpv6, words, at + 1, word0 >>> 16),
    isIpv6,
    isStoppedEvent: (word0 & CHANGE_KIND_MASK) === KIND_REMOVE_PEER,
    seeder: (word0 & SEEDER_FLAG) !== 0,
    isCompletedEvent: (word0 & COMPLETED_EVENT_FLAG) !== 0,
    peerIdentityTag: identityTagOfRecord(words, at, hash),
    reportedTotals:
      (word0 & HAS_PASSKEY_FLAG) === 0
        ? null
        : decodeReportedTotals(words, hash, (word0 & STARTED_EVENT_FLAG) !== 0),
    ringSequenceNumber,
  }
}

function decodeReportedTotals(words: Int32Array, hash: number, isStartedEvent: boolean): ReportedTotals {
  const view = new DataView(words.buffer, words.byteOffset + hash * 4)
  const clientKey = `${words[hash]} ${words.subarray(hash + 6, hash + 11).join()}`
  return {
    clientKey,
    isStartedEvent,
    downloadedBytes: Number(view.getBigUint64(48)),
    uploadedBytes: Number(view.getBigUint64(64)),
  }
}

/** Reference model of one member's table, fed with the same history. */
export class ReferenceModel {
  readonly swarmModel = new SwarmReferenceModel()
  readonly passkeyAccount = new PasskeyAccountModel()
  /** The last change by swarm and peer, with its entry index and cluster time. */
  readonly lastChangeBySwarmAndPeer = new Map<
    string,
    { change: DecodedPeerChange; index: number; clusterTimeMs: number }
  >()
  index = 0
  clusterTimeMs = 0
  /** The passkey clients whose completion has been counted. */
  private readonly completedClientKeys = new Set<string>()
  private restoreInProgress: { restoreId: string; chunks: Int32Array[]; clusterTimeMs: number } | null = null
  private readonly lastAppliedBatchByMemberId = new Map<number, { incarnation: number; number: number }>()

  apply(
    entry: HistoryEntry,
    onChange?: (section: DecodedMemberBatch, change: DecodedPeerChange) => void,
  ): void {
    this.index = entry.index
    const previousSecond = Math.floor(this.clusterTimeMs / 1000)
    if (entry.clusterTimeMs > this.clusterTimeMs)
      this.clusterTimeMs = Math.min(entry.clusterTimeMs, this.clusterTimeMs + 2000)
    if (Math.floor(this.clusterTimeMs / 1000) > previousSecond) this.passkeyAccount.dropDepartedPeers()
    if (
      this.restoreInProgress !== null &&
      this.clusterTimeMs - this.restoreInProgress.clusterTimeMs > UNFINISHED_RESTORE_TIMEOUT_MS
    )
      this.restoreInProgress = null
    if (entry.restoreChunk !== null) this.applyRestoreChunk(entry.restoreChunk)
    for (const s of entry.memberBatches) {
      if (!this.acceptIfNextBatchInOrder(s)) continue
      for (const c of s.changes) {
        this.applyChange(c)
        this.lastChangeBySwarmAndPeer.set(`${c.infoHashFirstWord} ${c.peerAddressKey}`, {
          change: c,
          index: entry.index,
          clusterTimeMs: this.clusterTimeMs,
        })
        onChange?.(s, c)
      }
    }
  }

  /** Forgets the number of the last batch of changes that a removed member submitted. */
  forgetLastBatchOfMember(member: number): void {
    this.lastAppliedBatchByMemberId.delete(member)
  }

  private applyRestoreChunk({ restoreId, number, words }: RestoreChunk): void {
    // The restore of an empty backup starts with its final entry.
    if (number === 0) this.restoreInProgress = { restoreId, chunks: [], clusterTimeMs: this.clusterTimeMs }
    const { restoreInProgress } = this
    if (restoreInProgress?.restoreId !== restoreId || restoreInProgress.chunks.length !== number) return
    restoreInProgress.clusterTimeMs = this.clusterTimeMs
    if (words !== null) {
      restoreInProgress.chunks.push(words)
      return
    }
    this.restoreInProgress = null
    this.swarmModel.swarms.clear()
    for (const restoreChunk of restoreInProgress.chunks) this.restoreTorrent(restoreChunk)
  }

  /** Restores one torrent from a chunk in the format of swarm/snapshot/restore-chunks.ts. */
  restoreTorrent(words: Int32Array): void {
    const swarm = words[1]!
    const peers: ModelSwarm['peers'] = new Map()
    let at = 12 + words[10]!
    for (let i = 0; i < words[8]! + words[9]!; i++) {
      const isIpv6 = i >= words[8]!
      const peerWord = words[at + (isIpv6 ? 4 : 1)]!
      const address = peerAddressKeyOf(isIpv6, words, at, peerWord >>> 16)
      const identityTag = words[at + (isIpv6 ? 5 : 2)]!
      const seeder = (peerWord & 0x8000) !== 0
      peers.set(address, {
        address,
        isIpv6,
        seeder,
        identityTag,
        timeBucket: this.swarmModel.timeBucket,
        peerId: '',
      })
      // Backdate the restored peer by its age in the backup, plus one time bucket for rounding.
      const clusterTimeMs = this.clusterTimeMs - ((peerWord & 0x7fff) + 1) * TIME_BUCKET_MS
      const key = `${swarm} ${address}`
      this.lastChangeBySwarmAndPeer.set(key, {
        ...this.lastChangeBySwarmAndPeer.get(key)!,
        index: this.index,
        clusterTimeMs,
      })
      at += isIpv6 ? 6 : 3
    }
    if (peers.size === 0 && words[6] === 0) return
    this.swarmModel.swarms.set(String(swarm), { peers, browsers: new Map(), completed: words[6]! })
  }

  private acceptIfNextBatchInOrder({ memberId, incarnation, number }: DecodedMemberBatch): boolean {
    const last = this.lastAppliedBatchByMemberId.get(memberId) ?? { incarnation: 0, number: 0 }
    const next =
      incarnation > last.incarnation
        ? number === 1
        : incarnation === last.incarnation && number === ((last.number + 1) | 0)
    if (next) this.lastAppliedBatchByMemberId.set(memberId, { incarnation, number })
    return next
  }

  private applyPasskeyChange(swarm: string, change: DecodedPeerChange, totals: ReportedTotals): void {
    const { swarmModel, passkeyAccount } = this
    const findPeer = () =>
      swarmModel.swarms
        .get(swarm)
        ?.peers.values()
        .find((peer) => peer.identityTag === change.peerIdentityTag)
    // A leave also evicts the client's entry at any other endpoint.
    const evicted = change.isStoppedEvent && passkeyAccount.hasPeer(totals.clientKey) ? findPeer() : undefined
    if (evicted !== undefined) swarmModel.swarms.get(swarm)!.peers.delete(evicted.address)
    // Without peer details, a restart looks like another user of the endpoint, so the old session stays.
    let isDisplaced = false
    const isPresent = (): boolean =>
      findPeer() !== undefined ||
      (isDisplaced ||= swarmModel.swarms.get(swarm)?.peers.has(change.peerAddressKey) === true)
    passkeyAccount.applyReportedTotals(totals, change.isStoppedEvent, isPresent)
  }

  private applyChange(c: DecodedPeerChange): void {
    const swarm = String(c.infoHashFirstWord)
    const { completed } = this.swarmModel.swarmCounts(swarm)
    if (c.isStoppedEvent) {
      // A passkey's late `stopped` does not remove the client that has taken its endpoint since.
      const holder = this.swarmModel.swarms.get(swarm)?.peers.get(c.peerAddressKey)
      if (c.reportedTotals === null || holder === undefined || holder.identityTag === c.peerIdentityTag)
        this.swarmModel.removePeer(swarm, c.peerAddressKey, c.isIpv6, c.peerIdentityTag)
    } else
      this.swarmModel.putPeer(
        swarm,
        c.peerAddressKey,
        c.isIpv6,
        c.seeder,
        c.peerIdentityTag,
        c.isCompletedEvent,
      )
    if (c.reportedTotals !== null) this.applyPasskeyChange(swarm, c, c.reportedTotals)
    const left = this.swarmModel.swarms.get(swarm)
    if (c.reportedTotals !== null && left !== undefined && left.completed > completed) {
      if (this.completedClientKeys.has(c.reportedTotals.clientKey)) left.completed--
      this.completedClientKeys.add(c.reportedTotals.clientKey)
    }
    // The table drops an empty swarm that has no completed downloads.
    if (left?.peers.size === 0 && left.completed === 0) this.swarmModel.swarms.delete(swarm)
  }
}

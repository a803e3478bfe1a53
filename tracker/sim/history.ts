// The committed history of a simulated cluster, decoded from the entries as they were first applied, and a
// reference model of the swarm table at any index. Entries are decoded independently of the real table's
// code.

import { crc32 } from 'node:zlib'
import { peerTagIn } from '../swarm/credentials/accounts.ts'
import {
  BATCH,
  BOOTSTRAP,
  CLUSTER_VERSION,
  decodeJsonEntry,
  ENTRY_WORDS,
  PART_WORDS,
  REPLACE,
  RESTORE_CHUNK,
  SECTION_WORDS,
} from '../swarm/entries/entry.ts'
import { Model, type ModelSwarm } from '../swarm/reference-model.ts'
import {
  CLOSE_ALL_SOCKETS,
  COMPLETED,
  HAS_PASSKEY,
  IPV6,
  KIND_MASK,
  LEAVE,
  loggedWords,
  SEEDER,
  STARTED,
  WEB,
} from '../swarm/table/change.ts'
import { BUCKET_MS } from '../swarm/table/layout.ts'
import { Account, type ReportedTotals } from './passkeys.ts'

/** A staged restore is dropped after this much cluster time without a new chunk. */
const STAGED_RESTORE_TIMEOUT_MS = 60_000

export type Change = {
  /** The first 32-bit word of the info hash, which is unique among the simulation's swarms. */
  readonly swarm: number
  /** Address family, address and port. */
  readonly peer: string
  readonly v6: boolean
  readonly leave: boolean
  readonly seeder: boolean
  readonly completed: boolean
  readonly tag: number
  /** The reported transfer totals, or null if the announce had no passkey. */
  readonly reportedTotals: ReportedTotals | null
  /** The change's sequence number in the ring buffer of the front end that submitted it. */
  readonly sequence: number
}
export type Section = {
  readonly member: number
  readonly incarnation: number
  readonly number: number
  readonly changes: readonly Change[]
}
export type HistoryEntry = {
  readonly index: number
  readonly term: number
  readonly crc: number
  readonly timeMs: number
  /** The cluster version that the entry sets, or 0 if it sets none. */
  readonly clusterVersion: number
  readonly sections: readonly Section[]
  /** A restore chunk or the entry that activates a restore, or null for other entries. */
  readonly restoreChunk: RestoreChunk | null
}
/**
 * One log entry of a backup restore. If `words` is null, it is the final entry, which applies the `number`
 * chunks before it.
 */
export type RestoreChunk = {
  readonly restore: string
  readonly number: number
  readonly words: Int32Array | null
}

export const peerName = (v6: boolean, address: ArrayLike<number>, at: number, port: number): string =>
  v6
    ? `6:${address[at]}.${address[at + 1]}.${address[at + 2]}.${address[at + 3]}:${port}`
    : `4:${address[at]}:${port}`

export const decodeHistoryEntry = (index: number, term: number, data: Uint8Array): HistoryEntry => {
  const words = new Int32Array(data.slice().buffer, 0, data.length >>> 2)
  const timeMs = (words[1]! >>> 0) + words[2]! * 2 ** 32
  const sections: Section[] = []
  let at = ENTRY_WORDS
  const kind = words.length < ENTRY_WORDS ? 0 : words[0]! & 0xff
  const count = kind === BATCH ? words[3]! : 0
  const clusterVersion =
    kind === BOOTSTRAP || kind === CLUSTER_VERSION ? (decodeJsonEntry(words) as { level: number }).level : 0
  for (let n = 0; n < count; n++, at += words[at + 4]!) sections.push(decodeSection(words, at))
  const restoreChunk =
    kind === RESTORE_CHUNK || kind === REPLACE
      ? {
          restore: `${words[4]} ${words[5]}`,
          number: words[3]!,
          words: kind === RESTORE_CHUNK ? words.slice(6) : null,
        }
      : null
  return { index, term, crc: crc32(data, term), timeMs, clusterVersion, sections, restoreChunk }
}

const decodeSection = (words: Int32Array, at: number): Section => {
  const changes: Change[] = []
  let o = at + SECTION_WORDS
  for (let part = 0; part < words[at + 5]!; part++) {
    const isChanges = words[o]! >>> 16 === 0
    const first = words[o + 1]!
    const count = words[o + 2]!
    const end = o + PART_WORDS + words[o + 3]!
    if (isChanges)
      for (let i = 0, c = o + PART_WORDS; i < count; i++, c += loggedWords(words[c]!))
        if (!isBrowserChange(words[c]!)) changes.push(decodeChange(words, c, (first + i) | 0))
    o = end
  }
  const member = (words[at]! >>> 0) + words[at + 1]! * 2 ** 32
  return { member, incarnation: words[at + 2]!, number: words[at + 3]!, changes }
}

/**
 * Returns true for a browser peer's change. These are not modeled, and are checked only by comparing tables.
 */
const isBrowserChange = (word0: number): boolean =>
  (word0 & WEB) !== 0 || (word0 & KIND_MASK) === CLOSE_ALL_SOCKETS

const decodeChange = (words: Int32Array, at: number, sequence: number): Change => {
  const word0 = words[at]!
  const v6 = (word0 & IPV6) !== 0
  const hash = at + (v6 ? 5 : 2)
  return {
    swarm: words[hash]!,
    peer: peerName(v6, words, at + 1, word0 >>> 16),
    v6,
    leave: (word0 & KIND_MASK) === LEAVE,
    seeder: (word0 & SEEDER) !== 0,
    completed: (word0 & COMPLETED) !== 0,
    tag: peerTagIn(words, at, hash),
    reportedTotals:
      (word0 & HAS_PASSKEY) === 0 ? null : decodeReportedTotals(words, hash, (word0 & STARTED) !== 0),
    sequence,
  }
}

const decodeReportedTotals = (words: Int32Array, hash: number, started: boolean): ReportedTotals => {
  const view = new DataView(words.buffer, words.byteOffset + hash * 4)
  const clientKey = `${words[hash]} ${words.subarray(hash + 6, hash + 11).join()}`
  return { clientKey, started, down: Number(view.getBigUint64(48)), up: Number(view.getBigUint64(64)) }
}

/** Reference model of one member's table, fed with the same history. */
export class ReferenceModel {
  readonly model = new Model()
  readonly account = new Account()
  /** The last change by swarm and peer, with its entry index and cluster time. */
  readonly last = new Map<string, { change: Change; index: number; timeMs: number }>()
  index = 0
  timeMs = 0
  private stagedRestore: { restore: string; chunks: Int32Array[]; timeMs: number } | null = null
  private readonly lastBatchByMember = new Map<number, { incarnation: number; number: number }>()

  apply(entry: HistoryEntry, onChange?: (section: Section, change: Change) => void): void {
    this.index = entry.index
    this.model.clusterVersion = Math.max(this.model.clusterVersion, entry.clusterVersion)
    if (entry.timeMs > this.timeMs) this.timeMs = Math.min(entry.timeMs, this.timeMs + 2000)
    if (this.stagedRestore !== null && this.timeMs - this.stagedRestore.timeMs > STAGED_RESTORE_TIMEOUT_MS)
      this.stagedRestore = null
    if (entry.restoreChunk !== null) this.restoreChunk(entry.restoreChunk)
    for (const s of entry.sections) {
      if (!this.isNextBatch(s)) continue
      for (const c of s.changes) {
        this.applyChange(c)
        this.last.set(`${c.swarm} ${c.peer}`, { change: c, index: entry.index, timeMs: this.timeMs })
        onChange?.(s, c)
      }
    }
  }

  /** Drops a removed member's batch numbers. */
  forgetMember(member: number): void {
    this.lastBatchByMember.delete(member)
  }

  private restoreChunk({ restore, number, words }: RestoreChunk): void {
    if (number === 0 && words !== null) this.stagedRestore = { restore, chunks: [], timeMs: this.timeMs }
    const { stagedRestore } = this
    if (stagedRestore?.restore !== restore || stagedRestore.chunks.length !== number) return
    stagedRestore.timeMs = this.timeMs
    if (words !== null) {
      stagedRestore.chunks.push(words)
      return
    }
    this.stagedRestore = null
    this.model.swarms.clear()
    for (const restoreChunk of stagedRestore.chunks) this.restore(restoreChunk)
  }

  /** Restores one torrent from a chunk in the format of swarm/snapshot/restore-chunks.ts. */
  private restore(words: Int32Array): void {
    const swarm = words[1]!
    const peers: ModelSwarm['peers'] = new Map()
    let at = 12 + words[10]!
    for (let i = 0; i < words[8]! + words[9]!; i++) {
      const v6 = i >= words[8]!
      const peerWord = words[at + (v6 ? 4 : 1)]!
      const address = peerName(v6, words, at, peerWord >>> 16)
      const tag = words[at + (v6 ? 5 : 2)]!
      const seeder = (peerWord & 0x8000) !== 0
      peers.set(address, { address, v6, seeder, tag, bucket: this.model.bucket, peerId: '' })
      // Backdate the restored peer by its age in the backup, plus one time bucket for rounding.
      const timeMs = this.timeMs - ((peerWord & 0x7fff) + 1) * BUCKET_MS
      const key = `${swarm} ${address}`
      this.last.set(key, { ...this.last.get(key)!, index: this.index, timeMs })
      at += v6 ? 6 : 3
    }
    if (peers.size === 0 && words[6] === 0) return
    this.model.swarms.set(String(swarm), { peers, browsers: new Map(), completed: words[6]! })
  }

  private isNextBatch({ member, incarnation, number }: Section): boolean {
    const last = this.lastBatchByMember.get(member) ?? { incarnation: 0, number: 0 }
    const next =
      incarnation > last.incarnation
        ? number === 1
        : incarnation === last.incarnation && number === ((last.number + 1) | 0)
    if (next) this.lastBatchByMember.set(member, { incarnation, number })
    return next
  }

  private applyChange(c: Change): void {
    const swarm = String(c.swarm)
    if (c.reportedTotals !== null) this.account.change(c.reportedTotals, c.leave)
    if (c.leave) this.model.leave(swarm, c.peer, c.v6, c.tag)
    else this.model.put(swarm, c.peer, c.v6, c.seeder, c.tag, c.completed)
    const left = this.model.swarms.get(swarm)
    // The table drops an empty swarm that has no completed downloads.
    if (left?.peers.size === 0 && left.completed === 0) this.model.swarms.delete(swarm)
  }
}

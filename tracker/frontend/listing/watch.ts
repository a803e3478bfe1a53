// Builds WatchSwarms messages. `WatchAll` watches all swarms that match a filter, and `WatchSome` watches
// specific swarms and their peers. Each sends the current state first and then differences. Messages are
// built on demand from the current table, so nothing queues up for a slow client. Timing is handled in
// watchers.ts.

import { RECORD } from '../../swarm/table/layout.ts'
import { PeersRow, type SwarmPeer } from '../../swarm/queries/peers-row.ts'
import { publicationWords } from '../../swarm/table/publications.ts'
import { SwarmRow } from '../../swarm/queries/row.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { Changes, Gone } from './changes.ts'
import type { Filter } from './filter.ts'

/** Maximum number of swarms per message. The next message may follow immediately. */
const MAX_SWARMS_PER_MESSAGE = 1000

type Hash = Uint8Array<ArrayBuffer>
export type WatchUpdate<T> = {
  /** True if the client must discard all earlier state. */
  readonly reset: boolean
  /** True if a continuation of this message is ready. */
  readonly more: boolean
  readonly swarms: readonly T[]
  readonly gone: readonly Hash[]
  readonly peers: readonly PeersUpdate[]
}
export type PeersUpdate = {
  readonly infoHash: Hash
  readonly peers: readonly SwarmPeer[]
  readonly more: number
}

/** `say` returns the next message, or null if nothing changed. */
export type Watch<T> = { say(): WatchUpdate<T> | null }
/** Converts a row for a message. The row is reused afterwards. */
type Show<T> = (row: SwarmRow) => T

/** Watches all matching swarms. Its state is a few counters and one bit per torrent. */
export class WatchAll<T> implements Watch<T> {
  private readonly changes: Changes
  private readonly filter: Filter
  private readonly show: Show<T>
  private readonly row: SwarmRow
  /** Bitmap of the torrents that were sent to the client, by number. */
  private sent = new Uint8Array(0)
  /** Changes up to this scan have been sent. */
  private since = 0
  /** The removal count when removals were last sent. */
  private gone = 0
  /** Progress of an update that spans several messages: the scan it covers, and the next torrent number. */
  private until = 0
  private next = 0

  /** `changes` must have scanned the table at least once. */
  constructor(store: Store, changes: Changes, filter: Filter, show: Show<T>) {
    this.changes = changes
    this.filter = filter
    this.show = show
    this.row = new SwarmRow(store)
  }

  say(): WatchUpdate<T> | null {
    const { changes } = this
    const removed = changes.goneSince(this.gone)
    const reset = this.until === 0 || removed === null
    const continuing = this.next > 0
    if (reset) {
      this.sent = new Uint8Array(0)
      this.since = 0
      this.next = 0
    }
    const gone = reset ? [] : this.takeRemovals(removed)
    this.gone = changes.goneCount
    if (this.next === 0) this.until = changes.look
    this.growBitmap()
    const swarms = this.differing(gone)
    const more = this.next < changes.top
    if (!more) {
      this.since = this.until
      this.next = 0
    }
    if (!reset && !continuing && !more && swarms.length + gone.length === 0) return null
    return { reset, more, swarms, gone, peers: [] }
  }

  private growBitmap(): void {
    const bytes = (this.changes.top + 7) >>> 3
    if (bytes <= this.sent.length) return
    const sent = new Uint8Array(bytes * 2)
    sent.set(this.sent)
    this.sent = sent
  }

  private takeRemovals(removed: readonly Gone[]): Hash[] {
    const gone: Hash[] = []
    for (const { number, hash } of removed) if (this.forget(number)) gone.push(hash)
    return gone
  }

  /** Clears a torrent's bit. Returns false if it had not been sent to the client. */
  private forget(number: number): boolean {
    const bit = 1 << (number & 7)
    if ((this.sent[number >>> 3]! & bit) === 0) return false
    this.sent[number >>> 3]! &= ~bit
    return true
  }

  /**
   * Returns the changed swarms from `next` on, as many as fit in a message. Swarms that no longer match the
   * filter are added to `gone`.
   */
  private differing(gone: Hash[]): T[] {
    const { changes, row, since } = this
    const { at, top } = changes
    const swarms: T[] = []
    let number = this.next
    for (; number < top && swarms.length < MAX_SWARMS_PER_MESSAGE; number++) {
      if (at[number]! <= since) continue
      // If the table changed since the last scan, defer the torrent to the next one.
      if (!row.read(number * RECORD) || !changes.isOf(row, number)) changes.again(number)
      else if (this.filter.has(row)) {
        this.sent[number >>> 3]! |= 1 << (number & 7)
        swarms.push(this.show(row))
        if (!changes.isLooked(row, number)) changes.again(number)
      } else if (this.forget(number)) gone.push(hashOf(row))
    }
    this.next = number
    return swarms
  }
}

/** A range of peers. A `most` of 0 means no limit. */
export type PeersPage = { readonly from: number; readonly most: number }
type Known = { readonly sequence: number; readonly shown: string }
const ABSENT: Known = { sequence: -1, shown: '' }

/** Watches specific swarms by direct lookup, without scanning the table. */
export class WatchSome<T> implements Watch<T> {
  private readonly row: PeersRow
  private readonly hashes: readonly Hash[]
  private readonly peers: PeersPage | null
  private readonly show: Show<T>
  private readonly known: Known[]
  private started = false

  /** `peers` is the range of each swarm's peers to send, or null for none. */
  constructor(store: Store, hashes: readonly Hash[], peers: PeersPage | null, show: Show<T>) {
    this.row = new PeersRow(store)
    this.hashes = hashes
    this.peers = peers
    this.show = show
    this.known = hashes.map(() => ABSENT)
  }

  say(): WatchUpdate<T> | null {
    const { row } = this
    const update = { swarms: [] as T[], gone: [] as Hash[], peers: [] as PeersUpdate[] }
    this.hashes.forEach((infoHash, i) => {
      const words = new Int32Array(infoHash.slice().buffer)
      const k = row.find(words, 0)
      const exists = k >= 0 && row.read(k) && row.hash.every((word, at) => word === words[at])
      if (row.busy) return
      const before = this.known[i]!
      if (!exists) {
        if (before !== ABSENT) update.gone.push(infoHash)
        this.known[i] = ABSENT
        return
      }
      if (row.sequence === before.sequence) return
      const shown = shownOf(row)
      if (shown !== before.shown) update.swarms.push(this.show(row))
      if (this.peers !== null) update.peers.push({ infoHash, ...pageOf(row, this.peers) })
      this.known[i] = { sequence: row.sequence, shown }
    })
    const reset = !this.started
    this.started = true
    if (!reset && update.swarms.length + update.gone.length + update.peers.length === 0) return null
    return { reset, more: false, ...update }
  }
}

function pageOf(row: PeersRow, { from, most }: PeersPage): Omit<PeersUpdate, 'infoHash'> {
  const all = row.peers()
  const peers = all.slice(from, most === 0 ? undefined : from + most)
  return { peers, more: row.omittedCount + all.length - peers.length }
}

const hashOf = ({ hash }: SwarmRow): Hash => new Uint8Array(hash.buffer.slice(0))

const shownOf = ({ seeders, leechers, completed, published, publication }: SwarmRow): string =>
  [
    seeders,
    leechers,
    completed,
    published ? publication.subarray(0, publicationWords(publication[0]!)) : '',
  ].join()

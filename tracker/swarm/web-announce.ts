// The read side of a browser's announce: which change it asks for, the counts, and to whom its offers may go.
// Records are those of change.ts with WEB. Refuses: to refresh anybody: a browser is here as long as its
// socket is, which the replica that holds it says (`touchOf`).

import { Announcer, CHANGE, NONE } from './announce.ts'
import { IPV6, KIND_MASK, LEAVE, type PUT, SEEDER, WEB, WORD_HASH, WORD_TAG } from './change.ts'
import { sizeOf } from './family.ts'
import { homeOf } from './homes.ts'
import { BUCKET_MS, C_BUCKET, E_WEB_LEECHERS } from './layout.ts'
import type { Store } from './store.ts'
import { touchOf } from './touches.ts'
import { firstBytesOf, homesOf, isOther, webSetAt } from './web-peers.ts'

/** Browsers named by one answer, at the most. */
export const FOUND_MOST = 32

/** Writes a browser's record: `peerId` and `infoHash` have 20 bytes each. */
export function webRecord(
  words: Int32Array,
  kind: typeof PUT | typeof LEAVE,
  flags: number,
  peerId: Uint8Array,
  infoHash: Uint8Array,
): void {
  const bytes = new Uint8Array(words.buffer, words.byteOffset)
  words[0] = kind | flags | WEB | IPV6 | ((peerId[18]! | (peerId[19]! << 8)) << 16)
  bytes.set(peerId.subarray(2, 18), 4)
  bytes.set(infoHash, WORD_HASH * 4)
  words[WORD_TAG] = peerId[0]! | (peerId[1]! << 8)
}

export class WebAnnouncer extends Announcer {
  /** After an answer: so many browsers, */
  found = 0
  /** the peer_id of each, 20 bytes, */
  readonly peerIds = new Uint8Array(FOUND_MOST * 20)
  /** and the bits of its homes. */
  readonly homes = new Uint16Array(FOUND_MOST)
  private readonly handles = new Int32Array(FOUND_MOST)
  private readonly keys = new Uint16Array(FOUND_MOST * 9)
  private readonly keyBytes = new Uint8Array(this.keys.buffer)
  private readonly self: { readonly id: number; readonly incarnation: number }

  /** `self`: the life of the member that holds the sockets. */
  constructor(store: Store, seed: number, self: { readonly id: number; readonly incarnation: number }) {
    super(store, seed)
    this.self = self
  }

  /** Bit of this replica's home; 0: it has none. */
  get home(): number {
    return homeOf(this.store, this.self.id, this.self.incarnation)
  }

  /** `announce` for browsers: NONE, CHANGE, DENIED or BUSY. */
  ask(words: Int32Array, want: number): number {
    return this.announce(words, 0, Math.min(want, FOUND_MOST), 0, this.keys, 0, this.handles)
  }

  /** `answer` for browsers. */
  tell(words: Int32Array, at: number, want: number): boolean {
    this.found = 0
    return this.answer(words, at, Math.min(want, FOUND_MOST), 0, this.keys, 0, this.handles)
  }

  /**
   * What says that the browser of this record is still here: a touch; 0: nothing need be said yet; null: the
   * table does not have it here, in this state. A touch is due after `afterMs` without one.
   */
  touchOf(words: Int32Array, afterMs: number): number | null {
    const k = this.store.torrent(words, WORD_HASH)
    if (k < 0) return null
    this.locate(k, words, 0)
    const family = this.store.peers6
    const unit = this.me
    if (unit < 0 || this.meOther || (homesOf(family, unit) & this.home) === 0) return null
    const age = (this.control[C_BUCKET]! - family.units[unit * family.stride + family.keyLength]!) & 0xffff
    return age * BUCKET_MS < afterMs ? 0 : touchOf(family, unit)
  }

  /** Where the browser of this record is: the bits of its homes; 0: nowhere. */
  whereIs(words: Int32Array): number {
    const k = this.store.torrent(words, WORD_HASH)
    if (k < 0) return 0
    this.locate(k, words, 0)
    return this.me < 0 ? 0 : homesOf(this.store.peers6, this.me)
  }

  protected override locate(k: number, words: Int32Array, at: number): void {
    this.me = -1
    this.meOther = false
    const e = this.store.extension(k)
    if (e < 0) return
    const { peers6, extensions } = this.store
    const seeder = (words[at]! & SEEDER) !== 0
    for (let i = 0; i < 4; i++) {
      peers6.key[2 * i] = words[at + 1 + i]!
      peers6.key[2 * i + 1] = words[at + 1 + i]! >>> 16
    }
    peers6.key[8] = words[at]! >>> 16
    this.me = peers6.find(extensions, webSetAt(e, seeder))
    if (this.me < 0) {
      this.me = peers6.find(extensions, webSetAt(e, !seeder))
      this.meOther = this.me >= 0
    }
    if (!isOther(peers6, this.me, words, at)) return
    this.me = -1
    this.meOther = false
  }

  protected override decide(k: number, words: Int32Array, at: number, want: number): number {
    this.locate(k, words, at)
    if (this.me < 0 || this.meOther || (homesOf(this.store.peers6, this.me) & this.home) === 0) return CHANGE
    this.fill(k, words, at, want)
    return NONE
  }

  /** A seeder has nothing to say to seeders. */
  protected override fill(k: number, words: Int32Array, at: number, want: number): void {
    this.counts(k)
    this.found = 0
    const e = this.store.extension(k)
    if (want <= 0 || e < 0 || (words[at]! & KIND_MASK) === LEAVE) return
    const { peers6, extensions } = this.store
    const w = this.windows
    w.seeder = (words[at]! & SEEDER) !== 0
    w.hidden = false
    w.tag = 0
    w.me = this.me
    w.meOther = this.meOther
    w.handle = 0
    const leechers = sizeOf(extensions[e + E_WEB_LEECHERS + 1]!)
    const most = w.seeder ? Math.min(want, leechers) : want
    if (most === 0) return
    const end = w.write(peers6, extensions, e + E_WEB_LEECHERS, most, this.keys, 0)
    this.found = Math.floor(end / 9)
    for (let i = 0; i < this.found; i++) {
      const unit = this.handles[i]! & 0x7fffffff
      const first = firstBytesOf(peers6, unit)
      this.peerIds[i * 20] = first
      this.peerIds[i * 20 + 1] = first >>> 8
      this.peerIds.set(this.keyBytes.subarray(i * 18, i * 18 + 18), i * 20 + 2)
      this.homes[i] = homesOf(peers6, unit)
    }
  }
}

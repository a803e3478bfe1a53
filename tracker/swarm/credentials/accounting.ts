// Write side of per-passkey traffic accounting, used only by the state machine. Each announce with a passkey
// is counted once, in log order and identically on every member (docs/decisions/0020-credentials.md).
// Repeated totals add nothing, whether they come from a retry, from both IPv4 and IPv6, or from both
// info_hashes of a hybrid torrent (BEP 52). A restarted client counts from 0 again. Ignores physically
// implausible amounts, and enforces a passkey's limit on peers per torrent.

import { DETAILS, HAS_PASSKEY, IPV6, peerTag, STARTED } from '../table/change.ts'
import {
  ACCOUNT_WORDS,
  BUCKET_MS,
  C_ACCOUNTS,
  C_BUCKET,
  C_REVOKED,
  CREDENTIAL_WORDS,
  firstAccountOffset,
  RECENT_REPORT_SLOTS,
  RECENT_REPORT_WORDS,
} from '../table/layout.ts'
import { bufferNumber, type Store } from '../table/store.ts'
import {
  A_CHAINED,
  A_CLIENT,
  A_DOWN,
  A_ENDPOINT,
  A_HASH,
  A_PASSKEY,
  A_REPORT_HASH,
  A_STAMP,
  A_UP,
  Accounts,
  clientHashOf,
  downloadedIn,
  PASSKEY_NUMBER,
  PEER_ID,
  passkeyTag,
  reportHashOf,
  uploadedIn,
} from './accounts.ts'
import {
  credentialOffsetOf,
  KIND_TOKEN,
  PASSKEYS_OFF,
  PASSKEYS_REQUIRED,
  passkeyMode,
  R_ANNOUNCES,
  R_DOWN,
  R_KIND,
  R_MAX_PEERS,
  R_PEERS,
  R_SEEN,
  R_UP,
} from './credentials.ts'

const ACCOUNT_TOP_WORD = C_ACCOUNTS
const FREE_LIST_WORD = C_ACCOUNTS + 1
const IN_USE_COUNT_WORD = C_ACCOUNTS + 2
const SWEEP_CURSOR_WORD = C_ACCOUNTS + 3

/**
 * Bytes that a 100 Gbit/s link carries in one 16-second time bucket. If a client's reported byte total grows
 * faster, the growth is ignored as implausible.
 */
const MAX_BYTES_PER_BUCKET = (12.5e9 * BUCKET_MS) / 1000
/**
 * Number of time buckets within which a delayed older announce can still arrive. A connection ID is valid for
 * two minutes.
 */
const MAX_DELAY_BUCKETS = 8
/**
 * A client announces both info_hashes of a hybrid torrent (BEP 52) within this many 16-second time buckets.
 */
const HYBRID_WINDOW_BUCKETS = 1
/** Approximate duration of a full sweep over the accounts, in milliseconds of cluster time. */
const SWEEP_ROUND_MS = 60_000
const MIN_SWEEP_ACCOUNTS = 1024
/** Accounts checked per second after a passkey is revoked, until all have been checked. */
const REVOCATION_SWEEP_ACCOUNTS_PER_SECOND = 65_536
/** Maximum number of peers of revoked passkeys that are evicted in one step. */
const MAX_EVICTIONS_PER_STEP = 1024
const ACCOUNTS_BUFFER = bufferNumber('accounts')
const CREDENTIALS_BUFFER = bufferNumber('credentials')
/**
 * Maximum fraction of all accounts for one passkey, so that one user cannot stop accounting for the others.
 */
const MAX_PASSKEY_SHARE = 0.25
/**
 * A peer's first announce may plausibly report the traffic of this many 16-second time buckets, which is two
 * hours.
 */
const FIRST_ANNOUNCE_MAX_BUCKETS = 450

export class Accounting extends Accounts {
  private readonly credentialTotals: Float64Array<SharedArrayBuffer>
  private readonly reportKey = new Int32Array(4)

  constructor(store: Store) {
    super(store)
    this.credentialTotals = new Float64Array(store.buffers.credentials)
  }

  /**
   * True if the passkey rules let the peer of the change record at words[at] join or stay in its swarm.
   * Called only when passkeys are enabled. `hash` is the offset of the record's info_hash.
   */
  isAdmitted(words: Int32Array, at: number, hash: number): boolean {
    if ((words[at]! & HAS_PASSKEY) === 0) return passkeyMode(this.store) !== PASSKEYS_REQUIRED
    const r = this.credentialOf(words, at, hash)
    if (r < 0) return false
    const C = this.store.credentials
    const maxPeers = C[r + R_MAX_PEERS]!
    // If the passkey is below its per-torrent peer limit over all torrents, it is below it in this torrent.
    if (maxPeers === 0 || C[r + R_PEERS]! < maxPeers) return true
    return (
      this.findAccount(words, hash, clientHashOf(words, hash + PEER_ID)) >= 0 ||
      this.hasCapacity(words, at, hash, maxPeers)
    )
  }

  /**
   * True if a passkey limited to `maxPeers` clients per torrent can admit one more. At the limit, a new
   * client with the address and port of an existing one replaces it, because that client has restarted
   * without announcing `stopped`.
   */
  private hasCapacity(words: Int32Array, at: number, hash: number, maxPeers: number): boolean {
    const A = this.words
    const passkey = words[hash + PASSKEY_NUMBER]!
    const endpoint = endpointHashOf(words, at)
    let previousAccount = -1
    let clients = 0
    for (
      let a = this.linkedOffset(this.chainHeadOf(words, hash, passkey, 0));
      a >= 0;
      a = this.linkedOffset(a)
    ) {
      if (A[a + A_PASSKEY] !== passkey || A[a + A_HASH] !== words[hash]) continue
      clients++
      if (A[a + A_ENDPOINT] === endpoint) previousAccount = a
    }
    if (clients < maxPeers) return true
    if (previousAccount >= 0) this.closeAccount(previousAccount)
    return previousAccount >= 0
  }

  /**
   * Returns the word offset of the record's credential, or -1 if it has none or the credential is no longer
   * valid.
   */
  private credentialOf(words: Int32Array, at: number, hash: number): number {
    if ((words[at]! & (HAS_PASSKEY | DETAILS)) !== (HAS_PASSKEY | DETAILS)) return -1
    const r = credentialOffsetOf(this.store, words[hash + PASSKEY_NUMBER]!)
    return r >= 0 && (this.store.credentials[r + R_KIND]! & 0xff) !== KIND_TOKEN ? r : -1
  }

  /**
   * Credits the traffic of the applied announce at words[at] to its passkey. `leaving` is true if the peer
   * stopped.
   */
  recordAnnounce(words: Int32Array, at: number, hash: number, leaving: boolean): void {
    const r = this.credentialOf(words, at, hash)
    if (r < 0) return
    const client = clientHashOf(words, hash + PEER_ID)
    let a = this.findAccount(words, hash, client)
    const known = a >= 0
    if (!known && leaving) return
    if (!known) a = this.openAccount(words, hash, client, r)
    if (a < 0) {
      this.store.count('accounts_refused_full')
      return
    }
    this.guardAccount(a)
    this.words[a + A_ENDPOINT] = endpointHashOf(words, at)
    this.addReportedBytes(a, r, words, hash, known, (words[at]! & STARTED) !== 0)
    if (leaving) this.closeAccount(a)
  }

  private addReportedBytes(
    a: number,
    r: number,
    words: Int32Array,
    hash: number,
    known: boolean,
    started: boolean,
  ): void {
    const { store, byteAmounts } = this
    const A = this.words
    const now = store.control[C_BUCKET]!
    const [d, u] = [(a + A_DOWN) / 2, (a + A_UP) / 2]
    const [hadDown, hadUp] = [byteAmounts[d]!, byteAmounts[u]!]
    const idleBuckets = known ? (now - A[a + A_STAMP]!) & 0xffff : FIRST_ANNOUNCE_MAX_BUCKETS
    const down = this.plausibleAmount(downloadedIn(words, hash), hadDown, idleBuckets + 2)
    const up = this.plausibleAmount(uploadedIn(words, hash), hadUp, idleBuckets + 2)
    // Lower totals mean a delayed announce, data that failed its hash check, or a restarted client.
    const fewer = down < hadDown || up < hadUp
    const half = idleBuckets > MAX_DELAY_BUCKETS && down <= hadDown / 2 && up <= hadUp / 2
    const restarted = known ? fewer && (started || half) : started
    const [fromDown, fromUp] = restarted ? [0, 0] : known ? [hadDown, hadUp] : [down, up]
    const downloadedDelta = Math.max(0, down - fromDown)
    const uploadedDelta = Math.max(0, up - fromUp)
    const reportHash = reportHashOf(words, hash)
    const again = known && A[a + A_REPORT_HASH] === reportHash && A[a + A_STAMP] === now
    const hybridDuplicate =
      downloadedDelta + uploadedDelta > 0 &&
      this.isHybridDuplicate(a, reportHash, hashByteTotals(fromDown, fromUp))
    byteAmounts[d] = restarted ? down : Math.max(fromDown, down)
    byteAmounts[u] = restarted ? up : Math.max(fromUp, up)
    A[a + A_REPORT_HASH] = reportHash
    A[a + A_STAMP] = now
    if (!again && !hybridDuplicate) this.creditPasskey(r, downloadedDelta, uploadedDelta)
  }

  /**
   * Returns the reported byte total `amount`, or `previous` if no link could have carried the difference
   * within `buckets` time buckets of 16 seconds.
   */
  private plausibleAmount(amount: number, previous: number, buckets: number): number {
    if (amount - previous <= MAX_BYTES_PER_BUCKET * buckets) return amount
    this.store.count('implausible_byte_counts')
    return previous
  }

  /**
   * True if the same client has just reported the same previous and current totals for another torrent, which
   * means one hybrid torrent with two info_hashes. Otherwise records this report for the next comparison.
   */
  private isHybridDuplicate(a: number, reportHash: number, before: number): boolean {
    const A = this.words
    const { reportKey: told } = this
    told[0] = A[a + A_PASSKEY]!
    told[1] = A[a + A_CLIENT]!
    told[2] = reportHash
    told[3] = before
    const what = this.store.hashing.words(told, 0, 4)
    const at = this.chainHeadCount + (what & (RECENT_REPORT_SLOTS - 1)) * RECENT_REPORT_WORDS
    const now = this.store.control[C_BUCKET]!
    const torrent = A[a + A_HASH]!
    if (A[at] === what && A[at + 1] !== torrent && ((now - A[at + 2]!) & 0xffff) <= HYBRID_WINDOW_BUCKETS)
      return true
    this.guardWords(at, RECENT_REPORT_WORDS)
    A[at] = what
    A[at + 1] = torrent
    A[at + 2] = now
    return false
  }

  private creditPasskey(r: number, down: number, up: number): void {
    const { store, credentialTotals: sums } = this
    const C = store.credentials
    this.guardCredential(r)
    Atomics.add(C, r, 1)
    sums[(r + R_DOWN) / 2]! += down
    sums[(r + R_UP) / 2]! += up
    C[r + R_ANNOUNCES]!++
    C[r + R_SEEN] = Math.floor(store.timeMs / 1000) + 1
    Atomics.add(C, r, 1)
  }

  private countPeer(r: number, by: number): void {
    this.guardCredential(r)
    this.store.credentials[r + R_PEERS]! += by
  }

  /**
   * Opens an empty account and returns its offset. Returns -1 if the table is full or the passkey has used up
   * its share.
   */
  private openAccount(words: Int32Array, hash: number, client: number, r: number): number {
    const maxPlausible = this.store.credentials[r + R_PEERS]! < this.chainHeadCount * MAX_PASSKEY_SHARE
    const a = maxPlausible ? this.allocateAccount() : -1
    if (a < 0) return -1
    const A = this.words
    const passkey = words[hash + PASSKEY_NUMBER]!
    A[a + A_PASSKEY] = passkey
    for (let i = 0; i < 5; i++) A[a + A_HASH + i] = words[hash + i]!
    A[a + A_CLIENT] = client
    this.linkIntoChain(a)
    this.countPeer(r, 1)
    return a
  }

  private linkIntoChain(a: number): void {
    const A = this.words
    A[a + A_CHAINED] = this.chainKeyOf(A[a + A_PASSKEY]!, A[a + A_CLIENT]!)
    const head = this.chainHeadOf(A, a + A_HASH, A[a + A_PASSKEY]!, A[a + A_CHAINED]!)
    this.guardWords(head, 1)
    A[a] = A[head]!
    A[head] = this.accountNumberOf(a)
    this.store.control[IN_USE_COUNT_WORD]!++
  }

  /** Allocates a zeroed account and returns its word offset, or -1 if none is free. */
  private allocateAccount(): number {
    const c = this.store.control
    let number = c[FREE_LIST_WORD]!
    if (number === 0 && c[ACCOUNT_TOP_WORD]! >= this.chainHeadCount) return -1
    if (number === 0) number = ++c[ACCOUNT_TOP_WORD]!
    else c[FREE_LIST_WORD] = this.words[this.offsetOf(number)]!
    const a = this.offsetOf(number)
    this.guardAccount(a)
    this.words.fill(0, a, a + ACCOUNT_WORDS)
    return a
  }

  /** Frees the account of a peer that has left. */
  private closeAccount(a: number): void {
    const A = this.words
    const c = this.store.control
    const number = this.accountNumberOf(a)
    let from = this.chainHeadOf(A, a + A_HASH, A[a + A_PASSKEY]!, A[a + A_CHAINED]!)
    while (A[from] !== number) from = this.linkedOffset(from)
    this.guardWords(from, 1)
    this.guardAccount(a)
    A[from] = A[a]!
    const r = credentialOffsetOf(this.store, A[a + A_PASSKEY]!)
    if (r >= 0) this.countPeer(r, -1)
    A.fill(0, a, a + ACCOUNT_WORDS)
    A[a] = c[FREE_LIST_WORD]!
    c[FREE_LIST_WORD] = number
    c[IN_USE_COUNT_WORD]!--
  }

  /**
   * Closes the accounts of expired peers and of revoked passkeys. If passkeys are enabled, calls `evict` with
   * the info_hash and tag of each peer whose passkey was revoked.
   */
  sweep(stepMs: number, lifetimeBuckets: number, evict: (hash: Int32Array, tag: number) => void): void {
    const A = this.words
    const c = this.store.control
    const top = c[ACCOUNT_TOP_WORD]!
    if (c[IN_USE_COUNT_WORD] === 0) return
    const share = Math.max(MIN_SWEEP_ACCOUNTS, Math.ceil((top * stepMs) / SWEEP_ROUND_MS))
    const passkeysEnabled = passkeyMode(this.store) !== PASSKEYS_OFF
    let remaining = Math.min(
      top,
      c[C_REVOKED] === 0 ? share : Math.max(share, REVOCATION_SWEEP_ACCOUNTS_PER_SECOND),
    )
    let evictionsLeft = MAX_EVICTIONS_PER_STEP
    let at = c[SWEEP_CURSOR_WORD]! % top
    for (; remaining > 0 && evictionsLeft > 0; remaining--, at = (at + 1) % top) {
      if (c[C_REVOKED]! > 0) c[C_REVOKED]!--
      const a = this.offsetOf(at + 1)
      const passkey = A[a + A_PASSKEY]!
      if (passkey === 0) continue
      const revoked = credentialOffsetOf(this.store, passkey) < 0
      if (revoked && passkeysEnabled) {
        evict(A.subarray(a + A_HASH, a + A_CLIENT), passkeyTag(A[a + A_CLIENT]!, passkey))
        evictionsLeft--
      }
      if (revoked || ((c[C_BUCKET]! - A[a + A_STAMP]!) & 0xffff) > lifetimeBuckets) this.closeAccount(a)
    }
    c[SWEEP_CURSOR_WORD] = at
  }

  /**
   * Copies all accounts into a table that has no readers yet and uses another hash key
   * (tracker/swarm/machine/copy.ts).
   */
  copyFrom(from: Store): void {
    const theirs = new Int32Array(from.buffers.accounts)
    for (let number = 1; number <= from.control[ACCOUNT_TOP_WORD]!; number++) {
      const b = this.offsetOf(number)
      if (theirs[b + A_PASSKEY] === 0 || credentialOffsetOf(this.store, theirs[b + A_PASSKEY]!) < 0) continue
      const a = this.allocateAccount()
      this.words.set(theirs.subarray(b + 1, b + ACCOUNT_WORDS), a + 1)
      this.linkIntoChain(a)
    }
  }

  private accountNumberOf(a: number): number {
    return (a - firstAccountOffset(this.chainHeadCount)) / ACCOUNT_WORDS + 1
  }

  private guardAccount(a: number): void {
    this.guardWords(a, ACCOUNT_WORDS)
  }

  private guardWords(from: number, count: number): void {
    const { cow } = this.store
    if (cow.active) cow.beforeWrite(ACCOUNTS_BUFFER, from * 4, (from + count) * 4)
  }

  private guardCredential(r: number): void {
    const { cow } = this.store
    if (cow.active) cow.beforeWrite(CREDENTIALS_BUFFER, r * 4, (r + CREDENTIAL_WORDS) * 4)
  }
}

/** Hashes the endpoint of a logged record: address and port, or a browser's peer_id. */
const endpointHashOf = (words: Int32Array, at: number): number => {
  const v6 = (words[at]! & IPV6) !== 0
  const [b, c, d] = v6 ? [words[at + 2]!, words[at + 3]!, words[at + 4]!] : [0, 0, 0]
  return peerTag(words[at]! >>> 16, words[at + 1]!, b, c, d, 1)
}

const hashByteTotals = (down: number, up: number): number =>
  peerTag(down | 0, (down / 2 ** 32) | 0, up | 0, (up / 2 ** 32) | 0, 0, 1)

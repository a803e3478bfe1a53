// What a torrent hears and what it wants done: the seam between its decisions (`step.ts`: state and event in,
// effects out) and the shells that own sockets, files and the clock. Refuses: to know any of those.
//
// An event is read while `step` runs and never kept, so a shell may use one object again and again. Effects
// are calls without answers: a shell carries them out in its own time and tells the outcome as another event.

import type { PexPeer } from '@skep/wire/extensions.ts'

/** A connection to a peer within one torrent: counted from 1, never used again. */
export type PeerNumber = number

/** Where a peer was heard of: what private torrents (BEP 27) and the list of peers must know. */
export type Source = 'tracker' | 'dht' | 'pex' | 'lsd' | 'manual' | 'incoming' | 'resume'

/**
 * What the user says of a peer. Pinned: always served and never given up. Boosted: served before others.
 * Banned: never connected.
 */
export type Rank = 'pinned' | 'boosted' | 'normal' | 'banned'

/** Of an address that may be dialled. `address` as text without brackets, IPv4 or IPv6. */
export type Candidate = { readonly address: string; readonly port: number }

/** What the two handshakes said (BEP 3, 6, 10, 52). */
export type Greeting = {
  readonly peer: PeerNumber
  readonly address: string
  readonly port: number
  readonly incoming: boolean
  /** 20 bytes, as the peer calls itself. */
  readonly peerId: Uint8Array
  /** Fast extension (BEP 6) on both sides. */
  readonly fast: boolean
  /** Extension protocol (BEP 10) on both sides. */
  readonly extended: boolean
}

export type TorrentEvent =
  /** Time passed: once a second. */
  | { kind: 'tick' }
  | { kind: 'found'; source: Source; peers: readonly Candidate[] }
  | ({ kind: 'connected' } & Greeting)
  /** A dialled candidate did not come to a handshake. */
  | { kind: 'unreachable'; address: string; port: number }
  | { kind: 'disconnected'; peer: PeerNumber }
  | { kind: 'choke' | 'unchoke' | 'interested' | 'not-interested'; peer: PeerNumber }
  | { kind: 'have'; peer: PeerNumber; piece: number }
  /** The peer is a web seed (BEP 19). Comes again if the server turns out to ignore `Range`. */
  | { kind: 'web-seed'; peer: PeerNumber; ignoresRange: boolean }
  /** A web seed cannot deliver this piece. `have` reverses it. */
  | { kind: 'dont-have'; peer: PeerNumber; piece: number }
  /** As sent: high bit first (BEP 3); checked for length and spare bits by the core. */
  | { kind: 'bitfield'; peer: PeerNumber; bits: Uint8Array }
  | { kind: 'have-all' | 'have-none'; peer: PeerNumber }
  | { kind: 'suggest' | 'allowed-fast'; peer: PeerNumber; piece: number }
  /** Wants to be sent a block, takes that back, or refuses one of ours (BEP 3, 6). */
  | {
      kind: 'request' | 'cancel' | 'reject'
      peer: PeerNumber
      piece: number
      begin: number
      length: number
    }
  /** A block that `expects` let in lies whole in its piece's buffer. */
  | { kind: 'block'; peer: PeerNumber; piece: number; begin: number; length: number }
  /**
   * So many blocks have left the shell's queue for this peer, sent or withdrawn: once for a batch of them.
   */
  | { kind: 'served'; peer: PeerNumber; blocks: number; bytes: number }
  /** A block that nobody had asked this peer for was read over. */
  | { kind: 'unasked'; peer: PeerNumber; bytes: number }
  /** A block whose own hash (BEP 52) was wrong: its sender is known beyond doubt. */
  | { kind: 'bad-block'; peer: PeerNumber; piece: number; begin: number }
  /**
   * What the blocks of a piece that was wrong have to be, as `sums` of `verified`: as many of the first ones
   * as are known.
   */
  | { kind: 'right-sums'; piece: number; sums: Uint8Array }
  /** Hashes (BEP 52) that do not lead to the root of their file. */
  | { kind: 'bad-hashes'; peer: PeerNumber }
  /**
   * BEP 10: `reqq` (0: not said), `p`, where it can be dialled (0: not said), `upload_only` (BEP 21), whether
   * it takes PEX messages (BEP 11), and bytes of the info dictionary (BEP 9; 0: it gives none). It may come
   * again when something has changed.
   */
  | {
      kind: 'extended-handshake'
      peer: PeerNumber
      requestsMost: number
      listenPort: number
      uploadOnly: boolean
      pex: boolean
      metadataBytes: number
    }
  /** The peer tells of others (BEP 11). */
  | { kind: 'pex'; peer: PeerNumber; added: readonly PexPeer[] }
  /**
   * The answer to `Effects.verify`: the piece's hash, and where it was right, that it is written. The buffer
   * is free again. `sums`: SHA-1 of each block, 20 bytes after 20 bytes, where the piece was wrong or they
   * were asked for; by them it is found out who sent what was wrong.
   */
  | { kind: 'verified'; piece: number; ok: boolean; sums: Uint8Array | null }
  /** Of the resume data: these blocks of the piece lie in its buffer, high bit first. */
  | { kind: 'partial'; piece: number; blocks: Uint8Array }
  /** A piece that was here is gone, or was found to be wrong: it is fetched again. */
  | { kind: 'lost'; piece: number }
  /** The disk refused (full, gone): the torrent waits until `disk-ready`. */
  | { kind: 'disk-failed'; reason: string }
  | { kind: 'disk-ready' }
  /** So many pieces may be in memory at once, begun or waiting for the disk. */
  | { kind: 'buffers'; pieces: number }
  | { kind: 'pause' | 'resume' }
  /** How much each file is wanted: 0 not, 1 low, 2 normal, 3 high; null: all normal. */
  | { kind: 'wanted'; files: readonly number[] | null }
  /** Pieces in their order instead of the rarest first. */
  | { kind: 'sequential'; on: boolean }
  /** Somebody reads these pieces now, and wants them first; `last` before `first`: it reads no more. */
  | { kind: 'read'; reader: number; first: number; last: number }
  /** The user's word on all peers at an address, now and later. */
  | { kind: 'rank'; address: string; rank: Rank }

/** What a shell does for a torrent. Messages to a peer are gathered and leave together after `step`. */
export type Effects = {
  /** What it was to be served is forgotten; with the fast extension each such request is rejected (BEP 6). */
  choke(peer: PeerNumber): void
  unchoke(peer: PeerNumber): void
  interested(peer: PeerNumber): void
  notInterested(peer: PeerNumber): void
  /** Say what we have, as the first message (bitfield, have-all or have-none). */
  greet(peer: PeerNumber): void
  /** `soon`: it lacks that piece; otherwise it is as good with the next message. */
  have(peer: PeerNumber, piece: number, soon: boolean): void
  request(peer: PeerNumber, piece: number, begin: number, length: number): void
  cancel(peer: PeerNumber, piece: number, begin: number, length: number): void
  /** Send this block: read from disk or cache, within the limits of rate. */
  serve(peer: PeerNumber, piece: number, begin: number, length: number): void
  /** Take back a `serve` that has not left yet; if it had not, with the fast extension, reject it (BEP 6). */
  withdraw(peer: PeerNumber, piece: number, begin: number, length: number): void
  reject(peer: PeerNumber, piece: number, begin: number, length: number): void
  /** Every block of the piece lies in its buffer: hash it, and write it where the hash is right. */
  verify(piece: number, withSums: boolean): void
  /** Give the piece's buffer back; what it held is worth nothing. */
  discard(piece: number): void
  /** The peer may have that piece though it is choked (BEP 6). */
  allowedFast(peer: PeerNumber, piece: number): void
  /** We would rather send that piece than others (BEP 6). */
  suggest(peer: PeerNumber, piece: number): void
  /** Tell the peer who has come and who has gone (BEP 11). */
  pex(peer: PeerNumber, added: readonly PexPeer[], dropped: readonly Candidate[]): void
  /** A web seed has sent wrong bytes of this piece. Shells without web seeds omit it. */
  wrongPiece?(peer: PeerNumber, piece: number): void
  connect(candidate: Candidate): void
  disconnect(peer: PeerNumber, reason: string): void
  /** All that is wanted is here and written. */
  complete(): void
}

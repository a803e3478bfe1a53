// The interface between the torrent state machine (`agent/torrent/step.ts`: state and event in, effects out)
// and the I/O layer, which owns sockets, files and the clock.
//
// `step` never retains an event, so callers may reuse event objects. Effects return nothing: the I/O layer
// performs them asynchronously and reports the outcome as another event.

import type { Problem } from '@skep/wire/agent/control.ts'
import type { PexPeer } from '@skep/wire/bittorrent/extensions.ts'

/** Identifies a peer connection within a torrent. Numbers start at 1 and are never reused. */
export type PeerNumber = number

/** How a peer was discovered. Private torrents (BEP 27) restrict the sources. */
export type PeerDiscoverySource = 'tracker' | 'dht' | 'pex' | 'lsd' | 'manual' | 'incoming' | 'resume'

/**
 * A user-assigned peer priority. A pinned peer is always unchoked and never dropped. A boosted peer is
 * unchoked before others. A banned peer is never connected.
 */
export type PeerRank = 'pinned' | 'boosted' | 'normal' | 'banned'

/** An endpoint to dial. `address` is an IPv4 or IPv6 address without brackets. */
export type Candidate = { readonly address: string; readonly port: number }

/** The result of the handshake (BEP 3, 6, 10, 52). */
export type PeerInfo = {
  readonly peer: PeerNumber
  readonly address: string
  readonly port: number
  readonly incoming: boolean
  /** The 20-byte peer ID. */
  readonly peerId: Uint8Array
  /** True if both sides support the fast extension (BEP 6). */
  readonly supportsFastExtension: boolean
}

export type TorrentEvent =
  /** The timer event, which the I/O layer sends once per second. */
  | { kind: 'tick' }
  | { kind: 'found'; source: PeerDiscoverySource; peers: readonly Candidate[] }
  | ({ kind: 'connected' } & PeerInfo)
  /** An outgoing connection failed before completing the handshake. */
  | { kind: 'unreachable'; address: string; port: number }
  | { kind: 'disconnected'; peer: PeerNumber }
  | { kind: 'choke' | 'unchoke' | 'interested' | 'not-interested'; peer: PeerNumber }
  | { kind: 'have'; peer: PeerNumber; piece: number }
  /** The peer is a web seed (BEP 19). The event is sent again if the server turns out to ignore `Range`. */
  | { kind: 'web-seed'; peer: PeerNumber; ignoresRange: boolean }
  /** A web seed cannot deliver this piece. A later `have` event makes it available again. */
  | { kind: 'dont-have'; peer: PeerNumber; piece: number }
  /** The bitfield as received, high bit first (BEP 3). The state machine validates it. */
  | { kind: 'bitfield'; peer: PeerNumber; bitfield: Uint8Array }
  | { kind: 'have-all' | 'have-none'; peer: PeerNumber }
  | { kind: 'suggest' | 'allowed-fast'; peer: PeerNumber; piece: number }
  /** The peer requests a block, cancels its request, or rejects one of ours (BEP 3, 6). */
  | {
      kind: 'request' | 'cancel' | 'reject'
      peer: PeerNumber
      piece: number
      begin: number
      length: number
    }
  /** A requested block has been received completely and is in its piece buffer. */
  | { kind: 'block'; peer: PeerNumber; piece: number; begin: number; length: number }
  /** A batch of blocks has left the peer's upload queue, either sent or cancelled. */
  | { kind: 'served'; peer: PeerNumber; blocks: number; bytes: number }
  /** An unrequested block was received and discarded. */
  | { kind: 'unrequested-block'; peer: PeerNumber; bytes: number }
  /**
   * The correct hashes of the blocks of a piece that failed its hash check, 20 bytes each, concatenated. They
   * may cover only the first blocks.
   */
  | { kind: 'block-hashes'; piece: number; hashes: Uint8Array }
  /** The peer sent hashes (BEP 52) that do not match the file's Merkle root. */
  | { kind: 'bad-hashes'; peer: PeerNumber }
  /**
   * The peer's extended handshake (BEP 10), which may be sent again after a change.
   * - `maxRequests`: `reqq`, or 0 if absent.
   * - `listenPort`: `p`, or 0 if absent.
   * - `uploadOnly`: `upload_only` (BEP 21).
   * - `pex`: true if the peer supports PEX (BEP 11).
   * - `metadataBytes`: size of the info dictionary (BEP 9), or 0 if the peer does not offer it.
   */
  | {
      kind: 'extended-handshake'
      peer: PeerNumber
      maxRequests: number
      listenPort: number
      uploadOnly: boolean
      pex: boolean
      metadataBytes: number
    }
  /** A PEX message (BEP 11). */
  | { kind: 'pex'; peer: PeerNumber; added: readonly PexPeer[] }
  /**
   * The result of `verifyPiece`. If `ok`, the piece has been written. Its buffer is free in either case.
   * `hashes` holds the concatenated 20-byte SHA-1 hashes of the blocks for smart ban, if the piece failed or
   * they were requested.
   */
  | { kind: 'verified'; piece: number; ok: boolean; hashes: Uint8Array | null }
  /** From resume data: a bitfield of the blocks that are already in the piece's buffer, high bit first. */
  | { kind: 'partial'; piece: number; blocks: Uint8Array }
  /** A piece that we had is missing or corrupt on disk and must be downloaded again. */
  | { kind: 'lost'; piece: number }
  /** A disk error, such as a full or missing volume. The torrent waits for `disk-ready`. */
  | { kind: 'disk-failed'; problem: Problem }
  | { kind: 'disk-ready' }
  /** Sets the number of pieces that may be in memory at once, partial or waiting for the disk. */
  | { kind: 'buffers'; pieces: number }
  /** Stops or continues all transfers. Connections stay open. */
  | { kind: 'pause' | 'resume' }
  /** The files of a paused torrent were opened again, and have these pieces. All piece buffers are empty. */
  | { kind: 'reopened'; have: Uint8Array }
  /** Sets file priorities: 0 skip, 1 low, 2 normal, 3 high. Null means normal for all files. */
  | { kind: 'wanted'; files: readonly number[] | null }
  /** Switches between sequential and rarest-first piece selection. */
  | { kind: 'sequential'; enabled: boolean }
  /** A streaming reader wants this range of pieces first. `last < first` removes the reader. */
  | { kind: 'read'; reader: number; first: number; last: number }
  /** Sets the user-assigned priority of all current and future peers at an IP address. */
  | { kind: 'rank'; address: string; rank: PeerRank }

/**
 * The actions that the I/O layer performs for a torrent. Messages to a peer are batched and sent after
 * `step`.
 */
export type TorrentEffects = {
  /** Chokes the peer and drops its queued uploads. With the fast extension each one is rejected (BEP 6). */
  sendChoke(peer: PeerNumber): void
  sendUnchoke(peer: PeerNumber): void
  sendInterested(peer: PeerNumber): void
  sendNotInterested(peer: PeerNumber): void
  /** Sends the first message after the handshake: bitfield, have-all or have-none. */
  sendBitfield(peer: PeerNumber): void
  /**
   * Sends `have`. `urgent` is true if the peer lacks the piece. Otherwise it can wait for the next message.
   */
  sendHave(peer: PeerNumber, piece: number, urgent: boolean): void
  sendRequest(peer: PeerNumber, piece: number, begin: number, length: number): void
  sendCancel(peer: PeerNumber, piece: number, begin: number, length: number): void
  /** Uploads a block from the cache or disk, subject to rate limits. */
  uploadBlock(peer: PeerNumber, piece: number, begin: number, length: number): void
  /** Cancels a queued block upload. With the fast extension the request is then rejected (BEP 6). */
  cancelUpload(peer: PeerNumber, piece: number, begin: number, length: number): void
  sendReject(peer: PeerNumber, piece: number, begin: number, length: number): void
  /** Hashes a complete piece buffer and writes it to disk if the hash matches. */
  verifyPiece(piece: number, withHashes: boolean): void
  /** Frees the piece's buffer and discards its contents. */
  discardPiece(piece: number): void
  /** Allows the peer to request this piece while choked (BEP 6). */
  sendAllowedFast(peer: PeerNumber, piece: number): void
  /** Suggests a piece to the peer (BEP 6). */
  sendSuggestPiece(peer: PeerNumber, piece: number): void
  /** Sends a PEX message (BEP 11). */
  pex(peer: PeerNumber, added: readonly PexPeer[], dropped: readonly Candidate[]): void
  /**
   * Called if a web seed has sent corrupt data for this piece. I/O layers without web seeds omit this method.
   */
  onCorruptPiece?(peer: PeerNumber, piece: number): void
  connect(candidate: Candidate): void
  disconnect(peer: PeerNumber, reason: string): void
  /** Called when all wanted pieces have been written. */
  onComplete(): void
  /** Called when a peer that has received data from this seeder has all pieces. */
  onPeerFinished?(address: string): void
}

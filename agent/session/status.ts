// Builds the read-only views of a torrent and its files, peers, pieces and trackers, as defined in
// wire/agent/control.ts.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type {
  FileRow,
  KeptFile,
  KeptFiles,
  PeerRow,
  PieceMap,
  TorrentRow,
  TorrentState,
  TrackerRow,
} from '@skep/wire/agent/control.ts'
import { displayName } from '@skep/wire/bittorrent/magnet.ts'
import type { TrackerView } from '../discovery/trackers/trackers.ts'
import type { TorrentRecord } from './state/state-store.ts'
import type { PeerConnection } from '../peer/peer-connection.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'
import type { Peer } from '../torrent/state/peer.ts'
import { priorityOfPieces } from '../torrent/state/priorities.ts'
import type { Torrent } from '../torrent/state/torrent.ts'
import { shownFiles, wantedBytes, wantedFiles } from './state/priorities.ts'

/** Maximum number of partial pieces listed in a piece map. */
const MAX_PARTIAL_PIECES = 1000
const MAX_BYTE = 255

const hasPiece = (bits: Uint8Array, piece: number): boolean =>
  (bits[piece >> 3]! & (0x80 >> (piece & 7))) !== 0

/** Returns how many bytes between the torrent offsets `from` and `to` lie in verified pieces. */
function verifiedBytes({ pieceLengthBytes }: Contents, have: Uint8Array, from: number, to: number): number {
  let bytes = 0
  for (let at = from; at < to; ) {
    const piece = Math.floor(at / pieceLengthBytes)
    const end = Math.min(to, (piece + 1) * pieceLengthBytes)
    if (hasPiece(have, piece)) bytes += end - at
    at = end
  }
  return bytes
}

/** Returns the `left` value for announces. It covers the whole torrent, including skipped files. */
export function leftBytes({ torrent }: TorrentRun): number {
  const { contents, have, havePieces, seeding } = torrent
  const { piecesCount } = contents
  return seeding ? 0 : bytesOfPieces(contents, piecesCount - havePieces, !hasPiece(have, piecesCount - 1))
}

/** The bytes in `count` pieces. `withLast`: the torrent's last piece, which can be shorter, is among them. */
const bytesOfPieces = (contents: Contents, count: number, withLast: boolean): number =>
  withLast
    ? contents.lengthBytes - (contents.piecesCount - count) * contents.pieceLengthBytes
    : count * contents.pieceLengthBytes

/** Returns the lifetime transfer totals, including the current run. */
export const countsOf = (
  { downloadedBytes, uploadedBytes }: TorrentRecord,
  run: TorrentRun | null,
): Pick<TorrentRecord, 'downloadedBytes' | 'uploadedBytes'> => ({
  downloadedBytes: downloadedBytes + (run?.torrent.downBytes ?? 0),
  uploadedBytes: uploadedBytes + (run?.torrent.upBytes ?? 0),
})

export type TorrentRowInput = {
  readonly kept: TorrentRecord
  readonly contents: Contents | null
  readonly run: TorrentRun | null
  /** Bitfield of the verified pieces when the torrent last ran, or null if it has never run. */
  readonly rested: Uint8Array | null
  readonly state: TorrentState
  /** Progress from 0 to 1 while the state is `checking`. */
  readonly checked: number
  readonly failure: string | null
  readonly slowed: boolean
  readonly swarm: readonly TrackerView[]
  /** Number of connected peers. */
  readonly peers: number
  readonly downloadedBytes: number
  readonly uploadedBytes: number
}

export function torrentRow(facts: TorrentRowInput): TorrentRow {
  const { kept, contents, run, state, checked, failure, swarm, downloadedBytes, uploadedBytes } = facts
  let [down, up] = [0, 0]
  for (const { downRate, upRate } of run?.torrent.peers.values() ?? []) {
    down += downRate
    up += upRate
  }
  const sizeBytes = contents === null ? 0 : wantedBytes(contents, kept.files)
  const left = contents === null ? 0 : Math.min(sizeBytes, missingBytes(contents, facts))
  const known = run !== null || facts.rested !== null
  const here = !known ? Number(kept.completedAt !== null) : sizeBytes === 0 ? 1 : 1 - left / sizeBytes
  const working = swarm.filter((tracker) => tracker.state === 'working')
  return {
    name: displayName(kept.name),
    ...{ infoHash: kept.infoHash, state, sizeBytes, downloadedBytes, uploadedBytes },
    problem: failure ?? run?.torrent.diskFault ?? null,
    progress: state === 'checking' ? checked : here,
    downBytesPerSecond: Math.round(down),
    upBytesPerSecond: Math.round(up),
    peers: facts.peers,
    seeders: working.length === 0 ? null : Math.max(...working.map(({ seeders }) => seeders)),
    leechers: working.length === 0 ? null : Math.max(...working.map(({ leechers }) => leechers)),
    secondsLeft: state === 'downloading' && down > 0 ? Math.ceil(left / down) : null,
    ...{ addedAt: kept.addedAt, completedAt: kept.completedAt },
    ...{ private: contents?.private ?? false, sequential: kept.sequential },
    ...{ slowed: facts.slowed, labels: kept.labels },
    ...{ downLimit: kept.downLimit, upLimit: kept.upLimit, folder: kept.folder },
  }
}

/** The bytes of the pieces that are wanted and missing. */
function missingBytes(contents: Contents, { run, rested, kept }: TorrentRowInput): number {
  const last = contents.piecesCount - 1
  if (run !== null) {
    const { complete, picker } = run.torrent
    return complete ? 0 : bytesOfPieces(contents, picker.missing, picker.wants(last))
  }
  if (rested === null) return 0
  const wanted = priorityOfPieces(contents, wantedFiles(contents, kept.files))
  const isMissing = (piece: number): boolean => wanted?.[piece] !== 0 && !hasPiece(rested, piece)
  let count = 0
  for (let piece = 0; piece <= last; piece++) if (isMissing(piece)) count++
  return bytesOfPieces(contents, count, count > 0 && isMissing(last))
}

/** Returns a row for each file except pad files. A null `have` means that nothing is downloaded. */
export const fileRows = (
  contents: Contents,
  have: Uint8Array | null,
  kept: TorrentRecord,
  savedPath: (file: number) => string | undefined,
): FileRow[] =>
  shownFiles(contents).map((at, file) => {
    const { path, lengthBytes, offsetBytes } = contents.files[at]!
    const here = have === null ? 0 : verifiedBytes(contents, have, offsetBytes, offsetBytes + lengthBytes)
    const savedAs = savedPath(at)
    const spelled = (contents.folder ? `${contents.name}/` : '') + path.join('/')
    return {
      ...{ file, path: path.join('/'), sizeBytes: lengthBytes },
      progress: lengthBytes === 0 ? 1 : here / lengthBytes,
      priority: kept.files[at] ?? 'normal',
      ...(savedAs !== undefined && savedAs !== spelled && { savedAs }),
    }
  })

/** Maximum number of files that a `KeptFiles` result lists. */
const MAX_KEPT_FILES = 100

export const keptFiles = (files: readonly KeptFile[]): KeptFiles => ({
  kept: files.slice(0, MAX_KEPT_FILES),
  keptCount: files.length,
})

/** Reuses the previous objects for unchanged rows, so that changes can be detected by identity. */
export const reuseUnchangedRows = (before: readonly FileRow[], now: readonly FileRow[]): readonly FileRow[] =>
  now.map((row, i) => {
    const old = before[i]
    return old?.progress === row.progress && old.priority === row.priority && old.savedAs === row.savedAs
      ? old
      : row
  })

export const peerRows = ({ torrent, connections }: TorrentRun, kept: TorrentRecord): PeerRow[] =>
  [...torrent.peers.values()].map((peer) => peerRow(peer, connections.get(peer.number), torrent, kept))

/**
 * Returns why a peer is unchoked, or null if it is not being served. Mirrors the logic of agent/torrent/choker.ts.
 */
function servedFor(peer: Peer, { peers, settings, optimistic }: Torrent): PeerRow['servedFor'] {
  if (!peer.interested || peer.choked) return null
  if (peer.rank === 'pinned' || peer.rank === 'boosted') return peer.rank
  let wanting = 0
  for (const { interested, rank } of peers.values()) if (interested && rank !== 'pinned') wanting++
  if (wanting <= settings.uploadSlots) return 'room'
  return peer.number === optimistic ? 'turn' : 'merit'
}

function peerRow(
  peer: Peer,
  connection: PeerConnection | undefined,
  torrent: Torrent,
  kept: TorrentRecord,
): PeerRow {
  const endpoint = connection?.messenger ?? peer
  const name = `${endpoint.address.includes(':') ? `[${endpoint.address}]` : endpoint.address}:${endpoint.port}`
  return {
    peer: name,
    name: connection?.said?.name || null,
    client: connection?.said?.client || clientOf(peer.peerId),
    source: peer.incoming ? 'incoming' : 'dialled',
    incoming: peer.incoming,
    encrypted: connection?.messenger.encrypted ?? false,
    progress: peer.bits === null ? 1 : peer.pieces / torrent.contents.piecesCount,
    downBytesPerSecond: Math.round(peer.downRate),
    upBytesPerSecond: Math.round(peer.upRate),
    downloadedBytes: peer.downBytes,
    uploadedBytes: peer.upBytes,
    downloading: peer.interesting && !peer.choking,
    uploading: peer.interested && !peer.choked,
    servedFor: servedFor(peer, torrent),
    priority: kept.peers[endpoint.address]?.priority ?? 'normal',
    downLimit: kept.peers[endpoint.address]?.down ?? null,
    upLimit: kept.peers[endpoint.address]?.up ?? null,
  }
}

/**
 * Derives a client name from a peer ID (BEP 20): `-SK0300-` becomes `SK 0.3.0.0`. Other formats yield their
 * printable prefix.
 */
function clientOf(peerId: string): string {
  const [, letters, digits] = /^-([A-Za-z~]{2})([0-9A-Za-z]{4})-/.exec(peerId) ?? []
  if (letters === undefined) return peerId.slice(0, 8).replaceAll(/[^\x21-\x7e]/g, '') || 'unknown'
  return `${letters} ${[...digits!].join('.')}`
}

export function pieceMap(
  { piecesCount, pieceLengthBytes }: Contents,
  run: TorrentRun | null,
  rested: Uint8Array | null,
): { readonly pieces?: PieceMap } {
  const have = run?.torrent.have ?? rested
  if (have === null) return {}
  const counts = new Uint8Array(piecesCount)
  const begun = run === null ? [] : countPeers(run.torrent, counts)
  const [count, lengthBytes] = [piecesCount, pieceLengthBytes]
  return { pieces: { count, lengthBytes, begun, have: have.toBase64(), peers: counts.toBase64() } }
}

/** Writes the availability of each piece to `counts` and returns the partial pieces. */
function countPeers({ peers, picker, inFlight }: Torrent, counts: Uint8Array): number[] {
  const begun: number[] = []
  let seeds = 0
  for (const { bits } of peers.values()) if (bits === null) seeds++
  for (let piece = 0; piece < counts.length; piece++) {
    counts[piece] = Math.min(MAX_BYTE, seeds + picker.availabilityOf(piece))
    if (begun.length < MAX_PARTIAL_PIECES && inFlight.of(piece) !== null) begun.push(piece)
  }
  return begun
}

/** Maps internal tracker states to those of the control protocol. */
const STATES = {
  idle: 'waiting',
  queued: 'announcing',
  asking: 'announcing',
  working: 'working',
  failing: 'failing',
  unusable: 'failing',
} as const

/** `nowMs` is Unix time in milliseconds. */
export const trackerRows = (views: readonly TrackerView[], nowMs: number): TrackerRow[] =>
  views.map(({ tracker, tier, state, message, answeredBy, seeders, leechers, nextMs }) => ({
    ...{ url: tracker, tier, state: STATES[state], seeders, leechers },
    problem: message === '' ? null : message,
    answeredBy: answeredBy === '' ? null : answeredBy,
    // Round to seconds, so that clock jitter does not cause state updates.
    nextAt: nextMs === null ? null : Math.round((nowMs + nextMs) / 1000) * 1000,
  }))

// What the readers of other clients' profiles return, and their helpers for bencoded resume files.

import type { ImportedTorrent } from '@skep/wire/agent/import.ts'
import { type Bencode, decode, describeError } from '@skep/wire/bittorrent/bencode.ts'
import { type Contents, METAINFO_LIMITS } from '@skep/wire/bittorrent/contents.ts'
import { type Dictionary, isDictionary, isList } from '@skep/wire/bittorrent/file-names.ts'
import type { TorrentSource } from '../../session/sources.ts'
import { FileLayout } from '../../storage/fs/layout.ts'
import { bitfieldByteLength, setBit } from '../../torrent/state/bitfield.ts'

/** A profile or one of its torrents cannot be read. The message is for the user. */
export class ProfileError extends Error {}

/** A torrent to import. `warning` tells the user about a setting that is not kept. */
export type SavedTorrent = ImportedTorrent & { readonly warning?: string }

export type SavedGoal = Pick<SavedTorrent, 'goal' | 'warning'>

/**
 * Returns the goal of a torrent with a setting that may require it to seed for longer than its limits say.
 */
export function endlessSeeding(setting: string): SavedGoal {
  return {
    // An omitted limit would come from the agent's own goals.
    goal: { ratio: null, seedingSeconds: null, idleSeconds: null },
    warning: `it seeds without limits, because Skep cannot apply its setting ${setting}; set a limit with skep agent goal`,
  }
}

/** The profile of another client. Reading it changes nothing in it. */
export type Profile = {
  readonly clientName: string
  /** The port on which the client accepts peers, or null if it is not known. */
  readonly peerPort: number | null
  readonly folderByCategory: ReadonlyMap<string, string | null>
  /** The torrents in queue order, as far as the client stores it. `read` throws if one cannot be read. */
  readonly torrents: readonly { readonly id: string; readonly read: () => SavedTorrent }[]
}

/** Clients store times in whole seconds, and may write their last blocks just after a download completes. */
const COMPLETION_TIME_TOLERANCE_MS = 2000

/**
 * Returns the latest modification time of a file that the client can have written or checked. Clients do not
 * notice edits of a file that they seed, so the time at which they last saved says nothing about such a file.
 */
export function lastKnownWriteAt(completedAt: number | null, savedAtMs: number): number {
  return Math.ceil(Math.min(savedAtMs, (completedAt ?? Infinity) + COMPLETION_TIME_TOLERANCE_MS))
}

/** Tells whether the client has a piece. Null if the format of its saved progress is unknown. */
export type PieceTest = ((piece: number) => boolean) | null

export type Progress = Pick<ImportedTorrent, 'files' | 'pieces'> & {
  readonly isComplete: boolean
  /** False if all files must be hashed. */
  readonly isTrusted: boolean
}

export const NO_PROGRESS: Progress = { files: [], pieces: '', isComplete: false, isTrusted: true }

/**
 * Returns a torrent's progress. If the format is unknown, a torrent with a completion time should have
 * all pieces. Hashing then takes a difference for the user's edit, not for a gap that may be overwritten.
 */
export function progressOf(
  contents: Contents,
  files: Progress['files'],
  hasPiece: PieceTest,
  completedAt: number | null,
): Progress {
  const have = new Uint8Array(bitfieldByteLength(contents.piecesCount))
  for (let piece = 0; piece < contents.piecesCount; piece++)
    if (hasPiece === null ? completedAt !== null : hasPiece(piece)) setBit(have, piece)
  const layout = new FileLayout(contents)
  const isComplete =
    have.some(Boolean) &&
    files.every(({ priority }, file) => priority === 'skip' || layout.hasAllPiecesOfFile(file, have))
  return { files, pieces: have.toBase64(), isComplete, isTrusted: hasPiece !== null }
}

export function commandSourceOf({ file, link }: TorrentSource): ImportedTorrent['source'] {
  return file === null
    ? { kind: 'magnet', magnet: link! }
    : { kind: 'torrent', torrent: file.bytes.toBase64() }
}

/** Decodes a resume file. Throws `ProfileError` unless it is a bencoded dictionary. */
export function decodeResumeFile(bytes: Uint8Array): Dictionary {
  const decoded = decode(bytes, METAINFO_LIMITS)
  if (decoded.ok && isDictionary(decoded.value)) return decoded.value
  throw new ProfileError(
    `its resume file is damaged: ${decoded.ok ? 'not a dictionary' : describeError(decoded)}`,
  )
}

// Each of these functions returns an empty value if a field is missing or has another type.
export function asList(value: Bencode | undefined): readonly Bencode[] {
  return isList(value) ? value : []
}

export function asBytes(value: Bencode | undefined): Uint8Array {
  return value instanceof Uint8Array ? value : new Uint8Array(0)
}

export function asText(value: Bencode | undefined): string {
  return Buffer.from(asBytes(value)).toString()
}

export function asTexts(value: Bencode | undefined): string[] {
  return asList(value).map(asText).filter(Boolean)
}

export function asCount(value: Bencode | undefined): number {
  return typeof value === 'number' ? Math.max(0, value) : 0
}

/** Converts Unix time in seconds to milliseconds. */
export function asTime(value: Bencode | undefined): number | null {
  return asCount(value) * 1000 || null
}

/** Returns a rate limit in bytes per second that the agent accepts, or null for no limit. */
export function asRateLimit(value: Bencode | undefined): number | null {
  return asCount(value) === 0 ? null : Math.max(1024, asCount(value))
}

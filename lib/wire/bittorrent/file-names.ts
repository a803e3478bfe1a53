// Decodes the names in a torrent to text, without guessing encodings. Names stay as the torrent spells them:
// they may be `..` or contain `/`. agent/storage/fs/names.ts makes them safe to use on disk.

import { type Bencode, latin1 } from './bencode.ts'

/** An invalid torrent. The message is shown to users. */
export class InvalidTorrentError extends Error {}

export type Dictionary = ReadonlyMap<string, Bencode>

export function isList(value: Bencode | undefined): value is readonly Bencode[] {
  return Array.isArray(value)
}

export function isDictionary(value: Bencode | undefined): value is Dictionary {
  return value instanceof Map
}

/** Maximum length of an encoding label. */
const MAX_LABEL_BYTES = 40

/** The name of a file whose path has only empty components, as in libtorrent. */
const UNNAMED_FILE = '_'

type TextDecoder = InstanceType<typeof TextDecoder>

const strictUtf8Decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
const lenientUtf8Decoder = new TextDecoder('utf-8', { ignoreBOM: true })

export type NameDecoder = {
  /** `name` of an info dictionary; undefined if it is missing or empty. */
  readonly torrentName: (info: Dictionary) => string | undefined
  /**
   * `path` of a v1 file, without empty components. `field` names the file in errors. Throws
   * `InvalidTorrentError`.
   */
  readonly filePath: (file: Dictionary, field: string) => readonly string[]
  /** Decodes a key of the v2 file tree. */
  readonly treeKey: (key: string) => string
}

/**
 * Returns the name decoders. `encoding` applies to names that are not valid UTF-8. A `.utf-8` variant of a
 * field takes precedence.
 */
export function nameDecoderFor(encoding: string): NameDecoder {
  let other: TextDecoder | null | undefined
  let previousPath: readonly string[] = []
  const textOf = (bytes: Uint8Array): string => {
    const text = decodeStrictly(strictUtf8Decoder, bytes)
    if (text !== undefined) return text
    other ??= decoderForEncoding(encoding)
    return (other === null ? undefined : decodeStrictly(other, bytes)) ?? lenientUtf8Decoder.decode(bytes)
  }
  return {
    torrentName(info) {
      const name = [info.get('name.utf-8'), info.get('name')].find(isNonEmptyString)
      return name && textOf(name)
    },
    filePath(file, field) {
      const path = [file.get('path.utf-8'), file.get('path')].filter(isList).find(({ length }) => length > 0)
      if (path === undefined)
        throw invalidFieldError(`${field}.path`, file.get('path'), 'a non-empty list of strings')
      const invalidIndex = path.findIndex((component) => !(component instanceof Uint8Array))
      if (invalidIndex >= 0)
        throw invalidFieldError(`${field}.path[${invalidIndex}]`, path[invalidIndex], 'a string')
      // Most files are in the same directory as the previous one, and can share its strings.
      const components = path.filter(isNonEmptyString).map((bytes, i) => {
        const name = textOf(bytes)
        return name === previousPath[i] ? previousPath[i] : name
      })
      previousPath = components
      return components.length > 0 ? components : [UNNAMED_FILE]
    },
    treeKey: (key) =>
      /[^\0-\x7f]/.test(key) ? textOf(Uint8Array.from(key, (byte) => byte.charCodeAt(0))) : key,
  }
}

function isNonEmptyString(value: Bencode | undefined): value is Uint8Array {
  return value instanceof Uint8Array && value.length > 0
}

/** The error for a field that is missing or has the wrong type or value. */
export function invalidFieldError(
  field: string,
  value: Bencode | undefined,
  expected: string,
): InvalidTorrentError {
  return new InvalidTorrentError(`${field} is ${describeValue(value)}; expected ${expected}`)
}

function describeValue(value: Bencode | undefined): string {
  if (value === undefined) return 'missing'
  if (value instanceof Uint8Array) return `a string of ${value.length} bytes`
  if (isList(value)) return value.length === 0 ? 'an empty list' : 'a list'
  return isDictionary(value) ? 'a dictionary' : String(value)
}

function decodeStrictly(decoder: TextDecoder, bytes: Uint8Array): string | undefined {
  try {
    return decoder.decode(bytes)
  } catch {
    return undefined
  }
}

function decoderForEncoding(encoding: string): TextDecoder | null {
  try {
    return new TextDecoder(encoding, { fatal: true })
  } catch {
    return null
  }
}

/** Returns the label in a .torrent's `encoding` field, or an empty string. */
export function readEncodingLabel(label: Bencode | undefined): string {
  return label instanceof Uint8Array ? latin1(label.subarray(0, MAX_LABEL_BYTES)) : ''
}

/** Decodes a UTF-8 string. Returns undefined if it is missing, empty or invalid. */
export function tryDecodeUtf8(bytes: Bencode | undefined): string | undefined {
  return bytes instanceof Uint8Array && bytes.length > 0
    ? decodeStrictly(strictUtf8Decoder, bytes)
    : undefined
}

// Parses access lists with one entry per line. An entry is an info_hash (hex, base32 or magnet link) or a
// network, and `#` starts a comment. One invalid line rejects the whole list, so that a typo cannot silently
// drop an entry.

import { createHash } from 'node:crypto'
import { readInfoHash } from '@skep/wire/bittorrent/info-hash.ts'
import { parseNetwork } from '@skep/wire/net/network.ts'

export { readInfoHash }

/** Maximum number of invalid lines that are reported individually. The rest are only counted. */
const MAX_REPORTED_ERRORS = 10

export type AccessListEntries = {
  /** The entries, 20 bytes each, sorted and deduplicated. */
  readonly packedEntries: Uint8Array
  readonly entryCount: number
  /**
   * SHA-256 of the packed entries, in hex. It is independent of the file's comments, order and encoding of
   * entries.
   */
  readonly sha256Hex: string
}

export type ListParseResult =
  | { readonly ok: true; readonly entries: AccessListEntries }
  | { readonly ok: false; readonly errors: readonly string[] }

/** The type of entry that an access list contains: info_hashes or networks. */
export type ListEntryType = {
  /** Parses an entry into 40 hex digits. Returns null if the text is not a valid entry. */
  readonly parseToHex: (text: string) => string | null
  readonly descriptionForErrors: string
}
export const INFO_HASH_ENTRY_TYPE: ListEntryType = {
  parseToHex: readInfoHash,
  descriptionForErrors: 'an info_hash',
}
export const NETWORK_ENTRY_TYPE: ListEntryType = {
  parseToHex: (text) => {
    const network = parseNetwork(text)
    return network === null ? null : Buffer.from(network).toString('hex')
  },
  descriptionForErrors: 'a network such as 192.0.2.0/24',
}

export function parseAccessList(text: string, entryType = INFO_HASH_ENTRY_TYPE): ListParseResult {
  const found = new Set<string>()
  const errors: string[] = []
  let invalidLines = 0
  text.split('\n').forEach((line, index) => {
    const entry = line.replace(/#.*$/, '').trim()
    if (entry === '') return
    const hash = entryType.parseToHex(entry)
    if (hash !== null) found.add(hash)
    else if (++invalidLines <= MAX_REPORTED_ERRORS)
      errors.push(`line ${index + 1}: ${quoteTruncated(entry)} is not ${entryType.descriptionForErrors}`)
  })
  if (invalidLines > MAX_REPORTED_ERRORS) errors.push(`and ${invalidLines - MAX_REPORTED_ERRORS} more`)
  return invalidLines > 0 ? { ok: false, errors } : { ok: true, entries: buildAccessList([...found]) }
}

/** Builds a sorted, deduplicated list from entries of 40 hex digits each. */
export function buildAccessList(hex: readonly string[]): AccessListEntries {
  const sorted = [...new Set(hex)].sort()
  const packedEntries = Buffer.from(sorted.join(''), 'hex')
  return {
    packedEntries,
    entryCount: sorted.length,
    sha256Hex: createHash('sha256').update(packedEntries).digest('hex'),
  }
}

const quoteTruncated = (text: string): string =>
  JSON.stringify(text.length > 60 ? `${text.slice(0, 57)}...` : text)

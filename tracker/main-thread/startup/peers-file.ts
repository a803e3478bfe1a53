// Parses and watches `--peers-file`: a JSON array of replica addresses, or of objects with an address and a
// name. Any listed replica with the same network key introduces this one to the other members. A file with
// any error is rejected as a whole, and the previous contents stay active.

import { parseMemberAddress } from '../../consensus/directory/directory.ts'
import { openWatchedFile } from './watched-file.ts'

/** Maximum number of addresses in the file. */
const MAX_REPLICA_ADDRESSES = 64
const MAX_PEERS_FILE_BYTES = 64 * 1024

/** Returns the `host:port` addresses in the file. Throws an error that names the problem and its position. */
export function parsePeersFile(text: string, path: string): readonly string[] {
  const fail = (problem: string): never => {
    throw new Error(`peers file ${path}: ${problem}`)
  }
  let all: unknown
  try {
    all = JSON.parse(text)
  } catch (error) {
    return fail(`invalid JSON: ${(error as Error).message}`)
  }
  if (!Array.isArray(all)) return fail('expected an array such as ["10.0.0.1:5560", "10.0.0.2:5560"]')
  if (all.length === 0) return fail('the array is empty: at least one address is needed')
  if (all.length > MAX_REPLICA_ADDRESSES)
    return fail(`the array has ${all.length} entries, but the limit is ${MAX_REPLICA_ADDRESSES}`)
  const addresses = all.map((entry: unknown, i) =>
    parseEntry(entry, (problem) => fail(`entry ${i + 1}: ${problem}`)),
  )
  const duplicate = addresses.findIndex((address, i) => addresses.indexOf(address) !== i)
  return duplicate < 0 ? addresses : fail(`entry ${duplicate + 1}: ${addresses[duplicate]} is listed twice`)
}

function parseEntry(entry: unknown, fail: (problem: string) => never): string {
  const quote = (value: unknown): string => JSON.stringify(value)?.slice(0, 80) ?? 'nothing'
  if (typeof entry === 'string')
    return parseMemberAddress(entry) === null
      ? fail(`${quote(entry)} is not a valid address: expected the host:port of a replica`)
      : entry
  if (typeof entry !== 'object' || entry === null || Array.isArray(entry))
    return fail(`${quote(entry)} is neither "host:port" nor {"name": ..., "address": "host:port"}`)
  const { address, name, ...rest } = entry as Record<string, unknown>
  const unknownField = Object.keys(rest)[0]
  if (unknownField !== undefined)
    return fail(`unknown field ${quote(unknownField)}: expected "name" or "address"`)
  // The "name" field is only a note for people who read the file. Each replica reports its own name.
  if (name !== undefined && typeof name !== 'string')
    return fail(`"name" must be a string, not ${quote(name)}`)
  if (typeof address !== 'string') return fail('"address" is required: the host:port of a replica')
  return parseEntry(address, fail)
}

/**
 * Reads the peers file and watches it for changes. Returns null if `path` is null. Rejects with
 * ReplicaFailed.
 */
export async function openPeersFile(path: string | null, signal: AbortSignal) {
  if (path === null) return null
  return await openWatchedFile(
    'peers file',
    path,
    MAX_PEERS_FILE_BYTES,
    (text) => parsePeersFile(text, path),
    signal,
  )
}

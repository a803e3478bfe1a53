// Divides the open file limit among the HTTP port, its WebSockets and the rest of the process.

import { readFileSync } from 'node:fs'

const MIN_RESERVED_FILES = 1000
const [MIN_RESERVED_SHARE, MAX_RESERVED_SHARE] = [1 / 20, 1 / 4]

/** Numbers of file descriptors. All are Infinity if the limit is unknown. */
export type OpenFileShares = {
  /** For the Raft log, snapshots, other replicas, the control API and the health port. */
  readonly reserved: number
  /** For HTTP connections and WebSockets together. */
  readonly httpPort: number
  /** The part of `httpPort` that WebSockets may use. As many files as `reserved` remain for HTTP. */
  readonly webSockets: number
}

export function openFileShares(limit = readOpenFileLimit()): OpenFileShares {
  if (!Number.isFinite(limit)) return { reserved: limit, httpPort: limit, webSockets: limit }
  const reserved = Math.ceil(
    Math.min(limit * MAX_RESERVED_SHARE, Math.max(MIN_RESERVED_FILES, limit * MIN_RESERVED_SHARE)),
  )
  return { reserved, httpPort: limit - reserved, webSockets: limit - 2 * reserved }
}

function readOpenFileLimit(): number {
  try {
    return Number(/^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))![1])
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

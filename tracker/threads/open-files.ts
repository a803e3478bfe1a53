// The number of file descriptors that HTTP clients may hold.

import { readFileSync } from 'node:fs'

/** The rest of the open file limit is for the Raft log, snapshots, other replicas and the control API. */
const HTTP_SHARE_OF_OPEN_FILES = 3 / 4

/** Returns the number of HTTP connections that the open file limit allows, or Infinity if it is unknown. */
export function httpConnectionsWithinFileLimit(): number {
  try {
    const [, limit] = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'utf8'))!
    return Math.floor(Number(limit) * HTTP_SHARE_OF_OPEN_FILES)
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

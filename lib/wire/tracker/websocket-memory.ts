// The memory that a replica needs for WebSockets (docs/performance/sizing.md). The tracker derives its limit
// from the memory, and the operator derives its memory request from the limit.

/** The number of WebSockets that the memory overhead of every replica covers. */
export const BASE_WEBSOCKET_COUNT = 2000
export const MAX_WEBSOCKET_LIMIT = 1_000_000

/** Returns the bytes that `count` WebSockets need in addition to the replica's overhead. */
export function extraMemoryBytesFor(count: number, hasTls: boolean): number {
  return Math.max(0, count - BASE_WEBSOCKET_COUNT) * bytesPerWebSocket(hasTls)
}

/** Returns how many WebSockets fit if the replica has `extraBytes` in addition to its table and overhead. */
export function webSocketCountWithin(extraBytes: number, hasTls: boolean): number {
  return BASE_WEBSOCKET_COUNT + Math.floor(Math.max(0, extraBytes) / bytesPerWebSocket(hasTls))
}

/** Returns the allowance for a browser with one torrent. */
function bytesPerWebSocket(hasTls: boolean): number {
  return (hasTls ? 80 : 32) * 1024
}

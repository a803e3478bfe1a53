// The buffer size and timeouts of a client's socket, on the main thread and in the TLS workers.

/** Number of response bytes that Node buffers for a client before backpressure applies. */
export const WRITE_HIGH_WATER_MARK_BYTES = 4096
export const SOCKET_OPTIONS = { allowHalfOpen: true, highWaterMark: WRITE_HIGH_WATER_MARK_BYTES }
/** Timeout for a PROXY protocol header, a TLS handshake and a rejected WebSocket, in milliseconds. */
export const HANDSHAKE_TIMEOUT_MS = 10_000
/**
 * Time limit for a new connection to send something, and for a request to arrive completely, in milliseconds.
 */
export const REQUEST_ARRIVAL_TIMEOUT_MS = 10_000
/** Time limit for a client to read its responses, in milliseconds. */
export const UNREAD_RESPONSE_TIMEOUT_MS = 30_000
/** Time limit for a client to close its side after the last response, in milliseconds. */
export const CLIENT_CLOSE_TIMEOUT_MS = 2000

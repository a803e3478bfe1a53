// Failure messages for WebSocket clients.

export const RATE_LIMITED_MESSAGE = 'rate limit exceeded for your address: try again in a few minutes'
export const CANNOT_STORE = 'tracker cannot store this now, try again'
export const REQUEST_EXPIRED = 'tracker did not read this request in time, try again'
export const COMMIT_TIMED_OUT = 'tracker could not store this in time'

export const SHARD_UNAVAILABLE = 'the shard of this torrent is unavailable, try again'

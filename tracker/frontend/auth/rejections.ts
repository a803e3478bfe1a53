// Result codes of request authentication, and the failure messages that clients receive for them.

export const ADMITTED = 0
export const MISSING = 1
export const INVALID = 2
export const WRONG_TORRENT = 3
export const PASSKEY_PEER_LIMIT = 4
export const BAD_SIGNATURE = 5
export const CLOCK_SKEW = 6
export const REPLAYED = 7
export const TOO_MANY_SIGNED = 8
/**
 * A UDP request has no passkey: the client does not send the tracker URL (BEP 41), or the request is a
 * scrape.
 */
export const MISSING_OVER_UDP = 9

/** Failure messages, indexed by result code. */
export const AUTH_FAILURE_MESSAGES: readonly string[] = [
  '',
  'this tracker needs a passkey: ask its owner for a personal announce URL',
  'this passkey is not valid (any more)',
  'this passkey is for another torrent',
  'too many peers with this passkey',
  'this signature is not valid: the client key was revoked, or is not of this tracker',
  'this request was signed at another time: the clocks of signer and tracker differ by over two minutes',
  'this signed request was answered before: each needs a nonce of its own',
  'too many signed requests at once: try again in two minutes',
  'this tracker needs a passkey, which your client sends by HTTP only: use your personal http:// announce URL',
]

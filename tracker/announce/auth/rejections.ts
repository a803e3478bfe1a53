// Result codes of request authentication, and the failure messages that clients receive for them.

export const AUTH_ACCEPTED = 0
export const MISSING_CREDENTIAL = 1
export const INVALID_CREDENTIAL = 2
export const PASSKEY_FOR_OTHER_TORRENT = 3
export const PASSKEY_PEER_LIMIT_REACHED = 4
export const BAD_SIGNATURE = 5
export const SIGNATURE_CLOCK_SKEW_TOO_LARGE = 6
export const REPLAYED_NONCE = 7
export const TOO_MANY_SIGNED_REQUESTS = 8
/**
 * A UDP request has no passkey: the client does not send the tracker URL (BEP 41), or the request is a
 * scrape.
 */
export const PASSKEY_NOT_SENT_OVER_UDP = 9
export const DOWNLOAD_NOT_ALLOWED = 10
export const CLIENT_NOT_ALLOWED = 11

/** Failure messages, indexed by result code. */
export const AUTH_FAILURE_MESSAGES: readonly string[] = [
  '',
  'passkey required: ask the tracker operator for a personal announce URL',
  'passkey is invalid, expired or revoked',
  'passkey is not valid for this torrent',
  'too many peers with this passkey',
  'invalid signature: the client key is revoked, expired or unknown to this tracker',
  "signature timestamp is off by more than two minutes: check the client's and the tracker's clock",
  'replayed request: each signed request needs a new nonce',
  'too many signed requests: try again in two minutes',
  'passkey required, but your client does not send it over UDP: use your personal http:// announce URL',
  'your passkey may seed but not download: check your account on the site',
  'your client is not allowed on this tracker: use another client or version',
]

// The results of request authentication, and the failure messages that clients receive for them.

export const AUTH_FAILURE_MESSAGES = {
  'missing credential': 'passkey required: ask the tracker operator for a personal announce URL',
  'invalid credential': 'passkey is invalid, expired or revoked',
  'other torrent': 'passkey is not valid for this torrent',
  'peer limit': 'too many peers with this passkey',
  'bad signature': 'invalid signature: the client key is revoked, expired or unknown to this tracker',
  'clock skew':
    "signature timestamp is off by more than two minutes: check the client's and the tracker's clock",
  'replayed nonce': 'replayed request: each signed request needs a new nonce',
  'too many nonces': 'too many signed requests: try again in two minutes',
  // The client does not send the tracker URL (BEP 41), or the request is a scrape.
  'no passkey over UDP':
    'passkey required, but your client does not send it over UDP: use your personal http:// announce URL',
  'download denied': 'your passkey may seed but not download: check your account on the site',
  'client denied': 'your client is not allowed on this tracker: use another client or version',
}

export type AuthFailure = keyof typeof AUTH_FAILURE_MESSAGES
export type AuthResult = 'accepted' | AuthFailure
/** A forwarded response carries a failure's position in this list, so add new ones at the end. */
export const AUTH_FAILURES = Object.keys(AUTH_FAILURE_MESSAGES) as readonly AuthFailure[]

// Authenticates control API requests from their headers, before the body is read. Rejects requests without a
// valid token, and cross-origin or DNS rebinding requests from browsers.

import { isIP } from 'node:net'
import { INVALID_TOKEN_CAUSES } from '../../frontend/rpc/permissions.ts'
import type { VerifiedToken } from './tokens.ts'

export type AuthHeaders = {
  readonly authorization?: string | undefined
  /** The `Host` header, or `:authority` in HTTP/2. */
  readonly host?: string | undefined
  readonly origin?: string | undefined
}

export type AuthRejection = {
  readonly kind: 'refused'
  readonly httpStatus: number
  readonly connectCode: string
  readonly message: string
  /** True if a token was presented but is not valid. */
  readonly isInvalidToken: boolean
}

/** Authentication result. `public`: the path needs no token. `authenticated`: a valid token was presented. */
export type AuthResult =
  | AuthRejection
  | { readonly kind: 'public' }
  | { readonly kind: 'authenticated'; readonly token: VerifiedToken }

/**
 * Protects against DNS rebinding, in which a page on evil.example resolves its own name to 127.0.0.1 and
 * reaches this port with `Host: evil.example`. Allows only IP addresses, localhost, `names`, and those names
 * in the domains `local` and `cluster.local`, which nobody can register. A name such as `*.example.org`
 * matches one label.
 */
export function isHostAllowed(host: string | undefined, names: readonly string[]): boolean {
  const name = hostNameOfHeader(host)
  if (name === null) return false
  if (isIP(name) !== 0 || name === 'localhost') return true
  const candidates = [name, name.replace(/(\.cluster)?\.local$/, ''), name.replace(/^[^.]+/, '*')]
  return names.some((allowed) => candidates.includes(allowed.toLowerCase()))
}

/**
 * Authenticates a request. `find` looks up a token. `names` are the allowed host names. `isPublic` is true
 * for a path that needs no token, such as /health.
 */
export function authenticate(
  headers: AuthHeaders,
  find: (token: string) => VerifiedToken | null,
  names: readonly string[],
  isPublic: boolean,
): AuthResult {
  if (!isHostAllowed(headers.host, names))
    return authRejection(
      403,
      'permission_denied',
      "the Host header does not name this replica; use the replica's IP address, or add the name to its --control-names",
    )
  if (headers.origin !== undefined && !isHostAllowed(headers.origin.replace(/^\w+:\/\//, ''), names))
    return authRejection(403, 'permission_denied', 'cross-origin requests to the control API are not allowed')
  if (isPublic) return { kind: 'public' }
  const provided = parseBearerToken(headers.authorization)
  if (provided === null)
    return authRejection(
      401,
      'unauthenticated',
      'the control API requires a token (Authorization: Bearer TOKEN)',
    )
  const token = find(provided)
  return token === null
    ? authRejection(401, 'unauthenticated', `invalid token: ${INVALID_TOKEN_CAUSES}`, true)
    : { kind: 'authenticated', token }
}

function authRejection(
  httpStatus: number,
  connectCode: string,
  message: string,
  isInvalidToken = false,
): AuthRejection {
  return {
    kind: 'refused',
    httpStatus,
    connectCode,
    message,
    isInvalidToken,
  }
}

/** Returns the bearer token of an `Authorization` header, or null if there is none. */
export function parseBearerToken(authorization: string | undefined): string | null {
  return /^Bearer +(\S+)$/i.exec(authorization ?? '')?.[1] ?? null
}

/** Returns the host name of a Host header without port or brackets, or null if it is malformed. */
function hostNameOfHeader(host: string | undefined): string | null {
  const match = /^(?:\[([0-9a-f:.]+)\]|([^:/\s[\]]+))(?::\d{1,5})?$/i.exec(host ?? '')
  // Connect builds a URL from the header.
  if (match === null || !URL.canParse(`http://${host}`)) return null
  return (match[1] ?? match[2]!).toLowerCase().replace(/\.$/, '')
}

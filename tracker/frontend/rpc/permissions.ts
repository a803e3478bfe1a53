// Authorization rules for the Tracker RPCs, and the errors for unauthorized callers. The code that starts the
// front end supplies the token verification.

import { Code, ConnectError } from '@connectrpc/connect'
import type { Settings } from '../../swarm/table/settings.ts'

/**
 * What a call's token permits. `anonymous`: no token. `read`: listing swarms. `write`: also publishing and
 * replacing publications. `invalid`: the token is invalid. `rateLimited`: it is invalid, and the address has
 * exceeded its limit of invalid tokens.
 */
export type RpcPermission = (typeof RPC_PERMISSIONS)[number]
export const RPC_PERMISSIONS = ['anonymous', 'read', 'write', 'invalid', 'rateLimited'] as const

/** A replica checks tokens against its own copy of the state, which can be behind the leader's. */
export const INVALID_TOKEN_CAUSES =
  'it was revoked, has expired, belongs to another cluster, or has not reached this replica yet'

/** The message of the `unavailable` error for a token that the replica cannot judge. */
export const TOKENS_OUTDATED_MESSAGE =
  "this replica has not read the cluster's latest tokens yet; try again, or call another replica"

const AUTH_HEADER_EXAMPLE = 'authorization: Bearer TOKEN'
const READ_TOKEN_HINT = `${AUTH_HEADER_EXAMPLE}; skep ctl token prints a read-only token`

export function mayRead(permission: RpcPermission): boolean {
  return permission === 'read' || permission === 'write'
}

/** Always throws the ConnectError that explains why the caller may not list swarms. */
export function throwReadDenied(permission: RpcPermission): never {
  assertValidToken(permission)
  throw new ConnectError(`listing swarms requires a token (${READ_TOKEN_HINT})`, Code.Unauthenticated)
}

/** Throws a ConnectError if the caller presented an invalid token. */
function assertValidToken(permission: RpcPermission): void {
  if (permission === 'invalid')
    throw new ConnectError(`invalid token: ${INVALID_TOKEN_CAUSES}`, Code.Unauthenticated)
  if (permission === 'rateLimited')
    throw new ConnectError('too many invalid tokens from your address', Code.ResourceExhausted)
}

/** Throws a ConnectError if the cluster's `publish` setting does not allow this caller. */
export function assertMayPublish(permission: RpcPermission, publish: Settings['publish']): void {
  assertValidToken(permission)
  if (publish === 'nobody')
    throw new ConnectError('publishing is disabled by the cluster setting publish', Code.PermissionDenied)
  if (publish === 'anyone' || permission === 'write') return
  if (permission === 'read')
    throw new ConnectError(
      'this token is read-only: publishing requires the operator role',
      Code.PermissionDenied,
    )
  throw new ConnectError(
    `publishing requires a token with the operator role (cluster setting publish; ${AUTH_HEADER_EXAMPLE})`,
    Code.Unauthenticated,
  )
}

// Checks a caller's role against the table of the control API's methods. An unknown method is denied.

import type { DescMethod } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import type { SlotOwner } from '@skep/runtime/limits/fair-slots.ts'
import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import { keysOf } from '@skep/wire/objects.ts'
import {
  CONTROL_METHODS,
  methodRuleOf,
  ROLES_ASCENDING,
  type Role,
} from '@skep/wire/tracker/control-methods.ts'

/** An authenticated caller. */
export type Caller = {
  /** Token name. Tokens derived from the network key are named `root`. */
  readonly name: string
  readonly role: Role
}

/** Returns the client that a caller's connections and streams from `address` are charged to. */
export function slotOwnerOf({ name, role }: Caller, address: string): SlotOwner {
  return {
    identity: name,
    network: ipNetworkKeyOf(address),
    isAdmin: role === 'admin',
  }
}

export function isRoleAtLeast(role: Role, required: Role): boolean {
  return ROLES_ASCENDING.indexOf(role) >= ROLES_ASCENDING.indexOf(required)
}

/** Returns the names of the methods that a caller's role does not permit, such as `AddToken`. */
export function deniedMethodsOf({ role }: Caller): string[] {
  return keysOf(CONTROL_METHODS).filter((name) => !isRoleAtLeast(role, CONTROL_METHODS[name].role))
}

/** Returns a PermissionDenied error that names the required role, or null if the caller may make the call. */
export function permissionErrorOf({ name, role }: Caller, method: DescMethod): ConnectError | null {
  const required = methodRuleOf(method)?.role
  if (required !== undefined && isRoleAtLeast(role, required)) return null
  return new ConnectError(
    `${method.name} requires the ${required ?? 'admin'} role, but token "${name}" has the ${role} role`,
    Code.PermissionDenied,
  )
}

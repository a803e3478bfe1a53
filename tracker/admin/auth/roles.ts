// The required role of each control API method, and whether it is audited. A method that is missing from the
// table is denied, and roles.test.ts checks that none is missing.

import type { DescMethod } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import type { SlotOwner } from '@skep/runtime/limits/fair-slots.ts'
import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import type { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'

/** Roles in ascending order. Each includes the permissions of the previous ones. */
export const ROLES_ASCENDING = ['reader', 'operator', 'admin'] as const
export type Role = (typeof ROLES_ASCENDING)[number]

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

type MethodAccessRule = {
  readonly requiredRole: Role
  /** True if the call is written to the audit log (tracker/admin/control/audit.ts). */
  readonly isAudited: boolean
}

function unauditedRule(role: Role): MethodAccessRule {
  return { requiredRole: role, isAudited: false }
}

function auditedRule(role: Role): MethodAccessRule {
  return { requiredRole: role, isAudited: true }
}

/** The required role and audit flag of each control API method, by the method's JavaScript name. */
export const METHOD_ACCESS_RULES: { readonly [K in keyof (typeof Cluster)['method']]: MethodAccessRule } = {
  status: unauditedRule('reader'),
  watch: unauditedRule('reader'),
  events: unauditedRule('reader'),
  history: unauditedRule('reader'),
  getSettings: unauditedRule('reader'),
  getConfiguration: unauditedRule('reader'),
  getAccess: unauditedRule('reader'),
  listPasskeys: unauditedRule('reader'),
  listKeys: unauditedRule('reader'),
  readTransfers: unauditedRule('reader'),
  listSessions: unauditedRule('reader'),
  listShards: unauditedRule('reader'),
  locateTorrent: unauditedRule('reader'),

  // The Top call needs the operator role, because it reveals the busiest client networks and torrents.
  top: unauditedRule('operator'),
  changeSettings: auditedRule('operator'),
  changeAccess: auditedRule('operator'),
  deleteSwarm: auditedRule('operator'),
  changeHybridPairs: auditedRule('operator'),
  snapshot: auditedRule('operator'),
  // SaveSnapshot needs the operator role and is audited, because a backup contains all peers.
  saveSnapshot: auditedRule('operator'),
  drain: auditedRule('operator'),
  transferLeadership: auditedRule('operator'),
  // GetPasskey needs the operator role and is audited, because it returns the secret passkey.
  getPasskey: auditedRule('operator'),
  addPasskey: auditedRule('operator'),
  importPasskeys: auditedRule('operator'),
  // Staged rows have no effect until the audited ImportPasskeys call.
  stagePasskeys: unauditedRule('operator'),
  revokePasskey: auditedRule('operator'),
  resetPasskey: auditedRule('operator'),
  rotatePasskeyKey: auditedRule('operator'),
  addKey: auditedRule('operator'),
  revokeKey: auditedRule('operator'),

  promoteMembers: auditedRule('admin'),
  demoteMembers: auditedRule('admin'),
  removeMember: auditedRule('admin'),
  addShards: auditedRule('admin'),
  removeShards: auditedRule('admin'),
  rebalanceShards: auditedRule('admin'),
  cancelMigrations: auditedRule('admin'),
  restoreSwarms: auditedRule('admin'),
  injectFault: auditedRule('admin'),
  stop: auditedRule('admin'),
  start: auditedRule('admin'),
  changeConfiguration: auditedRule('admin'),
  listTokens: unauditedRule('admin'),
  addToken: auditedRule('admin'),
  revokeToken: auditedRule('admin'),
}

export function isRoleAtLeast(role: Role, required: Role): boolean {
  return ROLES_ASCENDING.indexOf(role) >= ROLES_ASCENDING.indexOf(required)
}

/** Returns the names of the methods that a caller's role does not permit, such as `AddToken`. */
export function deniedMethodsOf({ role }: Caller): string[] {
  return Object.entries(METHOD_ACCESS_RULES)
    .filter(([, { requiredRole }]) => !isRoleAtLeast(role, requiredRole))
    .map(([name]) => name[0]!.toUpperCase() + name.slice(1))
}

/** Returns a PermissionDenied error that names the required role, or null if the caller may make the call. */
export function permissionErrorOf({ name, role }: Caller, method: DescMethod): ConnectError | null {
  const required = methodRuleOf(method)?.requiredRole
  if (required !== undefined && isRoleAtLeast(role, required)) return null
  return new ConnectError(
    `${method.name} requires the ${required ?? 'admin'} role, but token "${name}" has the ${role} role`,
    Code.PermissionDenied,
  )
}

/** Returns the required role and audit flag of a control API method, or undefined for an unknown method. */
export function methodRuleOf({ localName }: DescMethod): MethodAccessRule | undefined {
  return (METHOD_ACCESS_RULES as Readonly<Record<string, MethodAccessRule | undefined>>)[localName]
}

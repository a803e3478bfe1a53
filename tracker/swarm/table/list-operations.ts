// What each operation does to an access list: the allow list, the deny list or the denied networks. A list
// that is off keeps its entries.

import type { ACCESS_OPERATIONS } from '../records/entry.ts'

export type AccessOperation = (typeof ACCESS_OPERATIONS)[number]
export type ListStatus = { readonly active: boolean; readonly entries: number }

/** Whether the entries of an operation are added to the list, removed from it or replace it. */
export const EFFECT_ON_ENTRIES = {
  // These turn the list on. `add` does so only if the list is empty.
  replace: 'replace',
  activate: 'add',
  add: 'add',
  // These leave the list on or off. `remove` turns a deny list off with its last entry.
  fill: 'replace',
  insert: 'add',
  delete: 'remove',
  remove: 'remove',
  // These have no entries, and turn the list off.
  deactivate: 'add',
  clear: 'replace',
} as const satisfies Record<AccessOperation, string>

/** True if a list is on after an operation. `deniesNothing` is true if that leaves a deny list empty. */
export function isActiveAfter(
  operation: AccessOperation,
  before: ListStatus,
  deniesNothing = false,
): boolean {
  if (operation === 'deactivate' || operation === 'clear') return false
  if (operation === 'remove' && deniesNothing) return false
  if (operation === 'add' && before.entries === 0) return true
  return before.active || operation === 'replace' || operation === 'activate'
}

// Member numbers (`--id`): small, user-visible identifiers, distinct from the random Raft ID. A number is
// derived from the member's name unless the directory stores another one. All members therefore agree on it,
// and it survives restarts and replacement under the same name. tracker/consensus/membership/renumber.ts
// decides changes.

import type { Member } from './directory.ts'

/** Maximum member number (`--id`). */
export const MAX_MEMBER_NUMBER = 65_535

/**
 * Returns the name's trailing number plus one: 1 for r0, 3 for skep-2. Returns 0 if there is none or it is
 * too large.
 */
export function numberFromName(name: string): number {
  const number = Number(/\d+$/.exec(name)?.[0] ?? Number.NaN) + 1
  return number <= MAX_MEMBER_NUMBER ? number : 0
}

/** Compares names in natural order, so that r9 sorts before r10. */
export function compareNamesNaturally(a: { readonly name: string }, b: { readonly name: string }): number {
  return (
    a.name.localeCompare(b.name, 'en', { numeric: true }) || (a.name < b.name ? -1 : a.name > b.name ? 1 : 0)
  )
}

/**
 * Returns each member's number by ID: the one in the directory, else the one derived from its name, else the
 * lowest free one. A member and its replacement of the same name share a number. A member whose name is not
 * known yet gets 0.
 */
export function memberNumbersOf(members: readonly Member[]): ReadonlyMap<number, number> {
  const numbers = new Map<string, number>([['', 0]])
  const named = [...members].sort(compareNamesNaturally)
  for (const { name, number } of named) if (number !== undefined) numbers.set(name, number)
  const unassigned = named.filter((m) => !numbers.has(m.name))
  for (const { name } of unassigned) {
    const number = numberFromName(name)
    if (number > 0 && !isMemberNumberTaken(numbers, number)) numbers.set(name, number)
  }
  for (const { name } of unassigned)
    if (!numbers.has(name)) numbers.set(name, lowestFreeMemberNumber([...numbers.values()]))
  return new Map(members.map((m) => [m.id, m.number ?? numbers.get(m.name)!]))
}

function isMemberNumberTaken(numbers: ReadonlyMap<string, number>, number: number): boolean {
  return [...numbers.values()].includes(number)
}

export function lowestFreeMemberNumber(taken: readonly number[]): number {
  let number = 1
  while (taken.includes(number)) number++
  return number
}

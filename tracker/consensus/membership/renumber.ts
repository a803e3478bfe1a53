// Assigns member numbers (see tracker/consensus/directory/numbers.ts). A member gets the number that it
// requests with `--id`, unless a recently active member holds it. The leader proposes the result. Differently
// named members never share a number.

import { encodeConfChangeContext, type Member } from '../directory/directory.ts'
import {
  compareNamesNaturally,
  lowestFreeMemberNumber,
  memberNumbersOf,
  numberFromName,
} from '../directory/numbers.ts'
import { type ClusterView, isAlive, isVoter, type MembershipStep } from './view.ts'

/**
 * A member that has been unreachable for this long loses its member number (`--id`) to one that requests it.
 */
const MEMBER_NUMBER_RESERVATION_MS = 600_000

export function numberTakenMessage(number: number, holder: string, name: string): string {
  return `ID ${number} is already used by ${holder}: start ${name} with another --id, or without --id`
}

/**
 * Returns true if the member was active recently enough to keep its member number (`--id`). One that this
 * leader has never heard from keeps it, because the length of its absence is unknown.
 */
function isNumberReserved(v: ClusterView, id: number): boolean {
  return (
    id === v.selfId ||
    (v.msSinceContact.get(id) ?? 0) <= Math.max(MEMBER_NUMBER_RESERVATION_MS, v.deadAfterSilenceMs)
  )
}

/**
 * Returns the number field for a new member's record, or an error message if the requested number is taken.
 */
export function numberForNewMember(
  v: ClusterView,
  name: string,
  desired: number,
): { readonly number?: number } | string {
  const now = memberNumbersOf(v.directory.members)
  const others = v.directory.members.filter((m) => m.name !== name)
  const holder = others.find((m) => now.get(m.id) === desired && isNumberReserved(v, m.id))
  if (desired > 0 && holder !== undefined) return numberTakenMessage(desired, holder.name, name)
  const sameName = v.directory.members.find((m) => m.name === name)
  const taken = others.map((m) => now.get(m.id)!)
  const candidates = [desired, sameName === undefined ? 0 : now.get(sameName.id)!, numberFromName(name)]
  // If a long-unreachable member holds the requested number, the number is reassigned later, when the new
  // member requests it in its status report.
  return { number: candidates.find((n) => n > 0 && !taken.includes(n)) ?? lowestFreeMemberNumber(taken) }
}

/**
 * Returns the change that gives members their requested numbers where possible, or null if none is needed.
 */
export function planMemberRenumbering(v: ClusterView): MembershipStep | null {
  const { members } = v.directory
  const next = resolveNumberRequests(v)
  const updated = members.flatMap((m): Member[] => {
    const number = next.get(m.id)!
    return number === (m.number ?? numberFromName(m.name)) || number === 0 ? [] : [{ ...m, number }]
  })
  const first = updated[0]
  if (first === undefined) return null
  // Re-add a member in its current role, so that the configuration change only delivers the new member
  // numbers in its context.
  const type = isVoter(v, first.id) ? 'add-voter' : 'add-learner'
  return {
    kind: 'change',
    change: {
      steps: [{ type, id: first.id }],
      transition: 'auto',
      context: encodeConfChangeContext(updated),
    },
    message: [...updated]
      .sort(compareNamesNaturally)
      .map((m) => `${m.name} now has ID ${m.number}`)
      .join(', '),
  }
}

/** Returns each member's number after resolving all requests. Two members may swap numbers. */
function resolveNumberRequests(v: ClusterView): ReadonlyMap<number, number> {
  const members = [...v.directory.members].sort(compareNamesNaturally)
  const now = memberNumbersOf(members)
  const next = new Map(
    members.map((m) => [m.id, (isAlive(v, m.id) && v.desiredNumbers.get(m.id)) || now.get(m.id)!]),
  )
  const stays = (m: Member): boolean => next.get(m.id) === now.get(m.id)
  const rivals = (m: Member): Member[] =>
    members.filter((o) => o.name !== m.name && next.get(o.id) === next.get(m.id))
  // A member keeps its old number if another one retains the requested number or an earlier name requests it
  // too. Each iteration reverts one more member, so the loop ends.
  const loses = (m: Member): boolean =>
    !stays(m) &&
    rivals(m).some((o) => (stays(o) ? isNumberReserved(v, o.id) : compareNamesNaturally(o, m) < 0))
  for (let m = members.find(loses); m !== undefined; m = members.find(loses)) next.set(m.id, now.get(m.id)!)
  for (const m of members)
    if (stays(m) && rivals(m).some((o) => !stays(o)))
      next.set(m.id, lowestFreeMemberNumber([...next.values()]))
  return next
}

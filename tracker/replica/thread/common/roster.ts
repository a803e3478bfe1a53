// Derives the members' names, user-visible numbers and leadership preference from the member directory.

import { nameOf } from '../../directory/directory.ts'
import type { MembersMachine } from '../../directory/members-machine.ts'
import {
  compareNamesNaturally,
  MEMBER_NUMBERS_MIN_VERSION,
  memberNumbersOf,
} from '../../directory/numbers.ts'

export type RosterOptions = {
  readonly members: Pick<MembersMachine, 'directory'>
  readonly draining: (id: number) => boolean
  /** Returns the cluster version as applied on this member. */
  readonly clusterVersion: () => number
  /**
   * The configured number of a standalone replica, or 0 in a cluster, where the members agree on their
   * numbers.
   */
  readonly standaloneNumber: number
}

export class Roster {
  private readonly options: RosterOptions
  private rankByName = new Map<string, number>()
  private memberNumbers: ReadonlyMap<number, number> = new Map()

  constructor(options: RosterOptions) {
    this.options = options
    this.refresh()
  }

  /** Recomputes the members' name order and member numbers. Call it after the directory changes. */
  refresh(): void {
    const { members } = this.options.members.directory
    this.rankByName = new Map([...members].sort(compareNamesNaturally).map((m, i) => [m.name, i]))
    this.memberNumbers = memberNumbersOf(members)
  }

  /**
   * Returns a member's leadership preference, where higher is better. Ranks by member number if the cluster
   * version supports numbers, otherwise by name. Draining members rank lowest.
   */
  preference(id: number): number {
    if (this.options.draining(id)) return -1
    if (this.options.clusterVersion() >= MEMBER_NUMBERS_MIN_VERSION) return this.numberOf(id)
    return this.rankByName.get(this.nameOf(id)) ?? -1
  }

  nameOf(id: number): string {
    const { directory } = this.options.members
    return directory.members.find((m) => m.id === id)?.name ?? nameOf(directory, id)
  }

  /** Returns a member's number, or 0 if the member is removed or not known yet. */
  numberOf(id: number): number {
    return this.options.standaloneNumber || (this.memberNumbers.get(id) ?? 0)
  }
}

// Derives the members' names, user-visible numbers and leadership preference from the member directory.

import { memberDisplayName } from '../../directory/directory.ts'
import type { MembersMachine } from '../../directory/members-machine.ts'
import {
  compareNamesNaturally,
  MIN_VERSION_WITH_MEMBER_NUMBERS,
  memberNumbersOf,
} from '../../directory/numbers.ts'

export type MemberRosterOptions = {
  readonly members: Pick<MembersMachine, 'directory'>
  readonly isMemberDraining: (id: number) => boolean
  /** Returns the cluster version as applied on this member. */
  readonly clusterVersion: () => number
  /**
   * The `--id` of a standalone replica, or 0 in a cluster, whose members agree on their IDs through Raft.
   */
  readonly standaloneShortId: number
}

export class MemberRoster {
  private readonly options: MemberRosterOptions
  private sortPositionByName = new Map<string, number>()
  private shortIdByRaftId: ReadonlyMap<number, number> = new Map()

  constructor(options: MemberRosterOptions) {
    this.options = options
    this.recomputeFromDirectory()
  }

  /** Recomputes the members' name order and member numbers. Call it after the directory changes. */
  recomputeFromDirectory(): void {
    const { members } = this.options.members.directory
    this.sortPositionByName = new Map([...members].sort(compareNamesNaturally).map((m, i) => [m.name, i]))
    this.shortIdByRaftId = memberNumbersOf(members)
  }

  /**
   * Returns a member's leadership preference, where higher is better. Ranks by `--id` if the cluster
   * version supports it, otherwise by name. Draining members rank lowest.
   */
  leadershipPreferenceOf(id: number): number {
    if (this.options.isMemberDraining(id)) return -1
    if (this.options.clusterVersion() >= MIN_VERSION_WITH_MEMBER_NUMBERS) return this.shortIdOf(id)
    return this.sortPositionByName.get(this.nameOf(id)) ?? -1
  }

  nameOf(id: number): string {
    const { directory } = this.options.members
    return directory.members.find((m) => m.id === id)?.name ?? memberDisplayName(directory, id)
  }

  /** Returns a member's short ID (`--id`), or 0 if the member is removed or not known yet. */
  shortIdOf(id: number): number {
    return this.options.standaloneShortId || (this.shortIdByRaftId.get(id) ?? 0)
  }
}

// Derives the members' names, user-visible numbers and leadership preference from the member directory.

import { memberDisplayName } from '../consensus/directory/directory.ts'
import type { MembersMachine } from '../consensus/directory/members-machine.ts'
import { memberNumbersOf } from '../consensus/directory/numbers.ts'

export type MemberRosterOptions = {
  readonly members: Pick<MembersMachine, 'directory'>
  readonly isMemberDraining: (id: number) => boolean
  /**
   * The `--id` of a standalone replica, or 0 in a cluster, whose members agree on their IDs through Raft.
   */
  readonly standaloneShortId: number
}

export class MemberRoster {
  private readonly options: MemberRosterOptions
  private shortIdByRaftId: ReadonlyMap<number, number> = new Map()

  constructor(options: MemberRosterOptions) {
    this.options = options
    this.recomputeFromDirectory()
  }

  /** Recomputes the member numbers. Call it after the directory changes. */
  recomputeFromDirectory(): void {
    const { members } = this.options.members.directory
    this.shortIdByRaftId = memberNumbersOf(members)
  }

  /** Returns a member's leadership preference: its `--id`, or -1 while it drains. Higher is better. */
  leaderPriorityOf(id: number): number {
    return this.options.isMemberDraining(id) ? -1 : this.shortIdOf(id)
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

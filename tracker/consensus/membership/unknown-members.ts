// Tracks authenticated members that are not in this replica's directory yet. A replica that was down while
// the cluster grew may not know the current leader, so it admits unknown members of its cluster and dials
// their advertised addresses. Raft tolerates messages from unknown members. Only a few are kept, because the
// log or a snapshot soon supplies the real directory.
//
// An unknown member can neither submit changes nor count toward a quorum, because both depend on the Raft
// configuration.

import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { type Directory, otherMembersToDial, parseMemberAddress } from '../directory/directory.ts'
import type { Hello } from '../transport/frames/frame-body.ts'
import type { Peer } from '../transport/frames/types.ts'

/**
 * Maximum number of tracked members that have connected but are not in the directory yet. The oldest is
 * evicted first.
 */
export const MAX_MEMBERS_NOT_IN_DIRECTORY = 8

export class MembersNotInDirectory {
  private readonly peersById = new Map<number, Peer>()

  /** Records an admitted connection. Returns true if the list of peers to dial has changed. */
  recordConnection(directory: Directory, hello: Pick<Hello, 'from' | 'name' | 'address'>): boolean {
    const { from: id, name } = hello
    if (directory.members.some((m) => m.id === id)) return false
    const address = parseMemberAddress(hello.address ?? '')
    if (address === null) return false
    const old = this.peersById.get(id)?.address
    if (old !== undefined && old.host === address.host && old.port === address.port) return false
    this.peersById.delete(id)
    this.peersById.set(id, { id, name, address })
    dropOldestBeyond(this.peersById, MAX_MEMBERS_NOT_IN_DIRECTORY)
    return true
  }

  /** Returns the peers to dial: the directory's members and the unknown ones. */
  peersToDial(directory: Directory, self: number): Peer[] {
    for (const { id } of [...directory.members, ...directory.removed]) this.peersById.delete(id)
    return [...otherMembersToDial(directory, self), ...this.peersById.values()]
  }
}

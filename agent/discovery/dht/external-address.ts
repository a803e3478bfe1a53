// Determines our external address from the `ip` field of responses (BEP 42). Each subnet has one vote, and an
// address is trusted once it has a minimum number of votes and a majority.

import { isUnicast } from './node-id.ts'

const MAX_VOTERS = 24
const MIN_VOTES = 8

export class ExternalAddressVotes {
  /** The latest vote of each subnet, oldest first. */
  private readonly votes = new Map<string, string>()

  /** Records a vote. Returns the address if it now has enough votes, otherwise null. */
  recordVote(address: string, voter: string): string | null {
    if (!isUnicast(address)) return null
    this.votes.delete(voter)
    this.votes.set(voter, address)
    if (this.votes.size > MAX_VOTERS) this.votes.delete(this.votes.keys().next().value!)
    let same = 0
    for (const vote of this.votes.values()) if (vote === address) same++
    return same >= MIN_VOTES && same * 2 > this.votes.size ? address : null
  }
}

// Determines our external address from the `ip` field of responses (BEP 42). Each subnet has one vote, and an
// address is trusted once it has a minimum number of votes and a majority.

import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { isUnicast } from './node-id.ts'

const MAX_VOTING_SUBNETS = 24
const MIN_VOTES_TO_TRUST_ADDRESS = 8

export class ExternalAddressVotes {
  /** The latest vote of each subnet, oldest first. */
  private readonly addressByVoterSubnet = new Map<string, string>()

  /** Records a vote. Returns the address if it now has enough votes, otherwise null. */
  voteAndGetMajority(address: string, voterSubnet: string): string | null {
    if (!isUnicast(address)) return null
    this.addressByVoterSubnet.delete(voterSubnet)
    this.addressByVoterSubnet.set(voterSubnet, address)
    dropOldestBeyond(this.addressByVoterSubnet, MAX_VOTING_SUBNETS)
    let same = 0
    for (const vote of this.addressByVoterSubnet.values()) if (vote === address) same++
    return same >= MIN_VOTES_TO_TRUST_ADDRESS && same * 2 > this.addressByVoterSubnet.size ? address : null
  }
}

// The `lateFrames` fault: an election in which single frames are late, while the old leader is heard once
// more and so renews its lease.

import { MSG_HEARTBEAT, MSG_HEARTBEAT_RESP, MSG_PRE_VOTE_RESP, MSG_VOTE } from '@skep/raft/message.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { Cluster } from '../cluster.ts'

/** Long enough for the election timeout and a few campaigns. */
export const LATE_FRAMES_DURATION_MS = 3500
const MAX_FRAME_DELAY_MS = 300

/** Starts the fault, and returns the function that ends it. */
export function delayFramesOfElection(cluster: Cluster, random: Random, leader: number): () => void {
  const { connections, clock } = cluster
  const followers = cluster.survivingOriginalNodeNumbers().filter((n) => n !== leader)
  let firstCandidate = 0
  let leaderHeardUntilMs = 0
  const ends = followers.flatMap((follower) => {
    const delayMs = (type: number): number => {
      if (type === MSG_VOTE && firstCandidate === 0) {
        firstCandidate = follower
        leaderHeardUntilMs = clock.now() + random.below(2 * MAX_FRAME_DELAY_MS)
      }
      const isLate = random.chance(type === MSG_VOTE ? 0.8 : type === MSG_PRE_VOTE_RESP ? 0.3 : 0.1)
      return isLate ? random.below(MAX_FRAME_DELAY_MS) : 0
    }
    const loses = (type: number): boolean =>
      follower === firstCandidate ||
      clock.now() > leaderHeardUntilMs ||
      (type !== MSG_HEARTBEAT && type !== MSG_HEARTBEAT_RESP)
    return [
      connections.addLinkFault(
        followers.map((to) => [follower, to]),
        { delayMs },
      ),
      connections.addLinkFault([[leader, follower]], { loses }),
      connections.addLinkFault([[follower, leader]], { loses }),
    ]
  })
  return () => {
    for (const end of ends) end()
  }
}

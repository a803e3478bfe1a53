// Child process for kill.slow.test.ts. Runs a replica and adds peers until it is killed, printing the number
// of acknowledged peers after each round.
//
// Usage: node kill.case.ts DIR

import { writeSync } from 'node:fs'
import { APPLIED } from '../threads/outcome.ts'
import { countSeeders, startTestReplica } from './front-end.case.ts'

const INFO_HASH_FILL_VALUE = 77
const { handle, frontEnd: front } = await startTestReplica(process.argv[2]!, {
  snapshotLogBytes: 32 * 1024,
})
let nextPeerNumber = countSeeders(handle, INFO_HASH_FILL_VALUE)
writeSync(1, `found ${nextPeerNumber}\n`)
for (;;) {
  for (const [, count, outcome] of await front.addPeers(INFO_HASH_FILL_VALUE, nextPeerNumber, 40)) {
    if (outcome !== APPLIED) throw new Error(`outcome ${outcome}`)
    nextPeerNumber += count!
  }
  writeSync(1, `answered ${nextPeerNumber}\n`)
}

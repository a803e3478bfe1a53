// Checks that no request takes effect long after it reached a member. Its client may have given up, retried
// at another member and moved on, and the old request would then undo a newer one
// (docs/decisions/shedding-and-deadlines.md).

import { MIN_STALL_MS } from '../threads/stall-detector.ts'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import { KEEPALIVE_INTERVAL_MS, REQUEST_TIMEOUT_MS } from './host.ts'

/** The leader ignores a batch that was in transit for longer than an election timeout. */
const MAX_TRANSIT_MS = KEEPALIVE_INTERVAL_MS * MAX_MISSED_KEEPALIVES
/** Allows for the slowest simulated clock. */
const CLOCK_DRIFT_FACTOR = 1.05
const MAX_FRONT_END_WAIT_MS = (REQUEST_TIMEOUT_MS + MIN_STALL_MS) * CLOCK_DRIFT_FACTOR
const MAX_FORWARDING_WAIT_MS = (REQUEST_TIMEOUT_MS + MAX_TRANSIT_MS) * CLOCK_DRIFT_FACTOR

/** One run of a node's process. */
type NodeProcess = { readonly nodeNumber: number; readonly startCount: number }

export class DeadlineChecker {
  private readonly now: () => number
  private readonly recordViolation: (what: string) => void
  /** Time at which the latest copy of each announce reached each node. */
  private readonly arrivalMsByNodeAndTransaction = new Map<string, number>()
  private readonly submissionMsByProcessAndSequence = new Map<string, number>()
  /** The latest submission time of any change in the log so far. */
  private latestCommittedSubmissionMs = Number.NEGATIVE_INFINITY

  constructor(now: () => number, recordViolation: (what: string) => void) {
    this.now = now
    this.recordViolation = recordViolation
  }

  /** Records that an announce has reached a node's socket. The node may be frozen. */
  recordArrival(nodeNumber: number, transactionId: number): void {
    this.arrivalMsByNodeAndTransaction.set(`${nodeNumber} ${transactionId}`, this.now())
  }

  /** Checks how long an announce waited before its front end submitted it as change `sequence`. */
  checkSubmission({ nodeNumber, startCount }: NodeProcess, sequence: number, transactionId: number): void {
    this.submissionMsByProcessAndSequence.set(`${nodeNumber} ${startCount} ${sequence}`, this.now())
    const waitedMs = this.now() - this.arrivalMsByNodeAndTransaction.get(`${nodeNumber} ${transactionId}`)!
    if (waitedMs > MAX_FRONT_END_WAIT_MS)
      this.recordViolation(
        `m${nodeNumber} submitted #${transactionId} ${Math.round(waitedMs)} ms after it arrived: a stale request`,
      )
  }

  /** Checks that a committed change does not follow a much newer one in the log. Call in log order. */
  checkCommit({ nodeNumber, startCount }: NodeProcess, sequence: number, logIndex: number): void {
    const submittedMs = this.submissionMsByProcessAndSequence.get(`${nodeNumber} ${startCount} ${sequence}`)
    if (submittedMs === undefined) return
    const lateByMs = this.latestCommittedSubmissionMs - submittedMs
    if (lateByMs > MAX_FORWARDING_WAIT_MS)
      this.recordViolation(
        `entry ${logIndex}: change ${sequence} of m${nodeNumber} follows one that was submitted ${Math.round(lateByMs)} ms later: a stale change`,
      )
    this.latestCommittedSubmissionMs = Math.max(this.latestCommittedSubmissionMs, submittedMs)
  }
}

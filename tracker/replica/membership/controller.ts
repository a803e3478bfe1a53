// The membership controller. Handles membership requests from the control API and from joining and leaving
// replicas, and runs the leader's automatic changes. It proposes one change at a time and reports the result.
// On a follower it only redirects to the leader.

import type { ConfChange } from '@skep/raft'
import type { Outcome } from '../batches/proposals.ts'
import { nameOf } from '../directory/directory.ts'
import type { Identity } from './bootstrap/decide.ts'
import {
  decodeMembershipQuery,
  encodeMembershipResponse,
  type MembershipQuery,
  type MembershipResponse,
} from './bootstrap/messages.ts'
import { tooOldMessage } from './cluster-version.ts'
import { planMembershipChange } from './plan.ts'
import { decideRequest, type MembershipRequest, notLeaderMessageOf } from './requests.ts'
import type { ClusterView, MembershipStep } from './view.ts'

/** Interval between the leader's checks for automatic membership changes. */
const RECONCILE_INTERVAL_MS = 1000

export type MembershipControllerOptions = {
  readonly identity: Identity
  readonly view: () => ClusterView
  /** Returns the cluster version as applied on this member. */
  readonly clusterVersion: () => number
  /** Proposes a configuration change (`Member.proposeConfChange`). */
  readonly propose: (change: ConfChange) => Promise<Outcome>
  /** Transfers leadership (`Member.transfer`). Resolves with '' on success, otherwise with the reason. */
  readonly transfer: (to: number) => Promise<string>
  /** Records a committed change in the event log. */
  readonly onChanged: (message: string) => void
}

export type MembershipReply = {
  readonly ok: boolean
  readonly message: string
  /** True if a retry may succeed, possibly on another leader. */
  readonly retryable: boolean
  /** True if a retry can never succeed. */
  readonly final: boolean
}

export class MembershipController {
  private readonly options: MembershipControllerOptions
  private changeInProgress = false
  private nextReconcileMs = Number.NEGATIVE_INFINITY
  /** What the next automatic membership change is waiting for, or '' if nothing. Shown in the status. */
  pendingReason = ''

  constructor(options: MembershipControllerOptions) {
    this.options = options
  }

  /** Handles an administrator's request. Resolves with the outcome and a human-readable message. */
  async request(request: MembershipRequest): Promise<MembershipReply> {
    const view = this.options.view()
    if (!view.isLeader) return membershipReply(false, notLeaderMessageOf(view), true)
    if (this.changeInProgress)
      return membershipReply(false, 'a membership change is already in progress: retry in a moment', true)
    return await this.executeStep(decideRequest(view, request), request.kind === 'transfer')
  }

  /** True while a membership change is in progress. */
  get isChanging(): boolean {
    return this.changeInProgress
  }

  /** Time at which `runOnce` next has work. */
  get nextDueMs(): number {
    return this.changeInProgress ? Number.POSITIVE_INFINITY : this.nextReconcileMs
  }

  /** Runs at most one automatic membership change, if one is due. Callers need not await it. */
  async runOnce(nowMs: number): Promise<void> {
    if (this.changeInProgress || nowMs < this.nextReconcileMs) return
    this.nextReconcileMs = nowMs + RECONCILE_INTERVAL_MS
    const step = planMembershipChange(this.options.view())
    this.pendingReason = step?.kind === 'wait' ? step.message : ''
    if (step?.kind === 'change' || step?.kind === 'transfer') await this.executeStep(step, false)
  }

  private async executeStep(step: MembershipStep, transferRequested: boolean): Promise<MembershipReply> {
    if (step.kind === 'done') return membershipReply(true, step.message)
    if (step.kind === 'wait') return membershipReply(false, step.message, true)
    if (step.kind === 'refused')
      return { ...membershipReply(false, step.message), final: step.final === true }
    this.changeInProgress = true
    try {
      if (step.kind === 'transfer') return await this.transferLeadership(step, transferRequested)
      const outcome = await this.options.propose(step.change)
      if (outcome === 'refused')
        return membershipReply(false, 'another membership change was in progress: retry the request', true)
      if (outcome === 'unknown')
        return membershipReply(
          false,
          'the membership change timed out and may still be committed: check `skep ctl members`',
          true,
        )
      this.options.onChanged(step.message)
      if (step.change.transition === 'joint-explicit') this.nextReconcileMs = Number.NEGATIVE_INFINITY
      return membershipReply(true, step.message)
    } finally {
      this.changeInProgress = false
    }
  }

  private async transferLeadership(
    step: Extract<MembershipStep, { kind: 'transfer' }>,
    requested: boolean,
  ): Promise<MembershipReply> {
    const error = await this.options.transfer(step.to)
    if (error !== '') return membershipReply(false, error, true)
    const to = nameOf(this.options.view().directory, step.to)
    return requested
      ? membershipReply(true, `${to} is now the leader`)
      : membershipReply(false, `${step.message}: done, so repeat the request on ${to}`, true)
  }

  /** Handles a request from a joining or leaving replica, for `Receiver.onQuery`. */
  async handleQuery(bytes: Uint8Array): Promise<Uint8Array> {
    const query = decodeMembershipQuery(bytes)
    return encodeMembershipResponse(
      query === null
        ? {
            is: 'refused',
            sentence: 'the membership request is malformed or from an unsupported version',
            final: true,
          }
        : await this.respondToQuery(query),
    )
  }

  private async respondToQuery(query: MembershipQuery): Promise<MembershipResponse> {
    const { clusterId, memberId: id, name, birth } = this.options.identity
    if (query.ask === 'who' || query.ask === 'pledge') return { is: 'member', name, clusterId, id }
    if (query.clusterId !== clusterId)
      return { is: 'refused', sentence: `"${name}" belongs to cluster ${clusterId}`, final: true }
    const { members } = this.options.view().directory
    if (query.ask === 'record') return { is: 'record', clusterId, birth, members }
    if (query.ask === 'join' && (query.level ?? 1) < this.options.clusterVersion())
      return {
        is: 'refused',
        sentence: tooOldMessage(this.options.clusterVersion(), query.name, query.level ?? 1),
        final: true,
      }
    const request: MembershipRequest =
      query.ask === 'join' ? { kind: 'add', ...query } : { kind: 'remove', target: String(query.id) }
    if (query.ask === 'leave' && !members.some((m) => m.id === query.id))
      return { is: 'done', sentence: 'no longer a member', members }
    const done = await this.request(request)
    const view = this.options.view()
    const stillMember = view.directory.members.some((m) => m.id === query.id)
    // A leaving member must stay until the joint configuration ends, because its vote may be needed.
    if (done.ok && query.ask === 'leave' && stillMember) return { is: 'later', sentence: done.message }
    if (done.ok) return { is: 'done', sentence: done.message, members: view.directory.members }
    if (!done.retryable) return { is: 'refused', sentence: done.message, final: done.final }
    const leader = view.directory.members.find((m) => m.id === view.leader)
    if (view.isLeader || leader === undefined || leader.address === '')
      return { is: 'later', sentence: done.message }
    return { is: 'elsewhere', name: leader.name, address: leader.address, sentence: done.message }
  }
}

const membershipReply = (ok: boolean, message: string, retryable = false): MembershipReply => ({
  ok,
  message,
  retryable,
  final: false,
})

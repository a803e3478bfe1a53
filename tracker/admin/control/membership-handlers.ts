// Control API handlers for membership changes, leadership transfer, the event log and fault injection. The
// leader validates membership requests (membership/requests.ts), and its error messages are passed through
// unchanged.

import { Code, ConnectError } from '@connectrpc/connect'
import { sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import { Cut, OwnFault } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { notLeaderMessage } from '../../consensus/membership/requests.ts'
import type { ReplicaHandle } from '../../replica-thread/handle.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { Handlers } from './handlers.ts'
import type { InjectedFaults } from './injected-faults.ts'

export type MembershipOperations = Pick<
  ReplicaHandle,
  'changeMembership' | 'clusterEventsAfter' | 'injectNetworkFault' | 'injectLocalFault' | 'status'
>

/** Interval at which an Events stream polls the replica's event log for new events. */
const EVENT_LOG_POLL_INTERVAL_MS = 200
/** Maximum duration of an injected fault, so that it ends even if the client is gone. */
const MAX_FAULT_DURATION_MS = 600_000
const MAX_INJECTED_DELAY_MS = 60_000

const FAULTS_DISABLED_MESSAGE = 'fault injection is disabled; start this replica with --allow-faults'

const LINK_CUT_DIRECTIONS = { [Cut.OUT]: 'out', [Cut.IN]: 'in', [Cut.BOTH]: 'both' } as const

/**
 * Returns the control API handlers for membership, the event log and fault injection. `replica` throws the
 * client-facing error if the replica is not a member yet.
 */
export function membershipHandlers(replica: () => MembershipOperations, injectedFaults: InjectedFaults) {
  const submit = async (
    request: Parameters<MembershipOperations['changeMembership']>[0],
  ): Promise<{ message: string }> => {
    const { ok, message, retryable } = await replica().changeMembership(request)
    if (ok) return { message }
    throw new ConnectError(message, retryable ? Code.Unavailable : Code.FailedPrecondition)
  }
  return {
    promoteMembers: ({ members }) => submit({ kind: 'promote', target: requireNames(members) }),
    demoteMembers: ({ members, successors }) =>
      submit({ kind: 'demote', target: requireNames(members), successors }),
    removeMember: ({ member }) => submit({ kind: 'remove', target: requireNames([member])[0]! }),
    transferLeadership: ({ member }) => submit({ kind: 'transfer', to: member }),
    async *events({ since, follow }, { signal }) {
      let seen = Number(since)
      do {
        for (const { number, term, member, name, ...event } of await replica().clusterEventsAfter(seen)) {
          seen = number
          const ids = { number: BigInt(number), term: BigInt(term), memberId: BigInt(member) }
          yield { ...event, ...ids, memberName: name }
        }
        if (follow) await sleepUnlessAborted(EVENT_LOG_POLL_INTERVAL_MS, signal)
      } while (follow && !signal.aborted)
    },
    async injectFault(fault) {
      const { member, cut, delayMs, loss, durationMs, own } = fault
      const linkFault = {
        ...(cut !== Cut.UNSPECIFIED && { cut: LINK_CUT_DIRECTIONS[cut] }),
        ...(delayMs > 0 && { delayMs }),
        ...(loss > 0 && { loss }),
        untilMs: monotonicMs() + durationMs,
      }
      if (durationMs > MAX_FAULT_DURATION_MS || delayMs > MAX_INJECTED_DELAY_MS || !(loss >= 0 && loss <= 1))
        throw new ConnectError(
          `duration_ms must be at most ${MAX_FAULT_DURATION_MS}, delay_ms at most ${MAX_INJECTED_DELAY_MS}, and loss from 0 to 1`,
          Code.InvalidArgument,
        )
      if (own !== OwnFault.UNSPECIFIED) {
        const alone = member === '' && cut === Cut.UNSPECIFIED && loss === 0
        if (!alone || (own === OwnFault.PAUSE) !== (delayMs === 0))
          throw new ConnectError(
            'own cannot be combined with member, cut or loss, and takes delay_ms if and only if it is OWN_FAULT_SLOW_DISK',
            Code.InvalidArgument,
          )
        const slow = { kind: 'slow disk', delayMs, durationMs } as const
        const request = own === OwnFault.PAUSE ? ({ kind: 'pause', durationMs } as const) : slow
        if (!(await replica().injectLocalFault(request)))
          throw new ConnectError(FAULTS_DISABLED_MESSAGE, Code.FailedPrecondition)
        injectedFaults.add(fault)
        return {}
      }
      if (durationMs > 0 && Object.keys(linkFault).length === 1)
        throw new ConnectError('a fault needs cut, delay_ms or loss', Code.InvalidArgument)
      const { members } = await replica().status()
      const other = members.find(
        (m) => !m.isLocalReplica && [m.name, String(m.shortMemberId), String(m.id)].includes(member),
      )
      if (other === undefined)
        throw new ConnectError(`there is no other member named ${member}`, Code.InvalidArgument)
      if (!(await replica().injectNetworkFault(other.id, durationMs === 0 ? null : linkFault)))
        throw new ConnectError(FAULTS_DISABLED_MESSAGE, Code.FailedPrecondition)
      injectedFaults.add({ ...fault, member: other.name })
      return {}
    },
  } satisfies Partial<Handlers>
}

function requireNames(members: readonly string[]): readonly string[] {
  if (members.length > 0 && members.every((member) => member !== '')) return members
  throw new ConnectError('a member name or ID is required', Code.InvalidArgument)
}

/** Returns a message that names the leader to contact, or '' if this replica is the leader. */
export async function leaderRedirectMessage(replica: Pick<ReplicaHandle, 'status'>): Promise<string> {
  const { role, leaderId, members } = await replica.status()
  if (role === 'leader') return ''
  const leaderMember = members.find((member) => member.id === leaderId)
  return notLeaderMessage(leaderMember?.name ?? '', leaderMember?.controlAddress ?? '')
}

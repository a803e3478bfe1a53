// Builds a simulated member's feed, status reports and membership view in the same way as production.

import type { IncarnationRegistry } from '../../replica/directory/incarnations.ts'
import type { MembersMachine } from '../../replica/directory/members-machine.ts'
import type { LogStore } from '../../replica/log/log.ts'
import type { Member } from '../../replica/member.ts'
import type { Identity } from '../../replica/membership/bootstrap/decide.ts'
import { type ClusterView, viewFromMember } from '../../replica/membership/view.ts'
import { type PendingRingBatch, RingFeed } from '../../replica/thread/changes/feed.ts'
import { MAX_OBSERVED_ADDRESSES, MemberReports } from '../../replica/thread/common/status-report.ts'
import { desiredNumbersOf } from '../../replica/thread/view.ts'
import { type BootstrapRecord, bootstrapEntry } from '../../swarm/entries/entry.ts'
import type { SwarmMachine } from '../../swarm/machine/machine.ts'
import { KEEPALIVE_MS, MAX_MISSED_KEEPALIVES, type NodeEnvironment } from '../host.ts'
import type { SimulatedNetwork } from './member-network.ts'

export const createFeed = (
  environment: NodeEnvironment,
  swarm: SwarmMachine,
  identity: Identity,
  incarnation: number,
  isBootstrapped: () => boolean,
): RingFeed =>
  new RingFeed({
    member: identity.memberId,
    incarnation,
    producers: environment.producers,
    relaxed: environment.canary === 'acks-before-commit',
    now: () => swarm.timeMs,
    timeMs: () => swarm.timeMs,
    lastBatch: (member) => swarm.lastBatch(member),
    pendingBootstrapEntry: () =>
      isBootstrapped() ? null : bootstrapEntry(identity.birth as BootstrapRecord),
  })

/**
 * The member numbers (`--id`) to request, by member name: one that two members compete for, and one that is
 * already taken.
 */
const DESIRED_NUMBERS: Readonly<Record<string, number>> = { m2: 18, m4: 18, m5: 2 }

export const createMemberReports = (
  identity: Identity,
  log: LogStore,
  member: Member<PendingRingBatch>,
  incarnations: IncarnationRegistry,
  network: SimulatedNetwork,
): MemberReports =>
  new MemberReports({
    self: identity.memberId,
    others: () => member.others,
    send: (to, body) => network.keepalive(0, to, body),
    onObservedAddress: (met) => network.record(met),
    ownReport: () => ({
      version: '',
      applied: member.replica.applied,
      diskBytes: 0,
      control: '',
      agrees: 0,
      number: DESIRED_NUMBERS[identity.name] ?? 0,
      met: network.changedMemberAddresses().slice(0, MAX_OBSERVED_ADDRESSES),
      lives: incarnations.incarnationsToReport(log.syncedBatch),
    }),
  })

export const viewOf = (
  environment: NodeEnvironment,
  identity: Identity,
  member: Member<PendingRingBatch>,
  { directory }: MembersMachine,
  network: SimulatedNetwork,
  reports: MemberReports,
): ClusterView => {
  const nowMs = environment.clock.now()
  return {
    self: identity.memberId,
    ...viewFromMember(member, directory, nowMs),
    deadAfterMs: KEEPALIVE_MS * MAX_MISSED_KEEPALIVES,
    maxVoters: environment.maxVoters,
    autoPromote: true,
    changedMemberAddresses: member.canServeReads(nowMs) ? network.changedMemberAddresses() : [],
    ...desiredNumbersOf(environment.store.clusterVersion, directory, reports),
  }
}

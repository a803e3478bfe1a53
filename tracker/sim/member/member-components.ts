// Builds a simulated member's feed, status reports and membership view in the same way as production.

import type { IncarnationRegistry } from '../../replica/directory/incarnations.ts'
import type { MembersMachine } from '../../replica/directory/members-machine.ts'
import type { LogStore } from '../../replica/log/log.ts'
import type { Member } from '../../replica/member.ts'
import type { Identity } from '../../replica/membership/bootstrap/decide.ts'
import { type ClusterView, viewFromMember } from '../../replica/membership/view.ts'
import { type PendingRingBatch, RingFeed } from '../../replica-thread/feed.ts'
import { MAX_ADDRESSES_PER_REPORT, MemberReports } from '../../replica-thread/status-report.ts'
import { requestedShortIdsOf } from '../../replica-thread/view.ts'
import { type BootstrapRecord, bootstrapEntry } from '../../swarm/entries/entry.ts'
import type { SwarmMachine } from '../../swarm/machine/machine.ts'
import { MAX_MISSED_KEEPALIVES } from '../../threads/timeouts.ts'
import { KEEPALIVE_INTERVAL_MS, type NodeEnvironment } from '../host.ts'
import type { SimulatedNetwork } from './member-network.ts'

export const createSimulatedChangeFeed = (
  environment: NodeEnvironment,
  swarmMachine: SwarmMachine,
  identity: Identity,
  incarnation: number,
  isBootstrapped: () => boolean,
): RingFeed =>
  new RingFeed({
    memberId: identity.memberId,
    incarnation,
    frontEndRings: environment.frontEndRingBuffers,
    acknowledgesBeforeCommit: environment.injectedBug === 'acks-before-commit',
    now: () => swarmMachine.timeMs,
    swarmMachine,
    unappliedBootstrapEntry: () =>
      isBootstrapped() ? null : bootstrapEntry(identity.bootstrapRecord as BootstrapRecord),
  })

/**
 * The `--id` that a simulated member requests, by member name. The values are chosen to conflict.
 */
const REQUESTED_SHORT_ID_BY_NAME: Readonly<Record<string, number>> = { r2: 18, r4: 18, r5: 2 }

export const createMemberReports = (
  identity: Identity,
  log: LogStore,
  member: Member<PendingRingBatch>,
  incarnations: IncarnationRegistry,
  network: SimulatedNetwork,
): MemberReports =>
  new MemberReports({
    memberId: identity.memberId,
    otherMemberIds: () => member.otherMemberIds,
    send: (to, body) => network.sendKeepalive(to, body),
    onObservedAddress: (met) => network.recordAdvertisedAddress(met),
    ownReport: () => ({
      version: '',
      applied: member.replica.appliedIndex,
      diskBytes: 0,
      control: '',
      agreedUpgradeVersion: 0,
      number: REQUESTED_SHORT_ID_BY_NAME[identity.name] ?? 0,
      observedAddresses: network.changedMemberAddresses().slice(0, MAX_ADDRESSES_PER_REPORT),
      incarnations: incarnations.incarnationsToReport(log.lastSyncedWriteBatch),
    }),
  })

export const buildSimulatedClusterView = (
  environment: NodeEnvironment,
  identity: Identity,
  member: Member<PendingRingBatch>,
  { directory }: MembersMachine,
  network: SimulatedNetwork,
  reports: MemberReports,
): ClusterView => {
  const nowMs = environment.clock.now()
  return {
    selfId: identity.memberId,
    ...viewFromMember(member, directory, nowMs),
    deadAfterSilenceMs: KEEPALIVE_INTERVAL_MS * MAX_MISSED_KEEPALIVES,
    maxVoters: environment.maxVoters,
    autoPromoteLearners: true,
    changedMemberAddresses: member.canServeReads(nowMs) ? network.changedMemberAddresses() : [],
    desiredNumbers: requestedShortIdsOf(directory, reports),
  }
}

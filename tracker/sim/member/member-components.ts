// Builds a simulated member's feed, status reports and membership view in the same way as production.

import type { LogStore } from '../../replica/log/log.ts'
import type { Member } from '../../replica/member.ts'
import type { Identity } from '../../replica/membership/bootstrap/decide.ts'
import type { IncarnationRegistry } from '../../replica/directory/incarnations.ts'
import type { MembersMachine } from '../../replica/directory/members-machine.ts'
import { type View, viewFromMember } from '../../replica/membership/view.ts'
import { MAX_OBSERVED_ADDRESSES, MemberReports } from '../../replica/thread/common/status-report.ts'
import { type PendingRingBatch, RingFeed } from '../../replica/thread/changes/feed.ts'
import { desiredNumbersOf } from '../../replica/thread/view.ts'
import { type BootstrapRecord, bootstrapEntry } from '../../swarm/entries/entry.ts'
import type { SwarmMachine } from '../../swarm/machine/machine.ts'
import type { SimulatedNetwork } from './member-network.ts'
import { KEEPALIVE_MS, MISSED, type NodeEnvironment } from '../host.ts'

export const feedOf = (
  place: NodeEnvironment,
  swarm: SwarmMachine,
  identity: Identity,
  incarnation: number,
  isBootstrapped: () => boolean,
): RingFeed =>
  new RingFeed({
    member: identity.memberId,
    incarnation,
    producers: place.producers,
    relaxed: place.canary === 'answers-before-commit',
    now: () => swarm.timeMs,
    timeMs: () => swarm.timeMs,
    lastBatch: (member) => swarm.lastBatch(member),
    birth: () => (isBootstrapped() ? null : bootstrapEntry(identity.birth as BootstrapRecord)),
  })

/** Requested member numbers: a free one, one that is taken, and one requested by two members. */
const DESIRED_NUMBERS: Readonly<Record<string, number>> = { m2: 18, m4: 18, m5: 2 }

export const memberReportsOf = (
  identity: Identity,
  log: LogStore,
  member: Member<PendingRingBatch>,
  lives: IncarnationRegistry,
  network: SimulatedNetwork,
): MemberReports =>
  new MemberReports({
    self: identity.memberId,
    others: () => member.others,
    tell: (to, body) => network.keepalive(0, to, body),
    told: (met) => network.hear(met),
    own: () => ({
      ...{ version: '', applied: member.replica.applied, diskBytes: 0, control: '', agrees: 0 },
      number: DESIRED_NUMBERS[identity.name] ?? 0,
      met: network.moved().slice(0, MAX_OBSERVED_ADDRESSES),
      lives: lives.tell(log.synced),
    }),
  })

export const viewOf = (
  place: NodeEnvironment,
  identity: Identity,
  member: Member<PendingRingBatch>,
  { directory }: MembersMachine,
  network: SimulatedNetwork,
  bulletin: MemberReports,
): View => {
  const nowMs = place.clock.now()
  return {
    self: identity.memberId,
    ...viewFromMember(member, directory, nowMs),
    deadAfterMs: KEEPALIVE_MS * MISSED,
    maxVoters: place.maxVoters,
    promotes: true,
    moved: member.mayAnswer(nowMs) ? network.moved() : [],
    ...desiredNumbersOf(place.store.level, directory, bulletin),
  }
}

// Canaries: deliberately injected bugs that the simulator must detect. Each is a wrapper around the component
// that it breaks. Production code never uses them.

import type { Random } from '@skep/testing/sim/random.ts'
import type { LogDisk } from '../replica/log/disk.ts'
import type { LogStore, LogWriteBatch } from '../replica/log/log.ts'
import type { StateMachine } from '../replica/ready-loop/state-machine.ts'
import type { Rejection } from '../replica/transport/frames/frame-body.ts'
import { ANNOUNCE_NEEDS_COMMIT, ANNOUNCE_NO_UPDATE, Announcer } from '../swarm/queries/announce.ts'
import {
  CHANGE_INFO_HASH_OFFSET,
  CHANGE_KIND_MASK,
  COMPLETED_EVENT_FLAG,
  KIND_PUT_PEER,
  KIND_REMOVE_PEER,
  SEEDER_FLAG,
  STARTED_EVENT_FLAG,
} from '../swarm/table/change.ts'
import type { Store } from '../swarm/table/store.ts'
import type { InjectedBug } from './host.ts'

/** Injects the `skip-fsync` bug: the log store acknowledges writes without syncing them. */
export const diskWithInjectedBug = (canary: InjectedBug | null, disk: LogDisk): LogDisk => {
  if (canary !== 'skip-fsync') return disk
  return {
    ...disk,
    openStore: async () => {
      const store = await disk.openStore()
      return {
        get: (key) => store.get(key),
        range: (from, to) => store.range(from, to),
        reclaimDeletedSpace: (from, to) => store.reclaimDeletedSpace(from, to),
        close: () => store.close(),
        write: (puts, deletes) => store.write(puts, deletes, false),
      }
    },
  }
}

/**
 * Wraps the Raft log to inject one of two bugs. With `keeps-incarnation`, a restart does not increase the
 * process's incarnation number. With `forgets-votes`, the vote is not persisted.
 */
export const logWithInjectedBug = (canary: InjectedBug | null, log: LogStore): LogStore => {
  if (canary !== 'keeps-incarnation' && canary !== 'forgets-votes') return log
  return new Proxy(log, {
    get: (target, name) => {
      if (canary === 'keeps-incarnation' && name === 'incrementStartCount') return () => Promise.resolve(7)
      if (canary === 'forgets-votes' && name === 'append')
        return ({ hardState, ...batch }: LogWriteBatch) =>
          target.append({ ...batch, hardState: hardState && { ...hardState, vote: 0 } })
      const value = target[name as keyof LogStore]
      return typeof value === 'function' ? value.bind(target) : value
    },
  })
}

/**
 * Injects the `admits-copies` bug: a member that runs from a stale or duplicated disk is admitted instead of
 * rejected.
 */
export const applyAdmitsCopiesBug = (
  canary: InjectedBug | null,
  rejection: Rejection | null,
): Rejection | null => (canary === 'admits-copies' ? null : rejection)

/** The `apply-out-of-order` bug swaps one committed log entry in this many with its successor. */
const ENTRIES_PER_INJECTED_SWAP = 12
const ENTRIES_PER_INJECTED_SKIP = 50

export const stateMachineWithInjectedBug = (
  canary: InjectedBug | null,
  store: Store,
  machine: StateMachine,
): StateMachine => {
  if (canary === 'skips-entries') return withSkippedEntries(machine)
  if (canary !== 'snapshot-not-isolated') return machine
  return {
    apply: (index, term, data) => machine.apply(index, term, data),
    onEntriesApplied: (index) => machine.onEntriesApplied(index),
    restore: (chunks) => machine.restore(chunks),
    snapshot: () => {
      const snapshot = machine.snapshot()
      store.cow.isSnapshotActive = false
      return snapshot
    },
  }
}

/**
 * Wraps a state machine to inject the `apply-out-of-order` bug, if that is selected. The invariant checkers
 * are inside the wrapper, so they see the wrong order too.
 */
export const withApplyOrderBugIfSelected = (
  canary: InjectedBug | null,
  machine: StateMachine,
): StateMachine => (canary === 'apply-out-of-order' ? withSwappedEntries(machine) : machine)

/**
 * Wraps a state machine to skip the same log entries on all members, so that their tables are equal but
 * wrong.
 */
const withSkippedEntries = (machine: StateMachine): StateMachine => ({
  apply: (index, term, data) => {
    if (index % ENTRIES_PER_INJECTED_SKIP !== 0) machine.apply(index, term, data)
  },
  onEntriesApplied: (index) => machine.onEntriesApplied(index),
  snapshot: () => machine.snapshot(),
  restore: (chunks) => machine.restore(chunks),
})

/**
 * Wraps a state machine to sometimes apply a committed entry after its successor, if both are committed
 * together.
 */
const withSwappedEntries = (machine: StateMachine): StateMachine => {
  let held: { index: number; term: number; data: Uint8Array } | null = null
  const release = (): void => {
    if (held !== null) machine.apply(held.index, held.term, held.data)
    held = null
  }
  return {
    apply: (index, term, data) => {
      if (held === null && index % ENTRIES_PER_INJECTED_SWAP === 0) {
        held = { index, term, data: Uint8Array.from(data) }
        return
      }
      machine.apply(index, term, data)
      release()
    },
    onEntriesApplied: (index) => {
      release()
      machine.onEntriesApplied(index)
    },
    snapshot: () => machine.snapshot(),
    restore: (chunks) => machine.restore(chunks),
  }
}

/** The `sends-old-changes` bug replaces one in this many forwarded batches with the previous batch. */
const BATCHES_PER_INJECTED_REPEAT = 20

/**
 * Injects the `sends-old-changes` bug: a member sometimes forwards its previous batch's changes under the
 * current batch number.
 */
export const createResendOldBatchInjector = (
  canary: InjectedBug | null,
): ((section: Uint8Array) => Uint8Array) => {
  if (canary !== 'sends-old-changes') return (section) => section
  let before: Uint8Array | null = null
  let count = 0
  return (section) => {
    const old = before
    before = Uint8Array.from(section)
    if (old === null || ++count % BATCHES_PER_INJECTED_REPEAT !== 0) return section
    old.set(section.subarray(0, BATCH_ID_BYTES))
    return old
  }
}

/** Size of the header fields that identify a batch: member ID, incarnation and batch number. */
const BATCH_ID_BYTES = 16

/** Probability that the `rejects-members` bug fails one admission check of a member. */
const FALSE_REJECTION_PROBABILITY = 0.001

/** Injects the `rejects-members` bug: a current member is randomly told that it was removed. */
export const injectFalseRemovalRejection = (canary: InjectedBug | null, random: Random): Rejection | null =>
  canary === 'rejects-members' && random.chance(FALSE_REJECTION_PROBABILITY)
    ? { code: 'removed member', message: 'false removal notice from an injected bug' }
    : null

export const announcerWithInjectedBug = (
  canary: InjectedBug | null,
  store: Store,
  seed: number,
): Announcer =>
  canary === 'skips-event-commit' ? new CommitSkippingAnnouncer(store, seed) : new Announcer(store, seed)

/**
 * Injects the `skips-event-commit` bug: an announce event that looks redundant in the local table is not
 * committed, which is wrong on a lagging follower.
 */
class CommitSkippingAnnouncer extends Announcer {
  override announce(...args: Parameters<Announcer['announce']>): number {
    const [words, at] = args
    const word0 = words[at]!
    const plain = word0 & ~(CHANGE_KIND_MASK | COMPLETED_EVENT_FLAG | STARTED_EVENT_FLAG)
    const asIf = (other: number): number => {
      words[at] = other
      const what = super.announce(...args)
      words[at] = word0
      return what
    }
    if ((word0 & CHANGE_KIND_MASK) !== KIND_REMOVE_PEER) return asIf(plain | KIND_PUT_PEER)
    if (
      asIf(plain | KIND_PUT_PEER) !== ANNOUNCE_NEEDS_COMMIT ||
      asIf((plain | KIND_PUT_PEER) ^ SEEDER_FLAG) !== ANNOUNCE_NEEDS_COMMIT
    )
      return ANNOUNCE_NEEDS_COMMIT
    this.scrape(words, at + CHANGE_INFO_HASH_OFFSET)
    this.ipv4PeersWritten = this.ipv6PeersWritten = 0
    return ANNOUNCE_NO_UPDATE
  }
}

// Canaries: deliberately injected bugs that the simulator must detect. Each is a wrapper around the component
// that it breaks. Production code never uses them.

import type { Random } from '@skep/testing/sim/random.ts'
import type { LogDisk } from '../replica/log/disk.ts'
import type { LogBatch, LogStore } from '../replica/log/log.ts'
import type { StateMachine } from '../replica/ready-loop/state-machine.ts'
import type { Rejection } from '../replica/transport/frames/frame-body.ts'
import { Announcer, CHANGE, NONE } from '../swarm/queries/announce.ts'
import { COMPLETED, KIND_MASK, LEAVE, PUT, SEEDER, STARTED, WORD_HASH } from '../swarm/table/change.ts'
import type { Store } from '../swarm/table/store.ts'
import type { Canary } from './host.ts'

/** Injects the `skip-fsync` bug: the log store acknowledges writes without syncing them. */
export const canaryDisk = (canary: Canary | null, disk: LogDisk): LogDisk => {
  if (canary !== 'skip-fsync') return disk
  return {
    ...disk,
    openStore: async () => {
      const store = await disk.openStore()
      return {
        get: (key) => store.get(key),
        range: (from, to) => store.range(from, to),
        reclaim: (from, to) => store.reclaim(from, to),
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
export const canaryLog = (canary: Canary | null, log: LogStore): LogStore => {
  if (canary !== 'keeps-incarnation' && canary !== 'forgets-votes') return log
  return new Proxy(log, {
    get: (target, name) => {
      if (canary === 'keeps-incarnation' && name === 'nextIncarnation') return () => Promise.resolve(7)
      if (canary === 'forgets-votes' && name === 'append')
        return ({ hardState, ...batch }: LogBatch) =>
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
export const canaryIncarnation = (canary: Canary | null, rejection: Rejection | null): Rejection | null =>
  canary === 'admits-copies' ? null : rejection

/** The injected bugs swap, or skip, one committed log entry in this many. */
const SWAP_EVERY_ENTRIES = 12
const SKIP_EVERY_ENTRIES = 50

export const canaryMachine = (canary: Canary | null, store: Store, machine: StateMachine): StateMachine => {
  if (canary === 'skips-entries') return withSkippedEntries(machine)
  if (canary !== 'snapshot-not-isolated') return machine
  return {
    apply: (index, term, data) => machine.apply(index, term, data),
    applied: (index) => machine.applied(index),
    restore: (chunks) => machine.restore(chunks),
    snapshot: () => {
      const snapshot = machine.snapshot()
      store.cow.active = false
      return snapshot
    },
  }
}

/**
 * Injects the `apply-out-of-order` bug. `machine` includes the observer, so the checkers see the wrong order
 * too.
 */
export const canaryOrder = (canary: Canary | null, machine: StateMachine): StateMachine =>
  canary === 'apply-out-of-order' ? withSwappedEntries(machine) : machine

/**
 * Wraps a state machine to skip the same log entries on all members, so that their tables are equal but
 * wrong.
 */
const withSkippedEntries = (machine: StateMachine): StateMachine => ({
  apply: (index, term, data) => {
    if (index % SKIP_EVERY_ENTRIES !== 0) machine.apply(index, term, data)
  },
  applied: (index) => machine.applied(index),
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
      if (held === null && index % SWAP_EVERY_ENTRIES === 0) {
        held = { index, term, data: Uint8Array.from(data) }
        return
      }
      machine.apply(index, term, data)
      release()
    },
    applied: (index) => {
      release()
      machine.applied(index)
    },
    snapshot: () => machine.snapshot(),
    restore: (chunks) => machine.restore(chunks),
  }
}

/** The `sends-old-changes` bug replaces one in this many forwarded batches with the previous batch. */
const REPEAT_EVERY_BATCHES = 20

/**
 * Injects the `sends-old-changes` bug: a member sometimes forwards its previous batch's changes under the
 * current batch number.
 */
export const canarySections = (canary: Canary | null): ((section: Uint8Array) => Uint8Array) => {
  if (canary !== 'sends-old-changes') return (section) => section
  let before: Uint8Array | null = null
  let count = 0
  return (section) => {
    const old = before
    before = Uint8Array.from(section)
    if (old === null || ++count % REPEAT_EVERY_BATCHES !== 0) return section
    old.set(section.subarray(0, BATCH_ID_BYTES))
    return old
  }
}

/** Size of the header fields that identify a batch: member ID, incarnation and batch number. */
const BATCH_ID_BYTES = 16

/** Probability that the `rejects-members` bug fails one admission check of a member. */
const REJECTION_RATE = 0.001

/** Injects the `rejects-members` bug: a current member is randomly told that it was removed. */
export const canaryRejection = (canary: Canary | null, random: Random): Rejection | null =>
  canary === 'rejects-members' && random.chance(REJECTION_RATE)
    ? { code: 'removed member', message: 'injected by a canary' }
    : null

export const canaryAnnouncer = (canary: Canary | null, store: Store, seed: number): Announcer =>
  canary === 'skips-event-commit' ? new TableTrustingAnnouncer(store, seed) : new Announcer(store, seed)

/**
 * Injects the `skips-event-commit` bug: an announce event that looks redundant in the local table is not
 * committed, which is wrong on a lagging follower.
 */
class TableTrustingAnnouncer extends Announcer {
  override announce(...args: Parameters<Announcer['announce']>): number {
    const [words, at] = args
    const word0 = words[at]!
    const plain = word0 & ~(KIND_MASK | COMPLETED | STARTED)
    const asIf = (other: number): number => {
      words[at] = other
      const what = super.announce(...args)
      words[at] = word0
      return what
    }
    if ((word0 & KIND_MASK) !== LEAVE) return asIf(plain | PUT)
    if (asIf(plain | PUT) !== CHANGE || asIf((plain | PUT) ^ SEEDER) !== CHANGE) return CHANGE
    this.scrape(words, at + WORD_HASH)
    this.count4 = this.count6 = 0
    return NONE
  }
}

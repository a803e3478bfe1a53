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

/** skip-fsync: the store acknowledges writes without syncing them. */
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
 * keeps-incarnation: the incarnation number is never incremented. forgets-votes: the vote is not persisted.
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

/** admits-copies: incarnations that should be rejected are admitted. */
export const canaryIncarnation = (canary: Canary | null, rejection: Rejection | null): Rejection | null =>
  canary === 'admits-copies' ? null : rejection

/** Intervals, in entries, at which entries are swapped or skipped. */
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

/** apply-out-of-order: wraps both the state machine and its observer. */
export const canaryOrder = (canary: Canary | null, machine: StateMachine): StateMachine =>
  canary === 'apply-out-of-order' ? withSwappedEntries(machine) : machine

/** Skips the same entries on all members, so that their tables are equal but wrong. */
const withSkippedEntries = (machine: StateMachine): StateMachine => ({
  apply: (index, term, data) => {
    if (index % SKIP_EVERY_ENTRIES !== 0) machine.apply(index, term, data)
  },
  applied: (index) => machine.applied(index),
  snapshot: () => machine.snapshot(),
  restore: (chunks) => machine.restore(chunks),
})

/** Delays an entry until the next one of the same Ready has been applied. */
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

/** One in this many forwarded batches is replaced. */
const REPEAT_EVERY_BATCHES = 20

/** sends-old-changes: sends the previous section's contents under the current batch number. */
export const canarySections = (canary: Canary | null): ((section: Uint8Array) => Uint8Array) => {
  if (canary !== 'sends-old-changes') return (section) => section
  let before: Uint8Array | null = null
  let count = 0
  return (section) => {
    const old = before
    before = Uint8Array.from(section)
    if (old === null || ++count % REPEAT_EVERY_BATCHES !== 0) return section
    old.set(section.subarray(0, NAME_BYTES))
    return old
  }
}

/** Size of a section's member, incarnation and number fields. */
const NAME_BYTES = 16

/** Probability of rejecting a dial. */
const REJECTION_RATE = 0.001

/** rejects-members: randomly tells a member that it was removed. */
export const canaryRejection = (canary: Canary | null, random: Random): Rejection | null =>
  canary === 'rejects-members' && random.chance(REJECTION_RATE)
    ? { code: 'removed member', message: 'injected by a canary' }
    : null

export const canaryAnnouncer = (canary: Canary | null, store: Store, seed: number): Announcer =>
  canary === 'skips-event-commit' ? new TableTrustingAnnouncer(store, seed) : new Announcer(store, seed)

/**
 * skips-event-commit: skips changes that look redundant in the local table, which is wrong on a lagging
 * follower.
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

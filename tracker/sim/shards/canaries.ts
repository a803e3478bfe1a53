// Planted bugs that the shard simulator must find. Each replaces one production method for the length of a
// run.

import { ShardAccounting } from '../../shard/api/accounting.ts'
import { type Gossip, ShardCaller } from '../../shard/control/calls.ts'
import { Coordinator } from '../../shard/control/coordinator.ts'
import { ShardNode } from '../../shard/control/node.ts'
import type { Announce } from '../../swarm/accounting/announce.ts'
import { RunLedger } from '../../swarm/accounting/ledger.ts'
import { PresenceFeed } from '../../swarm/accounting/presence.ts'
import { Sessions } from '../../swarm/accounting/sessions.ts'
import { TransferFeed } from '../../swarm/accounting/transfer-feed.ts'
import { EntryApplier } from '../../swarm/machine/apply.ts'
import type { Fields, View } from '../../swarm/records/record.ts'
import { ShardApplier } from '../../swarm/slots/applier.ts'
import type { ShardCommand } from '../../swarm/slots/commands.ts'
import { EPOCH_SHIFT, ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { HashTable } from '../../swarm/table/hash-table.ts'
import { Region } from '../../swarm/table/memory.ts'
import type { LinkedFields } from '../../swarm/table/record-array.ts'
import { SharedReplicaState } from '../../threads/state.ts'

/** Plants a bug and returns the function that removes it. */
type Canary = () => () => void

function replace<T extends object>(
  prototype: T,
  method: string,
  wrap: (original: (...args: never[]) => unknown) => (this: T, ...args: never[]) => unknown,
): Canary {
  return () => {
    const original = Reflect.get(prototype, method)
    if (typeof original !== 'function') throw new Error(`cannot plant a bug in the missing method ${method}`)
    Reflect.set(prototype, method, wrap(original as () => unknown))
    return () => Reflect.set(prototype, method, original)
  }
}

/** Rewrites each command before the state machine applies it. */
function rewriteCommands(rewrite: (command: ShardCommand, routes: ShardRoutes) => ShardCommand): Canary {
  return replace(
    ShardApplier.prototype,
    'apply',
    (apply) =>
      function (this: ShardApplier, command: ShardCommand, payload: Int32Array) {
        Reflect.apply(apply, this, [rewrite(command, Reflect.get(this, 'routes')), payload])
      },
  )
}

function rewriteGossip(rewrite: (gossip: Gossip) => Gossip): Canary {
  return replace(
    ShardNode.prototype,
    'ownGossip',
    (read) =>
      function (this: ShardNode) {
        return rewrite(Reflect.apply(read, this, []))
      },
  )
}

function both(first: Canary, second: Canary): Canary {
  return () => {
    const removals = [first(), second()]
    return () => {
      for (const remove of removals) remove()
    }
  }
}

const addRepeatedRuns = replace(
  RunLedger.prototype,
  'importRuns',
  (importRuns) =>
    function (this: RunLedger, runs: unknown) {
      // The ledger keeps the runs that the imported ones would replace.
      const restore = replace(RunLedger.prototype, 'removeRun', () => () => {})()
      const result = Reflect.apply(importRuns, this, [runs])
      restore()
      return result
    },
)

const keepChainsInGrowth = both(
  replace(HashTable.prototype, 'growTo', () => () => {}),
  replace(
    HashTable.prototype,
    'remove',
    (remove) =>
      function (this: HashTable<LinkedFields, Fields>, record: View<LinkedFields>) {
        // The search for a record that is not in its chain would never end.
        if (this.findAll(this.keyOf(record)).some(({ offset }) => offset === record.offset))
          Reflect.apply(remove, this, [record])
      },
  ),
)

export const CANARIES: Readonly<Record<string, Canary>> = {
  'apply-ignores-ownership': replace(EntryApplier.prototype, 'countServedRecords', () => () => 1),
  'frozen-slot-is-served': replace(
    ShardRoutes.prototype,
    'serves',
    () =>
      function (this: ShardRoutes, slot: number) {
        return this.ownerOf(slot) === this.localShard
      },
  ),
  'stale-epoch-wins': replace(
    ShardNode.prototype,
    'mergeGossip',
    (merge) =>
      function (this: ShardNode, gossip: Gossip) {
        const known = this.routes.slotWords()
        const slotWords = gossip.report?.slotWords.map((word, slot) =>
          word < known[slot]! ? word + (4 << EPOCH_SHIFT) : word,
        )
        return Reflect.apply(merge, this, [
          { ...gossip, report: gossip.report && { ...gossip.report, slotWords } },
        ])
      },
  ),
  'abort-releases': rewriteCommands((command) =>
    command.action === 'abort' ? { ...command, action: 'release' } : command,
  ),
  // Importing a chunk again does no harm by itself.
  'repeated-chunk-is-imported': both(
    addRepeatedRuns,
    rewriteCommands((command, routes) => {
      // This has the effect of an applier that does not compare the index with the number of imported chunks.
      const state = routes.state()
      const { incoming } = state
      if (command.action === 'import' && incoming?.chunks === command.index + 1)
        routes.update(() => ({ ...state, incoming: { ...incoming, chunks: command.index } }))
      return command
    }),
  ),
  'repeated-hand-over-is-added': rewriteCommands((command, routes) =>
    command.action === 'hand over' && command.from === 0
      ? { ...command, from: Math.min(0, routes.state().handOvers[command.serial] ?? 0) }
      : command,
  ),
  'running-attempt-reported-as-finished': replace(
    ShardNode.prototype,
    'routingReport',
    (read) =>
      function (this: ShardNode) {
        const report = Reflect.apply(read, this, [])
        return report && { ...report, finishedAttempt: this.routes.state().lastAttempt }
      },
  ),
  'slots-stay-with-a-removed-shard': replace(
    Coordinator.prototype,
    'changeTopology',
    (change) =>
      function (this: Coordinator, nextTopology: unknown) {
        return Reflect.apply(change, this, [nextTopology, []])
      },
  ),
  'recovered-source-forgets-its-attempts': rewriteCommands((command) =>
    command.action === 'merge' ? { ...command, lastAttempt: 0 } : command,
  ),
  'recovered-shard-0-keeps-its-epoch': rewriteCommands((command) =>
    command.action === 'new epoch' ? { ...command, epoch: 0 } : command,
  ),
  'diverged-topologies-are-not-united': replace(
    ShardNode.prototype,
    'commit',
    (commit) =>
      function (this: ShardNode, command: ShardCommand, payload?: Int32Array) {
        // Shard 0 drops the topologies that it derives from two others.
        const isDerived = command.action === 'merge' && command.topology?.lostShardCount === 0
        return Reflect.apply(commit, this, [
          isDerived ? { ...command, topology: undefined } : command,
          payload,
        ])
      },
  ),
  'config-lease-never-ends': replace(SharedReplicaState.prototype, 'hasConfigLease', () => () => true),
  'change-is-acknowledged-before-its-copy': replace(
    ShardCaller.prototype,
    'callReplica',
    (call) =>
      async function (this: ShardCaller, ...args: Parameters<ShardCaller['callReplica']>) {
        const response = await Reflect.apply(call, this, args)
        return args[2] === 'config' ? { result: { ...response.result, version: Infinity } } : response
      },
  ),
  'feed-hides-a-loss': replace(TransferFeed.prototype, 'recordLoss', () => () => {}),
  'moved-sessions-need-no-resync': replace(PresenceFeed.prototype, 'requestResync', () => () => {}),
  'runs-stay-behind': replace(RunLedger.prototype, 'exportRuns', () => () => {}),
  'sessions-are-not-purged': replace(Sessions.prototype, 'deleteSessions', () => () => {}),
  'hybrids-are-not-copied': replace(HashTable.prototype, 'overwrite', () => () => {}),
  'chains-are-not-split': keepChainsInGrowth,
  'snapshot-sees-a-later-growth': replace(Region.prototype, 'copyBeforeWrite', () => () => {}),
  'handed-over-transfers-lose-their-position': replace(
    TransferFeed.prototype,
    'appendHandedOver',
    (append) =>
      function (this: TransferFeed, transfer: unknown, origin: { serial: number; sequence: number }) {
        Reflect.apply(append, this, [transfer, { ...origin, serial: origin.serial + 100 }])
      },
  ),
}

/** The bugs that the comparison with a single cluster must find. */
export const COMPARISON_CANARIES: Readonly<Record<string, Canary>> = {
  'hybrid-swarm-stays-behind': rewriteCommands((command) =>
    command.action === 'import hybrids' ? { ...command, id: 0 } : command,
  ),
  'hybrid-runs-stay-behind': rewriteCommands((command) =>
    command.action === 'import hybrids' && command.kind === 'runs' ? { ...command, id: 0 } : command,
  ),
  'moving-hybrid-is-served': replace(
    ShardRoutes.prototype,
    'servesInfoHash',
    () =>
      function (this: ShardRoutes, words: Int32Array, at: number) {
        return !this.isSharded || this.serves(this.slotOf(words, at))
      },
  ),
  'repeated-runs-are-added': addRepeatedRuns,
  'chains-are-not-split': keepChainsInGrowth,
  'peer-details-are-not-compared': rewriteGossip((gossip) => ({ ...gossip, peerDetails: true })),
  'one-import-at-a-time': rewriteGossip((gossip) =>
    gossip.incoming === null ? gossip : { ...gossip, importBlocker: 'it is importing other slots' },
  ),
  'unused-shard-must-respond': replace(
    ShardAccounting.prototype,
    'callShard',
    (call) =>
      function (this: ShardAccounting, shard: object, ...rest: unknown[]) {
        return Reflect.apply(call, this, [{ ...shard, wasActive: true }, ...rest])
      },
  ),
  'repeated-completion-is-counted': replace(RunLedger.prototype, 'claimCompletion', () => () => true),
  'missing-key-is-another-client': replace(
    RunLedger.prototype,
    'record',
    (record) =>
      function (this: RunLedger, announce: Announce, wasInSwarm: boolean) {
        return Reflect.apply(record, this, [{ ...announce, key: announce.key || -1 }, wasInSwarm])
      },
  ),
  'moved-swarms-are-not-purged': replace(
    ShardApplier.prototype,
    'purge',
    () =>
      function (this: ShardApplier) {
        const routes: ShardRoutes = Reflect.get(this, 'routes')
        const state = routes.state()
        routes.update(() => ({ ...state, purgeCursor: null }))
      },
  ),
}

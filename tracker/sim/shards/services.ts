// The services that a simulated replica offers on its main thread. They reach other shards without delay.

import { FEED_READERS } from '../../admin/control/shards.ts'
import { createPeerTotalsScanner, type PeerTotalsScanner } from '../../main-thread/stats/table-scan.ts'
import { ShardAccounting } from '../../shard/api/accounting.ts'
import { serveSwarmTotals } from '../../shard/api/totals.ts'
import type { Store } from '../../swarm/table/store.ts'

/** The parts of a simulated replica (deployment.ts) that its services use. */
type Replica = {
  readonly store: Store
  replicaOfShard(shard: number): { readonly isConnected: boolean; readonly services: SimServices } | undefined
}

export class SimServices {
  readonly accounting: ShardAccounting
  readonly peerTotals: PeerTotalsScanner
  readonly readTotals: ReturnType<typeof serveSwarmTotals>
  private readonly handlersByService = new Map<object, (request: never) => unknown>()

  constructor(replica: Replica) {
    const channels = {
      handleJsonCalls: (service: object, handle: (request: never) => unknown) =>
        void this.handlersByService.set(service, handle),
      callJson: async <T>(shard: number | string, service: object, request: unknown): Promise<T> => {
        const target = replica.replicaOfShard(shard as number)
        if (!target?.isConnected) throw new Error(`shard ${shard} is unavailable`)
        return target.services.handlersByService.get(service)!(request as never) as T
      },
    }
    this.accounting = new ShardAccounting(replica.store, channels, FEED_READERS)
    this.peerTotals = createPeerTotalsScanner(replica.store)
    this.readTotals = serveSwarmTotals(replica.store, channels, this.peerTotals)
  }
}

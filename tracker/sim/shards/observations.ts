// What the users of a tracker can see, in a form that is equal for equal trackers.

import { AWAIT_COMMIT, isSuccess, type PipelineResult, UNAUTHORIZED } from '../../announce/outcomes.ts'
import { AnnounceRequest } from '../../announce/request.ts'
import { listCredentials } from '../../swarm/credentials/credentials.ts'
import { Announcer } from '../../swarm/queries/announce.ts'
import * as change from '../../swarm/table/change.ts'
import { APPLIED, MOVED } from '../../threads/outcome.ts'
import type { SimReplica } from './deployment.ts'

const MAX_PEERS = 50
const peers = new Uint16Array(MAX_PEERS * 9)
const handles = new Int32Array(MAX_PEERS)

export function hexOf(infoHash: Int32Array): string {
  return Buffer.from(infoHash.buffer).toString('hex', 0, 4)
}

/** Executes an announce at a replica at once. Returns the response, or null if the client must retry. */
export function announceAt(replica: SimReplica, words: Int32Array): string | null {
  const { shard, peerRefreshRing } = replica
  const request = new AnnounceRequest(words, peers, MAX_PEERS)
  request.arrivedMs = shard.deployment.clock.now()
  replica.catchUp()
  const pipeline = replica.beginRequest()
  let outcome: PipelineResult = pipeline.announce(request)
  peerRefreshRing.publishToConsumer()
  if (peerRefreshRing.readableCount() > 0)
    shard.commitBatch((writer) => writer.takeRefreshes(0, peerRefreshRing))
  if (outcome === AWAIT_COMMIT) {
    shard.commitBatch((writer) => writer.addChanges(0, { words, at: () => 0 }, 0, 1))
    replica.catchUp()
    outcome = pipeline.afterCommit(request, replica.wasLastChangeMoved ? MOVED : APPLIED)
  }
  if (outcome === UNAUTHORIZED) return 'unauthorized'
  return isSuccess(outcome) ? describeSwarm(pipeline.announcer) : null
}

/** Returns the scrape of a torrent and all its peers, with the first word of their peer IDs. */
export function swarmAt({ store }: SimReplica, infoHash: Int32Array): string {
  const announcer = new Announcer(store, 1)
  const words = new Int32Array(24).fill(change.KIND_PUT_PEER, 0, 1)
  words.set([0x08080808], change.CHANGE_ADDRESS_OFFSET)
  words.set(infoHash, change.CHANGE_INFO_HASH_OFFSET)
  announcer.buildResponse(words, 0, MAX_PEERS, 3, peers, 0, handles)
  const peerId = new Int32Array(5)
  const ids = Array.from(
    handles.subarray(0, announcer.ipv4PeersWritten + announcer.ipv6PeersWritten),
    (handle) => (announcer.copyPeerId(handle, peerId) ? peerId[0] : 'unknown'),
  )
  return `${describeSwarm(announcer)} with the peer IDs ${ids.sort()}`
}

export function completionsAt({ store }: SimReplica, infoHash: Int32Array): number {
  const announcer = new Announcer(store, 1)
  announcer.scrape(infoHash, 0)
  return announcer.completed
}

/** Returns what `skep ctl passkeys list` shows. */
export async function passkeysAt({ store, services }: SimReplica): Promise<string[]> {
  const credentials = await services.accounting.withTotals(listCredentials(store, 'passkey'))
  return credentials.map(
    ({ name, peers, announces, downloadedBytes, uploadedBytes, seenSecondsAgo }) =>
      `${name}: ${JSON.stringify({ peers, announces, downloadedBytes, uploadedBytes, seenSecondsAgo })}`,
  )
}

/** Returns the totals that /stats shows once each replica has scanned its table. */
export async function statsAt({ shard: { deployment }, services }: SimReplica): Promise<string> {
  for (const shard of [...deployment.shards, ...deployment.otherClusters])
    for (const replica of shard.replicas) replica.services.peerTotals.scanNextSlice()
  return JSON.stringify(await services.readTotals(Number.POSITIVE_INFINITY))
}

function describeSwarm({ seeders, leechers, completed, ipv4PeersWritten, ipv6PeersWritten }: Announcer) {
  const listed = (first: number, count: number, size: number): string[] =>
    Array.from({ length: count }, (_, i) => {
      const at = first + i * size
      return `client ${(peers[at + 1]! >> 8) - 1} at IPv${size === 3 ? 4 : 6} ${peers[at + size - 1]}`
    })
  const all = [...listed(0, ipv4PeersWritten, 3), ...listed(3 * ipv4PeersWritten, ipv6PeersWritten, 9)]
  return `${seeders} seeders, ${leechers} leechers, ${completed} completed [${all.sort().join(', ')}]`
}

/** A site that reads the transfer feed. */
export class FeedReader {
  readonly transfers: {
    name: string
    torrent: string
    downloadedBytes: number
    uploadedBytes: number
    completed: boolean
    seedSeconds: number
  }[] = []
  private cursor = ''

  /** Reads to the end of the feed. Rejects if `skep ctl passkeys feed` would fail. */
  async read({ services }: SimReplica): Promise<void> {
    for (;;) {
      const { transfers, nextCursor, unreachableShards } = await services.accounting.readTransfers(
        this.cursor,
        1000,
      )
      for (const { name, infoHash, downloadedBytes, uploadedBytes, completed, seedSeconds } of transfers) {
        const torrent = infoHash.subarray(0, 4).toHex()
        this.transfers.push({ name, torrent, downloadedBytes, uploadedBytes, completed, seedSeconds })
      }
      this.cursor = nextCursor
      if (unreachableShards?.length)
        throw new Error(`cannot read the transfers of shard ${unreachableShards}`)
      if (transfers.length === 0) return
    }
  }

  /** The lines in sorted order, because those of different shards have none. */
  get lines(): string[] {
    return this.transfers.map((transfer) => JSON.stringify(transfer)).sort()
  }
}

// Keeps the swarm table in line with the peers that are connected to this replica. No client waits for these
// changes, so they share one commit per second. A peer is checked only when it may have become late or have
// expired, and after a change of the cluster's rules. It has no sockets or timers.

import { intervalReply, MAX_WEB_INTERVAL_SECONDS } from '@skep/wire/tracker/web-tracker.ts'
import { INVALID } from '../../announce/outcomes.ts'
import type { AnnouncePipeline } from '../../announce/pipeline.ts'
import { hasOtherOwningRun } from '../../swarm/peers/socket-owners.ts'
import type { WebAnnouncer } from '../../swarm/queries/web-announce.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { WebCounts } from './connection/counters.ts'
import type { WebChangeRecord } from './peers/change-record.ts'
import { earnsCredit, hasPasskey, type PeerRegistry, type WebPeer } from './peers/registry.ts'
import type { ShardProxy } from './shard-proxy.ts'

const UPKEEP_INTERVAL_MS = 1000
/** Fraction of the queue of uncommitted changes that upkeep may use. The rest is for clients' announces. */
const MAX_QUEUE_SHARE = 0.5
/** After a change of the rules, it takes this many seconds to check all peers. */
const FULL_CHECK_SECONDS = 16
/**
 * A refresh or change this often tells the cluster that this replica still holds its sockets
 * (socket-owners.ts).
 */
const HEARTBEAT_INTERVAL_MS = 8000

/** A peer whose entry in the table may be wrong. Sometimes only its key (info_hash, peer_id) is known. */
export type OutdatedPeer = Pick<WebPeer, 'infoHashAndPeerId'> &
  Partial<Pick<WebPeer, 'lastAnnouncingClient' | 'announcedState'>>

export type PeerUpkeepOptions = {
  readonly store: Store
  readonly localMember: { readonly id: number; readonly incarnation: number }
  readonly counts: WebCounts
  readonly registry: PeerRegistry
  readonly pipeline: AnnouncePipeline
  readonly announcer: WebAnnouncer
  readonly record: WebChangeRecord
  readonly shardProxy?: ShardProxy | undefined
  readonly commitQueue: { readonly capacity: number; readonly usedSlotCount: number }
  /** Queues `record`, which changes `peer` or else all peers. Returns false if the disk or queue is full. */
  readonly queueChange: (peer: OutdatedPeer | null) => boolean
  /** Passes the pipeline's queued refreshes to the replica thread. */
  readonly publishRefreshes: () => void
}

export class PeerUpkeep {
  private readonly options: PeerUpkeepOptions
  private readonly outdatedPeers = new Map<string, OutdatedPeer>()
  /** True if the outdated peers must not wait for the next second. */
  private isUrgent = false
  /** The peers that have yet to be checked against `checkedRules`. */
  private uncheckedPeers: WebPeer[] = []
  private checksPerSecond = 0
  private checkedRules = ''
  private nextUpkeepAtMs = 0
  private lastHeartbeatMs = Number.NEGATIVE_INFINITY

  constructor(options: PeerUpkeepOptions) {
    this.options = options
  }

  /** Schedules a change that copies the peer from the registry to the table, or removes it if it is gone. */
  markOutdated({ infoHashAndPeerId, lastAnnouncingClient, announcedState }: OutdatedPeer): void {
    if (lastAnnouncingClient === undefined || announcedState === undefined) {
      if (!this.outdatedPeers.has(infoHashAndPeerId))
        this.outdatedPeers.set(infoHashAndPeerId, { infoHashAndPeerId })
      return
    }
    this.outdatedPeers.set(infoHashAndPeerId, { infoHashAndPeerId, lastAnnouncingClient, announcedState })
    // The peer may take a place under its passkey's limit, which a reloaded page needs at once.
    if (this.options.pipeline.checksCredentials && hasPasskey(lastAnnouncingClient)) this.isUrgent = true
  }

  /** Call after a peer's activity has changed. */
  onActivity(peer: WebPeer, nowMs: number): void {
    const { registry, store } = this.options
    const { lateAtMs, expiresAtMs } = peer.activity
    const isOverdue = nowMs >= lateAtMs
    const isLate = isOverdue && !earnsCredit(peer)
    if (peer.isLate !== isLate) {
      peer.isLate = isLate
      if (store.limits.details) this.markOutdated(peer)
    }
    const dueMs = Math.min(isOverdue ? expiresAtMs : lateAtMs, expiresAtMs, nowMs + this.refreshAfterMs)
    registry.dueChecks.add(peer, dueMs)
  }

  /** Half of `--interval-max`. The table would expire a peer after four times as long. */
  private get refreshAfterMs(): number {
    return this.options.store.control.intervalMaxSeconds * 500
  }

  /** Does the work that is due. Call several times per second, after `beginBatch` of the pipeline. */
  run(nowMs: number): void {
    const { pipeline, publishRefreshes } = this.options
    if (pipeline.isStopping || !pipeline.hasLease) return
    const isDue = nowMs >= this.nextUpkeepAtMs
    if (isDue) {
      this.nextUpkeepAtMs = (Math.floor(nowMs / UPKEEP_INTERVAL_MS) + 1) * UPKEEP_INTERVAL_MS
      this.checkPeers(nowMs)
      publishRefreshes()
    }
    if (isDue || this.isUrgent) this.queueChanges(nowMs)
    if (isDue) this.endPreviousRun()
  }

  private checkPeers(nowMs: number): void {
    const { registry, store, announcer } = this.options
    for (const peer of registry.dueChecks.takeDue(nowMs)) {
      if (nowMs >= peer.activity.expiresAtMs) this.expire(peer)
      else {
        this.onActivity(peer, nowMs)
        this.checkEntry(peer, this.refreshAfterMs, nowMs)
      }
    }
    // The owner bit changes when the table has dropped this replica's peers, as during a partition.
    const rules = `${store.control.adminEntryCount} ${announcer.localReplicaOwnerBit}`
    if (rules !== this.checkedRules && this.uncheckedPeers.length === 0) {
      this.checkedRules = rules
      this.uncheckedPeers = [...registry.peers()]
      this.checksPerSecond = Math.ceil(registry.size / FULL_CHECK_SECONDS)
    }
    for (const peer of this.uncheckedPeers.splice(-this.checksPerSecond))
      if (registry.get(peer.infoHashAndPeerId) === peer) this.checkEntry(peer, this.refreshAfterMs, nowMs)
    const [anyPeer] = registry.peers()
    if (anyPeer !== undefined && nowMs - this.lastHeartbeatMs >= HEARTBEAT_INTERVAL_MS)
      this.checkEntry(anyPeer, 0, nowMs)
  }

  private expire(peer: WebPeer): void {
    const { registry, counts, shardProxy } = this.options
    counts.expired++
    registry.removePeer(peer)
    this.markOutdated(peer)
    // Trystero applies this after its next announce, so a longer one would make it expire again.
    const seconds = peer.activity.intervalMs / 1000 || MAX_WEB_INTERVAL_SECONDS
    for (const client of peer.connections) {
      // A browser that is still there, but has no announce timer, returns after this.
      client.send(intervalReply(peer.infoHashAndPeerId.slice(0, 20), seconds))
      // After a permanent failure, the replica that holds the socket does not announce the peer again.
      shardProxy?.onPeerOutcome(client, peer.infoHashAndPeerId, INVALID)
    }
  }

  /** Checks that a peer is admitted and stored. Refreshes its entry if that is `refreshAfterMs` old. */
  private checkEntry(peer: WebPeer, refreshAfterMs: number, nowMs: number): void {
    const { counts, pipeline, announcer, record } = this.options
    if (this.outdatedPeers.has(peer.infoHashAndPeerId)) return
    if (!this.writeAdmittedPeer(peer, nowMs)) return void this.markOutdated(peer)
    const refresh = announcer.encodeRefreshIfDue(record.words, refreshAfterMs)
    if (refresh !== null) {
      if (refresh !== 0 && pipeline.refreshes.addTimestamp(refresh)) this.lastHeartbeatMs = nowMs
    } else if (!announcer.isTorrentDenied(record.words, 0)) {
      counts.restored++
      this.markOutdated(peer)
    }
  }

  /**
   * Writes a peer's change record. It unregisters the connections that are no longer admitted, and returns
   * false if none remains.
   */
  private writeAdmittedPeer(peer: WebPeer, nowMs: number): boolean {
    const { registry, record } = this.options
    do {
      record.writePut(peer.infoHashAndPeerId, peer.announcedState, peer.connections[0]!, peer.isLate)
      if (record.admitOnBehalfOf(peer.lastAnnouncingClient, nowMs)) return true
    } while (!registry.unregister(peer, peer.lastAnnouncingClient))
    return false
  }

  /** Queues the changes of the outdated peers, as far as there is room. */
  private queueChanges(nowMs: number): void {
    const { registry, record, commitQueue, queueChange, shardProxy } = this.options
    for (const [key, outdated] of this.outdatedPeers) {
      if (commitQueue.usedSlotCount >= commitQueue.capacity * MAX_QUEUE_SHARE) break
      if (shardProxy?.serves(key) !== false) {
        const peer = registry.get(key)
        if (peer === undefined || !this.writeAdmittedPeer(peer, nowMs)) {
          const { announcedState, lastAnnouncingClient } = peer ?? outdated
          record.writeRemoval(key, announcedState, nowMs - (announcedState?.announcedAtMs ?? nowMs))
          if (lastAnnouncingClient !== undefined) record.admitOnBehalfOf(lastAnnouncingClient, nowMs)
        }
        if (!queueChange(outdated)) break
        this.lastHeartbeatMs = nowMs
      }
      this.outdatedPeers.delete(key)
    }
    this.isUrgent = this.outdatedPeers.size > 0
  }

  /**
   * Until this process commits a batch, offers for the sockets of the previous one come here and are lost.
   */
  private endPreviousRun(): void {
    const { store, registry, commitQueue, localMember } = this.options
    const isIdle = registry.size + commitQueue.usedSlotCount === 0
    if (isIdle && hasOtherOwningRun(store, localMember.id, localMember.incarnation)) this.removeAllPeers()
  }

  /** Removes all peers of this replica from the table, with a single change. */
  removeAllPeers(): void {
    this.outdatedPeers.clear()
    this.options.record.writeRemovalOfAll()
    this.options.queueChange(null)
  }

  get hasOutdatedPeers(): boolean {
    return this.outdatedPeers.size > 0
  }
}

// Discovers Skep trackers on the local network by multicast (lib/wire/tracker/discovery.ts). Queries are sent
// only while a torrent needs a tracker. Any host on the network can respond, so only URLs on the local
// network are accepted, and they are used only for torrents without trackers of their own.

import { randomInt } from 'node:crypto'
import { backoffMs } from '@skep/wire/backoff.ts'
import {
  DISCOVERY_GROUP_4,
  DISCOVERY_GROUP_6,
  DISCOVERY_PORT,
  type Discovered,
  decodeDiscovered,
  encodeDiscoveryQuery,
} from '@skep/wire/tracker/discovery.ts'
import { hostPortOf, isOnOwnNetwork } from '../../network/address-policy.ts'
import { DIRECT_NETWORK, type Network } from '../../network/network.ts'
import { listNetworkInterfaces, MulticastSenders, type NetworkInterface } from './multicast-sockets.ts'

/**
 * The intervals between multicast queries for trackers. Once a cluster has responded, the queries continue at
 * the longest interval, to detect new replicas.
 */
const QUERY_BACKOFF = { initialMs: 500, maxMs: 300_000 }
const MAX_DISCOVERED_CLUSTERS = 8
/** Maximum number of tracker tiers (BEP 12) across all clusters. */
const MAX_DISCOVERED_TRACKER_TIERS = 16

export type AnnounceTiers = readonly (readonly string[])[]

export type LanTrackerDiscoveryOptions = {
  readonly network?: Network
  /** Tracker tiers found in an earlier run. They are used until a cluster responds. */
  readonly savedTiers: AnnounceTiers
  /** Called when the discovered tracker URLs change. */
  onTiersChanged(tiers: AnnounceTiers): void
  /** Overrides the well-known multicast port in tests. */
  readonly multicastPort?: number
  readonly listInterfaces?: () => readonly NetworkInterface[]
}

export type LanTrackerDiscovery = {
  /**
   * Calls the listener with the known tracker tiers, if any, and again on each change. Returns a function
   * that unsubscribes.
   */
  subscribe(listener: (tiers: AnnounceTiers) => void): () => void
  stop(): void
}

export function openLanTrackerDiscovery(options: LanTrackerDiscoveryOptions): LanTrackerDiscovery {
  const {
    savedTiers,
    onTiersChanged,
    multicastPort = DISCOVERY_PORT,
    network = DIRECT_NETWORK,
    listInterfaces = () => listNetworkInterfaces(network.interfaceName),
  } = options
  const group = { 4: DISCOVERY_GROUP_4, 6: DISCOVERY_GROUP_6, port: multicastPort }
  const transaction = randomInt(2 ** 32)
  const clusters = new Map<string, AnnounceTiers>()
  const listeners = new Set<(tiers: AnnounceTiers) => void>()
  let tiers = savedTiers
  let queryCount = 0
  let hasResponse = false
  let timer: NodeJS.Timeout | undefined

  const senders = new MulticastSenders(network, (bytes, from) => {
    const response = decodeDiscovered(bytes)
    if (response?.transaction !== transaction || !isOnOwnNetwork(from)) return
    const { cluster } = response.found
    if (clusters.size >= MAX_DISCOVERED_CLUSTERS && !clusters.has(cluster)) return
    clusters.set(cluster, filterLocalTiers(response.found))
    hasResponse = true
    const now = [...clusters.values()].flat().slice(0, MAX_DISCOVERED_TRACKER_TIERS)
    if (JSON.stringify(now) === JSON.stringify(tiers)) return
    tiers = now
    onTiersChanged(tiers)
    for (const listener of listeners) listener(tiers)
  })
  const sendQuery = (): void => {
    senders.setInterfaces(listInterfaces())
    const question = encodeDiscoveryQuery(transaction)
    senders.sendOnAllInterfaces(group, () => question)
    timer = setTimeout(sendQuery, hasResponse ? QUERY_BACKOFF.maxMs : backoffMs(QUERY_BACKOFF, queryCount++))
  }
  const stopQuerying = (): void => {
    clearTimeout(timer)
    timer = undefined
    queryCount = 0
    hasResponse = false
    senders.close()
  }
  const stopWatchingNetwork = network.onChange((change) => {
    if (change !== 'interface' || timer === undefined) return
    stopQuerying()
    sendQuery()
  })
  return {
    subscribe(listener) {
      listeners.add(listener)
      if (tiers.length > 0) listener(tiers)
      if (timer === undefined) sendQuery()
      return () => {
        listeners.delete(listener)
        if (listeners.size === 0) stopQuerying()
      }
    },
    stop() {
      stopWatchingNetwork()
      stopQuerying()
    },
  }
}

/** Keeps only UDP and HTTP(S) tracker URLs on the local network. */
function filterLocalTiers({ announceList }: Discovered): AnnounceTiers {
  return announceList
    .map((urls) =>
      urls.filter((url) => /^(udp|https?):/.test(url) && isOnOwnNetwork(hostPortOf(url)?.host ?? '')),
    )
    .filter((urls) => urls.length > 0)
}

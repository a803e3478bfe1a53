// Discovers Skep trackers on the local network by multicast (wire/tracker/discovery.ts). Queries are sent
// only while a torrent needs a tracker. Any host on the network can respond, so only URLs on the local
// network are accepted, and they are used only for torrents without trackers of their own.

import { randomInt } from 'node:crypto'
import {
  DISCOVERY_GROUP_4,
  DISCOVERY_GROUP_6,
  DISCOVERY_PORT,
  type Discovered,
  decodeDiscovered,
  encodeDiscoveryQuery,
} from '@skep/wire/tracker/discovery.ts'
import { hostPortOf, isOnOwnNetwork } from '../address-policy.ts'
import { listNetworkInterfaces, MulticastSenders, type NetworkInterface } from './multicast-sockets.ts'

/** Initial interval between multicast queries for trackers. It doubles up to the maximum. */
const MIN_QUERY_INTERVAL_MS = 500
/** Queries continue at this interval after a response, because cluster membership changes. */
const MAX_QUERY_INTERVAL_MS = 300_000
const MAX_CLUSTERS = 8
/** Maximum number of tracker tiers (BEP 12) across all clusters. */
const MAX_TIERS = 16

export type AnnounceTiers = readonly (readonly string[])[]

export type ClustersOptions = {
  /** Tracker tiers found in an earlier run. They are used until a cluster responds. */
  readonly saved: AnnounceTiers
  /** Called when the discovered tracker URLs change. */
  onFound(tiers: AnnounceTiers): void
  /** Overrides the well-known multicast port in tests. */
  readonly groupPort?: number
  readonly links?: () => readonly NetworkInterface[]
}

export type Clusters = {
  /**
   * Calls the listener with the known tracker tiers, if any, and again on each change. Returns a function
   * that unsubscribes.
   */
  subscribe(listener: (tiers: AnnounceTiers) => void): () => void
  stop(): void
}

export function openClusters(options: ClustersOptions): Clusters {
  const { saved, onFound, groupPort = DISCOVERY_PORT, links = listNetworkInterfaces } = options
  const group = { 4: DISCOVERY_GROUP_4, 6: DISCOVERY_GROUP_6, port: groupPort }
  const transaction = randomInt(2 ** 32)
  const clusters = new Map<string, AnnounceTiers>()
  const listeners = new Set<(tiers: AnnounceTiers) => void>()
  let tiers = saved
  let intervalMs = MIN_QUERY_INTERVAL_MS
  let timer: NodeJS.Timeout | undefined

  const senders = new MulticastSenders((bytes, from) => {
    const response = decodeDiscovered(bytes)
    if (response?.transaction !== transaction || !isOnOwnNetwork(from)) return
    const { cluster } = response.found
    if (clusters.size >= MAX_CLUSTERS && !clusters.has(cluster)) return
    clusters.set(cluster, filterLocalTiers(response.found))
    intervalMs = MAX_QUERY_INTERVAL_MS
    const now = [...clusters.values()].flat().slice(0, MAX_TIERS)
    if (JSON.stringify(now) === JSON.stringify(tiers)) return
    tiers = now
    onFound(tiers)
    for (const listener of listeners) listener(tiers)
  })
  const sendQuery = (): void => {
    senders.setInterfaces(links())
    const question = encodeDiscoveryQuery(transaction)
    senders.send(group, () => question)
    timer = setTimeout(sendQuery, intervalMs)
    intervalMs = Math.min(MAX_QUERY_INTERVAL_MS, intervalMs * 2)
  }
  const stopQuerying = (): void => {
    clearTimeout(timer)
    timer = undefined
    intervalMs = MIN_QUERY_INTERVAL_MS
    senders.close()
  }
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
    stop: stopQuerying,
  }
}

/** Keeps only UDP and HTTP(S) tracker URLs on the local network. */
const filterLocalTiers = ({ announceList }: Discovered): AnnounceTiers =>
  announceList
    .map((urls) =>
      urls.filter((url) => /^(udp|https?):/.test(url) && isOnOwnNetwork(hostPortOf(url)?.host ?? '')),
    )
    .filter((urls) => urls.length > 0)

// Client side of multicast tracker discovery (lib/wire/tracker/discovery.ts). It uses node:dgram, so it works
// on any platform. Responses are matched by transaction ID but are not authenticated.

import { randomInt } from 'node:crypto'
import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { setTimeout as wait } from 'node:timers/promises'
import type { Endpoint } from '@skep/runtime/options/values.ts'
import { type Discovered, decodeDiscovered, encodeDiscoveryQuery } from '@skep/wire/tracker/discovery.ts'
import { groupsForInterfaceFamilies, type NetworkInterface } from './links.ts'

/** Interval at which a discovery query is resent until a tracker responds. */
const QUERY_RETRANSMIT_INTERVAL_MS = 500
/** How long to wait for other clusters after the first response. */
const WAIT_FOR_OTHER_CLUSTERS_MS = 300
/** Maximum number of results, since any host on the network can send responses. */
const MAX_DISCOVERED_CLUSTERS = 64

/** A discovered cluster. `from` lists the addresses that responded. */
export type DiscoveredCluster = Discovered & { readonly from: readonly string[] }

type MulticastGroups = { readonly group: Endpoint | null; readonly group6: Endpoint | null }

/**
 * Sends a discovery query on each network interface in `links` and returns one result per cluster, possibly
 * none. Stops shortly after the first response or at `timeoutMs`. Rejects if no interface can send.
 */
export async function discoverClusters(
  links: readonly NetworkInterface[],
  groups: MulticastGroups,
  timeoutMs: number,
): Promise<DiscoveredCluster[]> {
  const query = encodeDiscoveryQuery(randomInt(2 ** 32))
  const found = new Map<string, DiscoveredCluster>()
  const first = new AbortController()
  const onResponse = (bytes: Uint8Array, from: string): void => {
    const response = decodeDiscovered(bytes)
    if (response === null || response.transaction !== new DataView(query.buffer).getUint32(8)) return
    const known = found.get(response.found.cluster)
    if (known === undefined && found.size >= MAX_DISCOVERED_CLUSTERS) return
    found.set(
      response.found.cluster,
      known === undefined
        ? { ...response.found, from: [from] }
        : mergeDiscovered(known, response.found, from),
    )
    first.abort()
  }
  const targets = links.flatMap((link) =>
    groupsForInterfaceFamilies(link, groups).map((group) => ({ link, group })),
  )
  const opened = await Promise.allSettled(
    targets.map(({ link, group }) => openQuerySocket(link, group, onResponse)),
  )
  const sockets = opened.flatMap((item) => (item.status === 'fulfilled' ? [item.value] : []))
  try {
    const failure = opened.find((item) => item.status === 'rejected')
    if (sockets.length === 0)
      throw failure?.reason ?? new Error('no network interface has an IP address for multicast')
    const until = performance.now() + timeoutMs
    for (let left = timeoutMs; left > 0 && !first.signal.aborted; left = until - performance.now()) {
      for (const { socket, group } of sockets) socket.send(query, group.port, group.host, () => {})
      await wait(Math.min(QUERY_RETRANSMIT_INTERVAL_MS, left), undefined, { signal: first.signal }).catch(
        () => {},
      )
    }
    if (found.size > 0) await wait(WAIT_FOR_OTHER_CLUSTERS_MS)
  } finally {
    for (const { socket } of sockets) socket.close()
  }
  return [...found.values()]
}

/** Opens a socket for querying a multicast group on one network interface. */
export async function openQuerySocket(
  { name, addresses }: NetworkInterface,
  group: Endpoint,
  onResponse: (bytes: Uint8Array, from: string) => void,
): Promise<{ readonly socket: Socket; readonly group: Endpoint }> {
  const v6 = group.host.includes(':')
  const socket = createSocket(v6 ? 'udp6' : 'udp4')
  socket.on('message', (bytes, { address }) => onResponse(bytes, address))
  try {
    const ipv4 = v6 ? undefined : addresses.find(({ address }) => !address.includes(':'))!.address
    socket.bind(0, ipv4)
    await once(socket, 'listening')
    socket.setMulticastInterface(ipv4 ?? `::%${name}`)
    socket.setMulticastTTL(1)
    // Ignore socket errors after the bind. They affect single queries, which are retransmitted.
    socket.on('error', () => {})
    return { socket, group }
  } catch (error) {
    socket.close()
    throw error
  }
}

/** Merges a response for the same cluster from another address or IP family. */
function mergeDiscovered(
  known: DiscoveredCluster,
  { announceList }: Discovered,
  from: string,
): DiscoveredCluster {
  const urls = new Set(known.announceList.flat())
  return {
    ...known,
    announceList: [
      ...known.announceList,
      ...announceList.filter((tier) => tier.some((url) => !urls.has(url))),
    ],
    from: [...new Set([...known.from, from])],
  }
}

// Browses for trackers with one-shot multicast DNS queries (RFC 6762, section 5.1). It queries from an
// ephemeral port, so responses arrive by unicast and do not conflict with the host's responder. It finds Skep
// replicas, which advertise their announce URLs, and other trackers under a BEP 22 style service name. This
// also works where switches forward only link-local groups. Responses are not authenticated.

import { randomInt } from 'node:crypto'
import { setTimeout as wait } from 'node:timers/promises'
import { decodeDns, encodeDns, type Question } from '@skep/wire/net/dns.ts'
import { isAnnounceUrl, isClusterId, isValidName } from '@skep/wire/tracker/discovery.ts'
import { type DiscoveredCluster, openQuerySocket } from '../common/discovery-client.ts'
import { groupsForInterfaceFamilies, type NetworkInterface } from '../common/links.ts'
import { MDNS_GROUPS, SKEP_SERVICE_TYPE, TRACKER_SERVICE_TYPE } from './records.ts'
import { type ResolvedService, ServiceResolver } from './resolver.ts'

/** Interval at which an unanswered mDNS query is resent. */
const QUERY_RETRANSMIT_INTERVAL_MS = 1000
/** How long to wait for more responses after the last new record. */
const WAIT_FOR_MORE_RECORDS_MS = 300
/** Maximum number of times that one search waits for mDNS responses and then queries again. */
const MAX_QUERY_ROUNDS = 20
const SERVICE_TYPES = [`${SKEP_SERVICE_TYPE}.local`, `${TRACKER_SERVICE_TYPE}.local`]

/**
 * Returns the trackers found within `timeoutMs` or until `stopSignal` aborts. Rejects if it cannot send at
 * all.
 */
export async function discoverTrackersByMdns(
  links: readonly NetworkInterface[],
  timeoutMs: number,
  stopSignal = new AbortController().signal,
): Promise<DiscoveredCluster[]> {
  const id = randomInt(1, 0x10000)
  const resolver = new ServiceResolver(SERVICE_TYPES)
  const from = new Set<string>()
  let newRecord = new AbortController()
  const onResponse = (bytes: Uint8Array, address: string): void => {
    const message = decodeDns(bytes)
    if (message === null || message.id !== id || !resolver.addResponse(message)) return
    from.add(address)
    newRecord.abort()
  }
  const targets = links.flatMap((link) =>
    groupsForInterfaceFamilies(link, MDNS_GROUPS).map((group) => ({ link, group })),
  )
  const opened = await Promise.allSettled(
    targets.map(({ link, group }) => openQuerySocket(link, group, onResponse)),
  )
  const sockets = opened.flatMap((item) => (item.status === 'fulfilled' ? [item.value] : []))
  const query = (questions: readonly Question[]): void => {
    const rest = { response: false, truncated: false, answers: [], authorities: [], additionals: [] }
    const bytes = encodeDns({ id, questions, ...rest })
    for (const { socket, group } of sockets) socket.send(bytes, group.port, group.host, () => {})
  }
  try {
    const failure = opened.find((item) => item.status === 'rejected')
    if (sockets.length === 0)
      throw failure?.reason ?? new Error('no network interface has an IP address for multicast')
    const until = performance.now() + timeoutMs
    const services = SERVICE_TYPES.map((name): Question => ({ name, type: 'PTR', unicast: false }))
    query(services)
    for (
      let round = 0;
      round < MAX_QUERY_ROUNDS && !stopSignal.aborted && performance.now() < until;
      round++
    ) {
      const complete =
        resolver.resolvedServices().length > 0 && resolver.questionsForMissingRecords().length === 0
      const longest = Math.min(
        complete ? WAIT_FOR_MORE_RECORDS_MS : QUERY_RETRANSMIT_INTERVAL_MS,
        until - performance.now(),
      )
      newRecord = new AbortController()
      const signal = AbortSignal.any([newRecord.signal, stopSignal])
      const quiet = await wait(longest, true, { signal }).catch(() => false)
      if (quiet && complete) break
      const missing = resolver.questionsForMissingRecords()
      if (missing.length > 0) query(missing)
      else if (quiet) query(services)
    }
  } finally {
    for (const { socket } of sockets) socket.close()
  }
  return groupByCluster(resolver.resolvedServices(), [...from])
}

/** Groups Skep replicas by cluster. Other trackers are returned individually, with an empty cluster ID. */
export function groupByCluster(
  services: readonly ResolvedService[],
  from: readonly string[],
): DiscoveredCluster[] {
  const clusters = new Map<string, { members: Set<string>; urls: Set<string> }>()
  const others: DiscoveredCluster[] = []
  for (const { txtAttributes, serviceInstanceName, type, addresses, port } of services) {
    const cluster = txtAttributes.get('cluster') ?? ''
    const name = txtAttributes.get('name') ?? ''
    if (isClusterId(cluster) && isValidName(name)) {
      const known = clusters.get(cluster) ?? { members: new Set(), urls: new Set() }
      clusters.set(cluster, known)
      known.members.add(name)
      for (const key of ['udp', 'udp6', 'http', 'http6'])
        if (isAnnounceUrl(txtAttributes.get(key) ?? '')) known.urls.add(txtAttributes.get(key)!)
    } else if (type === SERVICE_TYPES[1]) {
      const urls = addresses
        .filter((address) => !address.startsWith('fe80:'))
        .map((address) => `udp://${address.includes(':') ? `[${address}]` : address}:${port}/announce`)
      const plain = serviceInstanceName.replace(/[^\w .:()-]/g, '?')
      if (urls.length > 0)
        others.push({
          cluster: '',
          leader: '',
          leaderId: 0,
          members: [plain],
          announceList: urls.map((url) => [url]),
          from,
        })
    }
  }
  const order = (url: string): number => Number(url.startsWith('http')) * 2 + Number(url.includes('['))
  const ours = Array.from(clusters, ([cluster, { members, urls }]) => ({
    cluster,
    leader: '',
    leaderId: 0,
    members: [...members].sort(),
    from,
    announceList: [...urls].sort((a, b) => order(a) - order(b)).map((url) => [url]),
  }))
  return [...ours, ...others]
}

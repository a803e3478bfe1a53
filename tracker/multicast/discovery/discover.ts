// Runs both discovery methods in parallel: the cluster's own multicast group, and multicast DNS, which also
// works where switches block other groups and finds third-party trackers. If both find a cluster, the
// leader's response is used.

import type { Endpoint } from '@skep/cli/options/values.ts'
import { type DiscoveredCluster, discoverClustersByMulticast } from '../common/discovery-client.ts'
import type { NetworkInterface } from '../common/links.ts'
import { discoverTrackersByMdns } from '../dns-sd/browsing.ts'

/** Once the multicast query or mDNS has found a tracker, the other method gets this much more time. */
const WAIT_FOR_SLOWER_DISCOVERY_MS = 500

/** Returns the trackers found within `timeoutMs`, possibly none. Rejects if no interface can send. */
export async function discoverTrackers(
  links: readonly NetworkInterface[],
  groups: { readonly group: Endpoint | null; readonly group6: Endpoint | null },
  timeoutMs: number,
): Promise<DiscoveredCluster[]> {
  const signal = new AbortController()
  let timer: NodeJS.Timeout | undefined
  const then = (found: DiscoveredCluster[]): DiscoveredCluster[] => {
    if (found.length > 0) timer ??= setTimeout(() => signal.abort(), WAIT_FOR_SLOWER_DISCOVERY_MS)
    return found
  }
  const methods = [
    discoverClustersByMulticast(links, groups, timeoutMs, signal.signal),
    discoverTrackersByMdns(links, timeoutMs, signal.signal),
  ]
  const [queried, browsed] = await Promise.allSettled(methods.map((method) => method.then(then)))
  clearTimeout(timer)
  if (queried!.status === 'rejected' && browsed!.status === 'rejected') throw queried!.reason
  const fromGroup = queried!.status === 'fulfilled' ? queried!.value : []
  const fromDns = browsed!.status === 'fulfilled' ? browsed!.value : []
  const known = new Set(fromGroup.map(({ cluster }) => cluster))
  return [...fromGroup, ...fromDns.filter(({ cluster }) => !known.has(cluster))]
}

// Knowledge about tracker hosts that all torrents share: which hosts belong to one tracker (a name and its
// addresses, or the replicas of a cluster), and which are currently unresponsive or busy. It never adds
// trackers to a torrent's list.

/** Maximum number of tracker hosts remembered. At the limit, which hosts belong together is forgotten. */
const MAX_REMEMBERED_HOSTS = 10_000

export class TrackerHosts {
  /** When the last `Retry-After` of each HTTP origin ends, as a time of `Network.now`. */
  readonly busyUntilMsByOrigin = new Map<string, number>()
  private readonly parentByHost = new Map<string, string>()
  private readonly unresponsiveEndpoints = new Set<string>()

  markSameTracker(a: string, b: string): void {
    if (this.parentByHost.size >= MAX_REMEMBERED_HOSTS) this.parentByHost.clear()
    const [first, second] = [this.findUnionFindRoot(a), this.findUnionFindRoot(b)]
    if (first !== second) this.parentByHost.set(first, second)
  }

  /**
   * True if both hosts belong to one tracker. Replicas serve the same peers, so failover between them can be
   * quick.
   */
  isSameTracker(a: string, b: string): boolean {
    return this.findUnionFindRoot(a) === this.findUnionFindRoot(b)
  }

  /**
   * Marks an endpoint as unresponsive or not. The key includes the port, because processes on one host fail
   * independently.
   */
  setUnresponsive(endpoint: string, isUnresponsive: boolean): void {
    if (!isUnresponsive) this.unresponsiveEndpoints.delete(endpoint)
    else if (this.unresponsiveEndpoints.size < MAX_REMEMBERED_HOSTS) this.unresponsiveEndpoints.add(endpoint)
  }

  /** True if the endpoint is unresponsive, in which case the next tracker is tried without waiting for it. */
  isUnresponsive(endpoint: string): boolean {
    return this.unresponsiveEndpoints.has(endpoint)
  }

  private findUnionFindRoot(host: string): string {
    let root = host
    for (let next = this.parentByHost.get(root); next !== undefined; next = this.parentByHost.get(root))
      root = next
    if (root !== host) this.parentByHost.set(host, root)
    return root
  }
}

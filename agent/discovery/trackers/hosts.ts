// Knowledge about tracker hosts that all torrents share: which hosts belong to one tracker (a name and its
// addresses, or the replicas of a cluster), and which are currently unresponsive. It never adds trackers to a
// torrent's list.

/** Maximum number of hosts remembered. The groups are cleared when it is reached. */
const MAX_HOSTS = 10_000

export class TrackerHosts {
  private readonly unionFindParents = new Map<string, string>()
  private readonly unresponsiveHosts = new Set<string>()

  markSameTracker(a: string, b: string): void {
    if (this.unionFindParents.size >= MAX_HOSTS) this.unionFindParents.clear()
    const [first, second] = [this.rootOf(a), this.rootOf(b)]
    if (first !== second) this.unionFindParents.set(first, second)
  }

  /**
   * True if both hosts belong to one tracker. Replicas serve the same peers, so failover between them can be
   * quick.
   */
  isSameTracker(a: string, b: string): boolean {
    return this.rootOf(a) === this.rootOf(b)
  }

  /**
   * Marks an endpoint as unresponsive or not. The key includes the port, because processes on one host fail
   * independently.
   */
  setUnresponsive(endpoint: string, isUnresponsive: boolean): void {
    if (!isUnresponsive) this.unresponsiveHosts.delete(endpoint)
    else if (this.unresponsiveHosts.size < MAX_HOSTS) this.unresponsiveHosts.add(endpoint)
  }

  /** True if the endpoint is unresponsive, in which case the next tracker is tried without waiting for it. */
  isUnresponsive(endpoint: string): boolean {
    return this.unresponsiveHosts.has(endpoint)
  }

  private rootOf(host: string): string {
    let root = host
    for (
      let next = this.unionFindParents.get(root);
      next !== undefined;
      next = this.unionFindParents.get(root)
    )
      root = next
    if (root !== host) this.unionFindParents.set(host, root)
    return root
  }
}

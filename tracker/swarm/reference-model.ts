// Reference model of the swarm table, built from maps and strings, for tests and the simulator. The real
// table must agree with it. It is slow and has no capacity limits.

import { TIME_BUCKET_MS } from './table/layout.ts'

export type ModelPeer = {
  readonly address: string
  readonly isIpv6: boolean
  seeder: boolean
  identityTag: number
  timeBucket: number
  /** The peer_id if the table stores details, otherwise ''. */
  readonly peerId: string
  /** True if it joined as a seeder and has not announced `completed`. Only a table with details knows. */
  readonly isUncounted?: boolean
}
/**
 * A WebSocket peer. `ownerReplicas` holds the replica processes that have a socket of it, as
 * `member/incarnation`.
 */
type ModelBrowser = { seeder: boolean; readonly isUncounted: boolean; readonly ownerReplicas: Set<string> }
export type ModelSwarm = {
  readonly peers: Map<string, ModelPeer>
  readonly browsers: Map<string, ModelBrowser>
  completed: number
}

export class SwarmReferenceModel {
  readonly swarms = new Map<string, ModelSwarm>()
  timeBucket = 0

  /** True if an announce must be committed, false if it only refreshes the peer. */
  announceNeedsCommit(
    hash: string,
    address: string,
    seeder: boolean,
    tag: number,
    event: boolean,
    peerId: string,
    intervalSeconds: number,
  ): boolean {
    const peer = this.swarms.get(hash)?.peers.get(address)
    if (event || peer === undefined || peer.seeder !== seeder) return true
    if (peer.identityTag !== tag && (peer.identityTag === 0 || peer.peerId !== peerId)) return true
    // A peer lives for two intervals. In the last quarter of that time, a lost refresh would let it expire.
    return (this.timeBucket - peer.timeBucket) * TIME_BUCKET_MS > intervalSeconds * 1500
  }

  putPeer(
    hash: string,
    address: string,
    isIpv6: boolean,
    seeder: boolean,
    tag: number,
    event: boolean,
    peerId = '',
  ): void {
    const swarm = this.getOrCreateSwarm(hash)
    const old = swarm.peers.get(address)
    let previous = old
    const sameTag = old !== undefined && old.identityTag === tag
    let own = tag
    if (tag !== 0 && !sameTag)
      for (const [key, peer] of swarm.peers)
        if (peer.identityTag === tag && peer.isIpv6 === isIpv6 && key !== address) {
          if (!this.isSameClient(peer, address, peerId)) own = 0
          else {
            swarm.peers.delete(key)
            previous ??= peer
          }
        }
    const otherFamily =
      own === 0
        ? undefined
        : [...swarm.peers.values()].find((p) => p.identityTag === own && p.isIpv6 !== isIpv6)
    const mayComplete = seeder && ![previous, otherFamily].some((peer) => peer?.seeder && !peer.isUncounted)
    const completes = mayComplete && (event || previous?.seeder === false)
    if (completes) swarm.completed++
    swarm.peers.delete(address)
    swarm.peers.set(address, {
      address,
      isIpv6,
      seeder,
      identityTag: own,
      timeBucket: this.timeBucket,
      peerId,
      isUncounted: mayComplete && !completes && peerId !== '',
    })
  }

  private getOrCreateSwarm(hash: string): ModelSwarm {
    const known = this.swarms.get(hash)
    if (known !== undefined) return known
    const created = { peers: new Map(), browsers: new Map(), completed: 0 }
    this.swarms.set(hash, created)
    return created
  }

  putBrowser(
    hash: string,
    peerId: string,
    seeder: boolean,
    event: boolean,
    owner: string,
    hasDetails: boolean,
  ): void {
    const swarm = this.getOrCreateSwarm(hash)
    const old = swarm.browsers.get(peerId)
    const mayComplete = seeder && (old?.seeder !== true || old.isUncounted)
    const completes = mayComplete && (event || old?.seeder === false)
    if (completes) swarm.completed++
    swarm.browsers.set(peerId, {
      seeder,
      isUncounted: mayComplete && !completes && hasDetails,
      ownerReplicas: new Set([...(old?.ownerReplicas ?? []), owner]),
    })
  }

  disconnectBrowserFromReplica(hash: string, peerId: string, owner: string): void {
    const browsers = this.swarms.get(hash)?.browsers
    const browser = browsers?.get(peerId)
    browser?.ownerReplicas.delete(owner)
    if (browser?.ownerReplicas.size === 0) browsers!.delete(peerId)
  }

  /** Removes all WebSocket connections of one run of a member's process. */
  removeBrowsersOfReplica(owner: string): void {
    for (const [hash, { browsers }] of this.swarms)
      for (const peerId of [...browsers.keys()]) this.disconnectBrowserFromReplica(hash, peerId, owner)
  }

  removePeer(hash: string, address: string, v6: boolean, tag: number, peerId = ''): void {
    const peers = this.swarms.get(hash)?.peers
    if (peers === undefined || peers.delete(address) || tag === 0) return
    for (const [key, peer] of peers)
      if (peer.identityTag === tag && peer.isIpv6 === v6 && this.isSameClient(peer, address, peerId))
        peers.delete(key)
  }

  /** True if `peer`, which has the client's tag, is the client. Tag and peer_id determine the key. */
  private isSameClient(peer: ModelPeer, address: string, peerId: string): boolean {
    const isSameHost = hostOf(peer.address) === hostOf(address)
    if (peerId === '') return isSameHost || portOf(peer.address) === portOf(address)
    return peer.peerId === peerId && (isSameHost || !/^(A2-|-GT)/.test(peerId))
  }

  refreshPeer(hash: string, address: string): void {
    const peer = this.swarms.get(hash)?.peers.get(address)
    if (peer !== undefined) peer.timeBucket = this.timeBucket
  }

  expirePeers(lifetimeBuckets: number): void {
    for (const swarm of this.swarms.values())
      for (const [key, peer] of swarm.peers)
        if (this.timeBucket - peer.timeBucket > lifetimeBuckets) swarm.peers.delete(key)
  }

  /**
   * Returns a swarm's counts. A dual-stack client counts once, as a seeder if either of its addresses is one.
   */
  swarmCounts(hash: string): { seeders: number; leechers: number; completed: number } {
    const swarm = this.swarms.get(hash)
    if (swarm === undefined) return { seeders: 0, leechers: 0, completed: 0 }
    const clients = new Map<string, boolean>()
    for (const peer of swarm.peers.values()) {
      const clientKey = peer.identityTag === 0 ? peer.address : `tag ${peer.identityTag}`
      clients.set(clientKey, (clients.get(clientKey) ?? false) || peer.seeder)
    }
    for (const [peerId, { seeder }] of swarm.browsers) clients.set(`browser ${peerId}`, seeder)
    const seeders = [...clients.values()].filter((s) => s).length
    return { seeders, leechers: clients.size - seeders, completed: swarm.completed }
  }
}

function hostOf(address: string): string {
  return address.slice(0, address.lastIndexOf(':'))
}

function portOf(address: string): string {
  return address.slice(address.lastIndexOf(':') + 1)
}

// Decides whom the torrents of datasets may talk to. A dataset's versions are exchanged only with the agents
// of the cluster, in a swarm whose ID is secret. Its source may reach only public addresses, and the internal
// origins that the administrator has named.

import { createHmac } from 'node:crypto'
import { BlockList, isIP } from 'node:net'
import { datasetSwarmId } from '@skep/wire/crypto/dataset-swarm.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import {
  type AddressPolicy,
  type HostPort,
  isOnOwnNetwork,
  newAddressPolicy,
} from '../network/address-policy.ts'
import type { Network } from '../network/network.ts'

/** What a torrent is to a dataset: one of its versions, or the external torrent that it is fetched from. */
export type DatasetRole = 'version' | 'source'

/** The end of the error for an address that a source may not reach. */
const INTERNAL_ORIGIN_HINT = 'allow it with the chart value agents.internalOrigins (--internal-origins)'

/** Matches the DNS names of Services and pods, whose addresses can be global in an IPv6 cluster. */
const CLUSTER_DNS_NAME_PATTERN = /(^[^.]+|\.svc|\.cluster\.local)\.?$/i

function familyOf(address: string): 'ipv4' | 'ipv6' {
  return isIP(address) === 6 ? 'ipv6' : 'ipv4'
}

export class DatasetAccess {
  /** The policy for the URLs of a dataset's source, including redirects and web seeds. */
  readonly originPolicy: AddressPolicy
  private readonly clusterKey: string
  private readonly internalHosts: readonly string[]
  private readonly internalNetworks = new BlockList()
  private clusterPeers = new Set<string>()

  /**
   * `clusterKey` is a secret that all agents of the cluster share. Each of `internalOrigins` is `HOST`,
   * `HOST:PORT` or a network in CIDR notation.
   */
  constructor(clusterKey: string, internalOrigins: readonly string[], network: Network) {
    this.clusterKey = clusterKey
    this.internalHosts = internalOrigins.map((origin) => origin.toLowerCase())
    for (const [address, bits] of internalOrigins.map((origin) => origin.split('/')))
      if (bits !== undefined) this.internalNetworks.addSubnet(address!, Number(bits), familyOf(address!))
    this.originPolicy = newAddressPolicy([], network, undefined, undefined, (address, hostPort) =>
      this.originRejectionReason(address, hostPort),
    )
  }

  setClusterPeers(addresses: readonly string[]): void {
    this.clusterPeers = new Set(addresses)
  }

  /** Returns the 20 bytes that replace a version's info-hash in announces and handshakes. */
  swarmIdOf(infoHash: string): Uint8Array {
    return datasetSwarmId(createHmac, this.clusterKey, infoHash)
  }

  admitsPeer(role: DatasetRole, address: string): boolean {
    return role === 'version'
      ? this.clusterPeers.has(address)
      : this.originRejectionReason(address, { host: address, port: 0 }) === null
  }

  /** True if the administrator has allowed this host, or this address of it. */
  isInternalOrigin(address: string, { host, port }: HostPort): boolean {
    const name = isIP(host) === 6 ? `[${host}]` : host
    return (
      this.internalHosts.includes(name) ||
      this.internalHosts.includes(`${name}:${port}`) ||
      this.internalNetworks.check(address, familyOf(address))
    )
  }

  private originRejectionReason(address: string, hostPort: HostPort): string | null {
    if (this.isInternalOrigin(address, hostPort)) return null
    const scope = scopeOf(address)
    if (scope !== 'global')
      return `is a ${scope === 'never' ? 'reserved' : scope} address; ${INTERNAL_ORIGIN_HINT}`
    const isClusterName = isIP(hostPort.host) === 0 && CLUSTER_DNS_NAME_PATTERN.test(hostPort.host)
    return isClusterName || this.clusterPeers.has(address) || isOnOwnNetwork(address)
      ? `is inside the cluster; ${INTERNAL_ORIGIN_HINT}`
      : null
  }
}

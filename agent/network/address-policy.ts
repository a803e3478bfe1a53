// SSRF protection: decides which addresses the agent may connect to for a URL from a torrent, a tracker, a
// redirect or the web UI. Such a URL could target a router, another local program or a cloud metadata service
// (docs/agent/security.md). A host name is resolved once, and the checked address is the one that is dialed.
//
// Rejects loopback, link-local, private and reserved addresses. The exceptions are a host and port that the
// user configured, and a private network that this machine is on, unless a public server redirects there.
// With a proxy, a host name is passed on unresolved, so its addresses cannot be checked. Only names that are
// local by their form are rejected.

import { memoize } from '@skep/runtime/intern.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { networkInterfaces } from '@skep/runtime/system-state.ts'
import { parseIpAddress } from '@skep/wire/net/ip.ts'
import { matchesPrefix, type Scope, scopeOf, scopeOfBytes } from '@skep/wire/net/scope.ts'
import { DIRECT_NETWORK, type Network } from '../network/network.ts'
import { createDnsCache, type ResolveHostName } from './resolver.ts'

/** Matches a host name. Its last label starts with a letter, which excludes addresses such as `127.1`. */
const HOST_NAME_PATTERN = /^(?=.{1,253}$)([\w-]+\.)*[a-z][\w-]*\.?$/i
/** Matches a name that only a local network resolves: one label, or a suffix for private use. */
const LOCAL_NAME_PATTERN = /^[^.]+\.?$|\.(local|localdomain|internal|lan|home|home\.arpa|svc)\.?$/i
const LOCALHOST_PATTERN = /(^|\.)localhost\.?$/i

const LOCALITY_RANK_BY_SCOPE: Readonly<Record<Scope, number>> = {
  global: 0,
  private: 1,
  'link-local': 2,
  loopback: 3,
  multicast: 4,
  never: 4,
}

/**
 * True if a tracker or peer at `source` may refer us to `peer`. The peer's scope must not be more local than
 * the source's. A LAN host can therefore name its neighbors, but an Internet host cannot make us connect to
 * them. The address of a source that a proxy reached by host name is unknown. It counts as a LAN host if the
 * user has configured it, and otherwise as an Internet host.
 */
export function maySourceAdvertisePeer(source: string, peer: string, isConfigured = false): boolean {
  const scopeOfName = isConfigured ? 'private' : 'global'
  const locality = LOCALITY_RANK_BY_SCOPE[scopeOf(peer)]
  const sourceScope = HOST_NAME_PATTERN.test(source) ? scopeOfName : scopeOf(source.split('%')[0]!)
  return locality <= LOCALITY_RANK_BY_SCOPE[sourceScope] && locality < LOCALITY_RANK_BY_SCOPE.multicast
}

/** Returns the scope of an address. For a host name, returns the scope that its form suggests. */
export function scopeOfHost(host: string): Scope {
  if (!HOST_NAME_PATTERN.test(host)) return scopeOf(host)
  return LOCALHOST_PATTERN.test(host) ? 'loopback' : LOCAL_NAME_PATTERN.test(host) ? 'private' : 'global'
}

/** A URL's host, without brackets, and its port. */
export type HostPort = { readonly host: string; readonly port: number }

/** The allowed addresses of a host in resolver order, or the reason why there are none. */
export type ResolveResult =
  | { readonly ok: true; readonly addresses: readonly string[] }
  | { readonly ok: false; readonly reason: string; readonly isForbidden?: boolean }

export type AddressPolicy = {
  /** The network through which the allowed addresses must be dialed. */
  readonly network: Network
  /**
   * Allows the hosts and ports of URLs that the user configured, such as with `--tracker`, whatever they
   * resolve to.
   */
  addToAllowlist(urls: readonly string[]): void
  isAllowlisted(hostPort: HostPort): boolean
  /**
   * Returns null if the address may be dialed. Otherwise returns the reason, phrased to follow the address
   * ("is a ..."). `referrer` is the address of the server that has redirected to it.
   */
  rejectionReason(address: string, hostPort: HostPort, referrer?: string): string | null
  /**
   * Resolves the host and filters its addresses. Callers must dial these addresses. With a proxy, the only
   * address of a host name is that name.
   */
  resolveAllowedAddresses(hostPort: HostPort, referrer?: string): Promise<ResolveResult>
}

const DEFAULT_PORT_BY_SCHEME: Readonly<Record<string, number>> = {
  'http:': 80,
  'https:': 443,
  'ws:': 80,
  'wss:': 443,
}

/**
 * Returns a URL's host and port, or null if the URL is invalid or has neither an explicit nor a default port.
 */
export const hostPortOf = memoize((url): HostPort | null => {
  const parsed = URL.parse(url)
  if (parsed === null || parsed.hostname === '') return null
  const port = parsed.port === '' ? (DEFAULT_PORT_BY_SCHEME[parsed.protocol] ?? 0) : Number(parsed.port)
  const host = parsed.hostname.replace(/^\[(.*)\]$/, '$1').toLowerCase()
  return port === 0 ? null : { host, port }
})

export type IpNetwork = { readonly prefix: Uint8Array; readonly prefixBits: number }

/** Time for which the list of network interfaces is cached, because listing them is slow. */
const OWN_NETWORKS_CACHE_TTL_MS = 2000
let cachedNetworks: { readonly networks: readonly IpNetwork[]; readonly atMs: number } | null = null

/** Returns the networks of this machine's non-loopback interfaces. */
function listInterfaceNetworks(): readonly IpNetwork[] {
  const nowMs = performance.now()
  if (cachedNetworks !== null && nowMs - cachedNetworks.atMs < OWN_NETWORKS_CACHE_TTL_MS)
    return cachedNetworks.networks
  const networks = Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ internal, cidr }) => !internal && cidr !== null)
    .map(({ address, cidr }) => ({
      prefix: parseIpAddress(address)!,
      prefixBits: Number(cidr!.split('/')[1]),
    }))
  cachedNetworks = { networks, atMs: nowMs }
  return networks
}

/** True if the address is loopback or on a network that this machine is attached to. */
export function isOnOwnNetwork(
  address: string,
  networks: readonly IpNetwork[] = listInterfaceNetworks(),
): boolean {
  // A link-local address with an IPv6 zone ID is on a link that this machine is attached to.
  const [withoutZone, zone] = address.split('%') as [string, string?]
  const bytes = parseIpAddress(withoutZone)
  if (bytes === null) return false
  return (
    (zone !== undefined && scopeOfBytes(bytes) === 'link-local') ||
    scopeOfBytes(bytes) === 'loopback' ||
    networks.some(({ prefix, prefixBits }) => matchesPrefix(bytes, prefix, prefixBits))
  )
}

/** Maximum number of resolved IP addresses that are used per host name. */
const MAX_ADDRESSES_PER_NAME = 16

/**
 * Creates the SSRF address policy. `allowedUrls` is passed to `addToAllowlist`. `names` resolves host
 * names, and `networks` lists this machine's networks. `customRule` replaces the rules for address scopes.
 */
export function newAddressPolicy(
  allowedUrls: readonly string[],
  network: Network = DIRECT_NETWORK,
  names: ResolveHostName = createDnsCache({ network }),
  networks: () => readonly IpNetwork[] = listInterfaceNetworks,
  customRule?: AddressPolicy['rejectionReason'],
): AddressPolicy {
  const allowedHostPorts = new Set<string>()
  const addToAllowlist = (urls: readonly string[]): void => {
    for (const hostPort of urls.map(hostPortOf))
      if (hostPort !== null) allowedHostPorts.add(`${hostPort.host} ${hostPort.port}`)
  }
  addToAllowlist(allowedUrls)
  const isAllowlisted = ({ host, port }: HostPort): boolean =>
    allowedHostPorts.has(`${host.toLowerCase()} ${port}`)
  const rejectionReason: AddressPolicy['rejectionReason'] = (address, hostPort, referrer) => {
    const bytes = parseIpAddress(address)
    const scope = scopeOf(address)
    if (!isAllowlisted(hostPort) && network.isBlocked(address)) return 'is on the blocklist'
    if (customRule !== undefined) return customRule(address, hostPort)
    if (scope === 'global') return null
    if (bytes !== null && isAllowlisted(hostPort)) return null
    if (scope === 'never') return 'is not a valid unicast address'
    const mayBeNamed = referrer === undefined || maySourceAdvertisePeer(referrer, address)
    if (scope === 'private' && mayBeNamed && isOnOwnNetwork(address, networks())) return null
    return `is a ${scope} address; allow it with ${agentOptionName('tracker')}`
  }
  return {
    network,
    addToAllowlist,
    isAllowlisted,
    rejectionReason,
    async resolveAllowedAddresses(hostPort, referrer) {
      // `localhost` is loopback by definition (RFC 6761), so the rules apply to it even with a proxy.
      const isLocalhost = LOCALHOST_PATTERN.test(hostPort.host)
      const host = isLocalhost && !network.isDirect ? '127.0.0.1' : hostPort.host
      if (!network.isUp && scopeOf(host) !== 'loopback')
        return { ok: false, reason: `the interface ${network.interfaceName} is down` }
      if (network.isProxied && HOST_NAME_PATTERN.test(host))
        return LOCAL_NAME_PATTERN.test(host) && !isAllowlisted(hostPort)
          ? {
              ok: false,
              reason: `${host} is a name in the proxy's local network; allow it with ${agentOptionName('tracker')}`,
            }
          : { ok: true, addresses: [host] }
      const found = parseIpAddress(host) === null ? await names(host) : [host]
      const reasonFor = (address: string) => rejectionReason(address, hostPort, referrer)
      const addresses = new Set(found.filter((address) => reasonFor(address) === null))
      if (addresses.size > 0) return { ok: true, addresses: [...addresses].slice(0, MAX_ADDRESSES_PER_NAME) }
      const [first] = found
      const resolvesTo = first === hostPort.host ? '' : `resolves to ${first}, which `
      const { interfaceName } = network
      const hint =
        interfaceName === null
          ? ''
          : ` through ${interfaceName}; check the name and ${agentOptionName('dns-server')}`
      const reason = first === undefined ? `cannot be resolved${hint}` : `${resolvesTo}${reasonFor(first)}`
      return { ok: false, reason: `${hostPort.host} ${reason}`, isForbidden: first !== undefined }
    },
  }
}

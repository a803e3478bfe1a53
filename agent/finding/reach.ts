// Which addresses a torrent, a tracker, a redirect, a web seed or a page may make this machine reach. Whoever
// writes a URL into a torrent may want the request to come from inside: to a router's page, to another
// program on this machine, to a cloud's metadata (docs/agent/security.md). A name is looked up once, and the
// address that was judged is the one that is dialled. Refuses: loopback, link-local, private and special
// addresses, unless the user named that very host and port, or this machine is on that private network
// itself.

import { networkInterfaces } from 'node:os'
import { parseIPv4, parseIPv6 } from '@skep/wire/ip.ts'
import { type Scope, scopeOf, scopeOfBytes, within } from '@skep/wire/scope.ts'
import { type Lookup, newNames } from './names.ts'

const bytesOf = (address: string): Uint8Array | null => parseIPv4(address) ?? parseIPv6(address)

const NEARNESS: Readonly<Record<Scope, number>> = {
  ...{ global: 0, private: 1, 'link-local': 2, loopback: 3, multicast: 4, never: 4 },
}

/**
 * Whether a tracker or peer at `teller` may name a peer at `peer`: nobody tells of what is nearer to us than
 * he is himself. So who is on the local network names its neighbours, and who is on the Internet cannot make
 * us knock at them.
 */
export const mayTellOf = (teller: string, peer: string): boolean => {
  const nearness = NEARNESS[scopeOf(peer)]
  return nearness <= NEARNESS[scopeOf(teller.split('%')[0]!)] && nearness < NEARNESS.multicast
}

/** A host as it stands in a URL, without brackets, and its port. */
export type Place = { readonly host: string; readonly port: number }

/** What a name leads to: addresses that may be dialled, in the resolver's order; or why there is none. */
export type Resolved =
  | { readonly ok: true; readonly addresses: readonly string[] }
  | { readonly ok: false; readonly reason: string }

export type Reach = {
  /** URLs that the user typed, as for --tracker: their hosts and ports may be dialled wherever they lead. */
  name(urls: readonly string[]): void
  isNamed(place: Place): boolean
  /** Null: it may be dialled; else why not, as the end of a sentence that begins with the address. */
  refusal(address: string, place: Place): string | null
  /** Looks the host up and judges what it leads to: these addresses are to be dialled, not the name. */
  resolve(place: Place): Promise<Resolved>
}

const PORTS: Readonly<Record<string, number>> = { 'http:': 80, 'https:': 443, 'ws:': 80, 'wss:': 443 }

/** Where a URL leads; null: it is none, or names no port and has no usual one. */
export function placeOf(url: string): Place | null {
  const parsed = URL.parse(url)
  if (parsed === null || parsed.hostname === '') return null
  const port = parsed.port === '' ? (PORTS[parsed.protocol] ?? 0) : Number(parsed.port)
  const host = parsed.hostname.replace(/^\[(.*)\]$/, '$1').toLowerCase()
  return port === 0 ? null : { host, port }
}

export type Network = { readonly prefix: Uint8Array; readonly bits: number }

/** Interfaces come and go; to ask for them costs as much as an announce. */
const NETWORKS_KEPT_MS = 2000
let seen: { readonly networks: readonly Network[]; readonly atMs: number } | null = null

/** Of the interfaces that lead out of this machine. */
function ownNetworks(): readonly Network[] {
  const nowMs = performance.now()
  if (seen !== null && nowMs - seen.atMs < NETWORKS_KEPT_MS) return seen.networks
  const networks = Object.values(networkInterfaces())
    .flatMap((addresses) => addresses ?? [])
    .filter(({ internal, cidr }) => !internal && cidr !== null)
    .map(({ address, cidr }) => ({ prefix: bytesOf(address)!, bits: Number(cidr!.split('/')[1]) }))
  seen = { networks, atMs: nowMs }
  return networks
}

/** On a network that this machine is on, or on this machine; only it can say anything from loopback. */
export function isNeighbour(address: string, networks: readonly Network[] = ownNetworks()): boolean {
  // An address with a zone was heard on one of our links.
  const [plain, zone] = address.split('%') as [string, string?]
  const bytes = bytesOf(plain)
  if (bytes === null) return false
  return (
    (zone !== undefined && scopeOfBytes(bytes) === 'link-local') ||
    scopeOfBytes(bytes) === 'loopback' ||
    networks.some(({ prefix, bits }) => within(bytes, prefix, bits))
  )
}

/** Addresses that are taken of one name. */
const ADDRESSES_MOST = 16

/** `named`: as for `Reach.name`. The other two are for tests. */
export function newReach(
  named: readonly string[],
  networks: () => readonly Network[] = ownNetworks,
  names: Lookup = newNames(),
): Reach {
  const places = new Set<string>()
  const name = (urls: readonly string[]): void => {
    for (const place of urls.map(placeOf)) if (place !== null) places.add(`${place.host} ${place.port}`)
  }
  name(named)
  const isNamed = ({ host, port }: Place): boolean => places.has(`${host.toLowerCase()} ${port}`)
  const refusal = (address: string, place: Place): string | null => {
    const bytes = bytesOf(address)
    const scope = scopeOf(address)
    if (scope === 'global') return null
    if (bytes === null || scope === 'never') return 'is not a valid unicast address'
    if (isNamed(place)) return null
    if (scope === 'private' && isNeighbour(address, networks())) return null
    return `is a ${scope} address; allow it with --tracker`
  }
  return {
    name,
    isNamed,
    refusal,
    async resolve(place) {
      const found = bytesOf(place.host) === null ? await names(place.host) : [place.host]
      const addresses = new Set(found.filter((address) => refusal(address, place) === null))
      if (addresses.size > 0) return { ok: true, addresses: [...addresses].slice(0, ADDRESSES_MOST) }
      const [first] = found
      const leads = first === place.host ? '' : `resolves to ${first}, which `
      const reason = first === undefined ? 'cannot be resolved' : `${leads}${refusal(first, place)}`
      return { ok: false, reason: `${place.host} ${reason}` }
    },
  }
}

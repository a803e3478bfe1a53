// Builds a replica's DNS-SD records (RFC 6763): its services, ports and TXT attributes. The instance and host
// names are derived from the replica's name and the cluster ID.

import {
  type DnsRecord,
  escapeLabel,
  MDNS_GROUP_4,
  MDNS_GROUP_6,
  MDNS_PORT,
  sameName,
} from '@skep/wire/net/dns.ts'
import type { NetworkInterface } from '../common/links.ts'
import { replicaAddressesOnInterface } from '../common/presence.ts'
import type { ReplicaState } from '../common/replica-state.ts'

/** The multicast DNS groups. */
export const MDNS_GROUPS = {
  group: { host: MDNS_GROUP_4, port: MDNS_PORT },
  group6: { host: MDNS_GROUP_6, port: MDNS_PORT },
}

export type Service = {
  /** Service type, such as _skep._tcp. */
  readonly type: string
  readonly port: number
  /** TXT strings of the form KEY=VALUE, up to 255 bytes each. */
  readonly txtStrings: readonly string[]
}

export type Advertisement = {
  /** Human-readable instance name: one label of up to 63 bytes. */
  readonly serviceInstanceName: string
  /** Host name for these services. The machine's own name belongs to the system's responder. */
  readonly host: string
  readonly addresses: readonly string[]
  readonly services: readonly Service[]
}

/** TTL of the mDNS records that involve a host name: SRV, A, AAAA and NSEC (RFC 6762, section 10). */
const HOST_RECORD_TTL_SECONDS = 120
const PTR_AND_TXT_TTL_SECONDS = 4500
const SERVICE_ENUMERATION_NAME = '_services._dns-sd._udp.local'

/**
 * True for service type enumeration records. Other responders share them, so they are never withdrawn with a
 * goodbye packet (TTL 0).
 */
export const isServiceEnumeration = ({ name }: DnsRecord): boolean => name === SERVICE_ENUMERATION_NAME

/** Maximum length of a DNS label. */
const MAX_LABEL_BYTES = 63
/** Number of cluster ID digits in the advertised names, which distinguish clusters on one network. */
const CLUSTER_ID_PREFIX_LENGTH = 8
/** The DNS-SD service type of any UDP tracker, modeled on the SRV name in BEP 22. */
export const TRACKER_SERVICE_TYPE = '_bittorrent-tracker._udp'
export const SKEP_SERVICE_TYPE = '_skep._tcp'

/** Returns a replica's DNS-SD advertisement for an interface, or null if it does not listen there. */
export function advertisementOf(state: ReplicaState, link: NetworkInterface): Advertisement | null {
  const addresses = replicaAddressesOnInterface(state, link)
  if (addresses.length === 0) return null
  const { name, shortMemberId, clusterId, udpPort, httpPort } = state
  const urls = (scheme: string, port: number): string[] =>
    port === 0
      ? []
      : addresses.map((address) => {
          const v6 = address.includes(':')
          return `${scheme}${v6 ? '6' : ''}=${scheme}://${v6 ? `[${address}]` : address}:${port}/announce`
        })
  const txtStrings = [
    ...['txtvers=1', `cluster=${clusterId}`, `name=${name}`, `id=${shortMemberId}`],
    ...dedupeTxtStringsByKey([...urls('udp', udpPort), ...urls('http', httpPort)]),
  ]
  const services = [
    { type: TRACKER_SERVICE_TYPE, port: udpPort, txtStrings },
    { type: SKEP_SERVICE_TYPE, port: httpPort, txtStrings },
  ].filter(({ port }) => port !== 0)
  const cluster = clusterId.slice(0, CLUSTER_ID_PREFIX_LENGTH)
  const maxNameLength = MAX_LABEL_BYTES - 'Skep  '.length - CLUSTER_ID_PREFIX_LENGTH - ' (99)'.length
  const short = name.slice(0, maxNameLength)
  const host = `skep-${short}-${cluster}`.toLowerCase().replace(/[^a-z0-9-]+/g, '-')
  return { serviceInstanceName: `Skep ${short} ${cluster}`, host, addresses, services }
}

/** Keeps only the first TXT string for each key (RFC 6763, section 6.4). */
const dedupeTxtStringsByKey = (texts: readonly string[]): string[] =>
  [...new Map(texts.toReversed().map((text) => [text.split('=')[0], text])).values()].toReversed()

/** Returns the records of an advertisement. Unique records have the cache-flush bit (`flush`) set. */
export function dnsRecordsOf({ serviceInstanceName, host, addresses, services }: Advertisement): DnsRecord[] {
  const target = `${escapeLabel(host)}.local`
  const shared = { ttlSeconds: PTR_AND_TXT_TTL_SECONDS, flush: false } as const
  const records = services.flatMap(({ type, port, txtStrings }): DnsRecord[] => {
    const name = `${escapeLabel(serviceInstanceName)}.${type}.local`
    return [
      { ...shared, name: `${type}.local`, type: 'PTR', target: name },
      { ...shared, name: SERVICE_ENUMERATION_NAME, type: 'PTR', target: `${type}.local` },
      { name, type: 'SRV', port, target, ttlSeconds: HOST_RECORD_TTL_SECONDS, flush: true },
      { name, type: 'TXT', strings: txtStrings, ttlSeconds: PTR_AND_TXT_TTL_SECONDS, flush: true },
    ]
  })
  const hosts = addresses.map((address): DnsRecord => {
    const type = address.includes(':') ? 'AAAA' : 'A'
    return { name: target, type, address, ttlSeconds: HOST_RECORD_TTL_SECONDS, flush: true }
  })
  return [...records, ...hosts]
}

/** Returns an NSEC record for each unique name, asserting that it has no other record types. */
export function nsecRecordsOf(records: readonly DnsRecord[]): DnsRecord[] {
  const own = records.filter(({ flush }) => flush)
  const names = [...new Set(own.map(({ name }) => name))]
  return names.map((name) => {
    const types = [...new Set(own.filter((record) => record.name === name).map(({ type }) => type))]
    return { name, type: 'NSEC', types, ttlSeconds: HOST_RECORD_TTL_SECONDS, flush: true }
  })
}

/** True if two records are equal apart from their TTL and cache-flush bit. */
export function sameRecord(a: DnsRecord, b: DnsRecord): boolean {
  if (a.type !== b.type || !sameName(a.name, b.name)) return false
  switch (a.type) {
    case 'PTR':
      return sameName(a.target, (b as typeof a).target)
    case 'SRV':
      return a.port === (b as typeof a).port && sameName(a.target, (b as typeof a).target)
    case 'TXT':
      return a.strings.join('\n') === (b as typeof a).strings.join('\n')
    case 'A':
    case 'AAAA':
      return a.address === (b as typeof a).address
    default:
      return false
  }
}

/** Appends a number to the advertised instance and host names, after `conflicts` mDNS name conflicts. */
export const renameAfterConflicts = (advertisement: Advertisement, conflicts: number): Advertisement =>
  conflicts === 0
    ? advertisement
    : {
        ...advertisement,
        serviceInstanceName: `${advertisement.serviceInstanceName} (${conflicts + 1})`,
        host: `${advertisement.host}-${conflicts + 1}`,
      }

// Assembles multicast DNS records into resolved services and determines which records still have to be
// queried. The number of records is bounded, since any host on the link can send them.

import {
  type DnsMessage,
  type DnsRecord,
  labelsOf,
  type Question,
  type RecordData,
  sameName,
} from '@skep/wire/net/dns.ts'
import { sameRecord } from './records.ts'

export type ResolvedService = {
  /** Service type, such as _skep._tcp.local. */
  readonly type: string
  readonly serviceInstanceName: string
  readonly port: number
  readonly addresses: readonly string[]
  /** TXT attributes by key. If a key repeats, the first value wins. */
  readonly txtAttributes: ReadonlyMap<string, string>
}

const MAX_STORED_DNS_RECORDS = 1024

export class ServiceResolver {
  private readonly browsedServiceTypes: readonly string[]
  private readonly records: DnsRecord[] = []

  constructor(types: readonly string[]) {
    this.browsedServiceTypes = types
  }

  /** Stores a response's records. Returns true if any of them was new. */
  addResponse({ response: isResponse, answers, additionals }: DnsMessage): boolean {
    if (!isResponse) return false
    const before = this.records.length
    for (const record of [...answers, ...additionals])
      if (
        ['PTR', 'SRV', 'TXT', 'A', 'AAAA'].includes(record.type) &&
        record.ttlSeconds > 0 &&
        this.records.length < MAX_STORED_DNS_RECORDS &&
        !this.records.some((known) => sameRecord(known, record))
      )
        this.records.push(record)
    return this.records.length > before
  }

  /** Returns the questions needed to resolve the known service instances. */
  questionsForMissingRecords(): Question[] {
    const question = (name: string, type: string): Question => ({ name, type, unicast: false })
    return this.instancePtrRecords().flatMap(({ target }) => {
      const [srv] = this.recordsOf('SRV', target)
      if (srv === undefined) return [question(target, 'SRV'), question(target, 'TXT')]
      return this.addressesOf(srv.target).length > 0
        ? []
        : [question(srv.target, 'A'), question(srv.target, 'AAAA')]
    })
  }

  /** Returns the services whose port and address are known. */
  resolvedServices(): ResolvedService[] {
    return this.instancePtrRecords().flatMap(({ name: type, target }) => {
      const [srv] = this.recordsOf('SRV', target)
      const addresses = srv === undefined ? [] : this.addressesOf(srv.target)
      if (addresses.length === 0) return []
      const strings = this.recordsOf('TXT', target).flatMap((record) => record.strings)
      const texts = strings.map((text) => text.split(/=(.*)/s) as [string, string?])
      return {
        type,
        port: srv!.port,
        addresses,
        serviceInstanceName: labelsOf(target)[0] ?? '',
        txtAttributes: new Map(texts.toReversed().map(([key, value]) => [key.toLowerCase(), value ?? ''])),
      }
    })
  }

  private instancePtrRecords(): (DnsRecord & { readonly type: 'PTR' })[] {
    return this.browsedServiceTypes.flatMap((type) => this.recordsOf('PTR', type))
  }

  private recordsOf<T extends RecordData['type']>(
    type: T,
    name: string,
  ): (DnsRecord & { readonly type: T })[] {
    return this.records.filter(
      (record): record is DnsRecord & { readonly type: T } =>
        record.type === type && sameName(record.name, name),
    )
  }

  private addressesOf(host: string): string[] {
    return [...this.recordsOf('A', host), ...this.recordsOf('AAAA', host)].map(({ address }) => address)
  }
}

// Advertises this replica by multicast DNS, with one responder, socket and timer per configured link and IP
// family. It shares port 5353 with the host's own responder (such as Avahi). If a socket cannot be opened, it
// retries without blocking the rest of the sidecar.

import type { Socket } from 'node:dgram'
import type { Endpoint } from '@skep/cli/options/values.ts'
import { decodeDns, encodeDns } from '@skep/wire/net/dns.ts'
import type { Counts } from '../common/counters.ts'
import { groupsOnLink, type Link } from '../common/links.ts'
import { openLocalSocket } from '../common/local-socket.ts'
import type { ReplicaState } from '../common/replica-state.ts'
import { type Advertisement, advertisementOf, MDNS_GROUPS } from './records.ts'
import { type MdnsOutput, Responder } from './responder.ts'

/**
 * IP TTL of 255, which older queriers check to verify that a packet came from the local link (RFC 6762,
 * section 11).
 */
const HOP_LIMIT = 255
/** Retry interval after a socket failed to open. */
const SOCKET_RETRY_MS = 10_000

class LinkAdvertiser {
  private readonly link: Link
  private readonly group: Endpoint
  private readonly counts: Counts
  private readonly responder = new Responder(Math.random)
  private socket: Socket | null = null
  private timer: NodeJS.Timeout | undefined
  private advertisedText = ''

  constructor(link: Link, group: Endpoint, counts: Counts) {
    this.counts = counts
    this.link = link
    this.group = group
    this.open()
  }

  private open(): void {
    try {
      this.socket = openLocalSocket(this.link, this.group, HOP_LIMIT, this.counts, (bytes, from) => {
        const message = decodeDns(bytes)
        if (message !== null) this.send(this.responder.receive({ message, ...from }, performance.now()))
      })
      this.send([])
    } catch {
      this.timer = setTimeout(() => this.open(), SOCKET_RETRY_MS)
    }
  }

  advertise(advertisement: Advertisement): void {
    const text = JSON.stringify(advertisement)
    if (text === this.advertisedText) return
    this.advertisedText = text
    this.send(this.responder.advertise(advertisement, performance.now()))
  }

  /** Sends the messages and sets a timer for the mDNS responder's next scheduled message. */
  private send(current: readonly MdnsOutput[]): Promise<unknown> {
    const { socket, group, responder } = this
    if (socket === null) return Promise.resolve()
    const sent = current.map(({ message, to }) => {
      const [port, host] = to === null ? [group.port, group.host] : [to.port, to.address]
      // Send errors are ignored, because queriers retry.
      return new Promise<void>((done) => socket.send(encodeDns(message), port, host, () => done()))
    })
    clearTimeout(this.timer)
    const next = responder.nextMs
    if (next < Number.POSITIVE_INFINITY)
      this.timer = setTimeout(
        () => this.send(responder.tick(performance.now())),
        Math.max(1, next - performance.now()),
      )
    return Promise.all(sent)
  }

  async close(): Promise<void> {
    await this.send(this.responder.advertise(null, performance.now()))
    clearTimeout(this.timer)
    this.socket?.close()
  }
}

export class Advertiser {
  /** Advertisers by link and group. */
  private readonly advertisers = new Map<string, LinkAdvertiser>()
  private readonly counts: Counts

  constructor(counts: Counts) {
    this.counts = counts
  }

  /**
   * Updates the mDNS advertisements on `links`. A null `state` means that the replica is down, and goodbye
   * packets are sent.
   */
  serve(links: readonly Link[], state: ReplicaState | null): void {
    const before = new Set(this.advertisers.keys())
    for (const link of state === null ? [] : links) {
      const advertisement = advertisementOf(state!, link)
      if (advertisement === null) continue
      for (const group of groupsOnLink(link, MDNS_GROUPS)) {
        const key = JSON.stringify([link, group.host])
        const advertiser = this.advertisers.get(key) ?? new LinkAdvertiser(link, group, this.counts)
        this.advertisers.set(key, advertiser)
        before.delete(key)
        advertiser.advertise(advertisement)
      }
    }
    for (const key of before) {
      void this.advertisers.get(key)!.close()
      this.advertisers.delete(key)
    }
  }

  /** Stops advertising. Resolves once the goodbye packets are sent. */
  async stop(): Promise<void> {
    await Promise.all([...this.advertisers.values()].map((advertiser) => advertiser.close()))
    this.advertisers.clear()
  }
}

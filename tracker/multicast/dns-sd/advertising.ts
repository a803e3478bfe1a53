// Advertises this replica by multicast DNS, with one responder, socket and timer per configured link and IP
// family. It shares port 5353 with the host's own responder (such as Avahi). If a socket cannot be opened, it
// retries without blocking the rest of the sidecar.

import type { Socket } from 'node:dgram'
import type { Endpoint } from '@skep/cli/options/values.ts'
import { decodeDns, encodeDns } from '@skep/wire/net/dns.ts'
import type { SidecarEventCounts } from '../common/counters.ts'
import { groupsForInterfaceFamilies, type NetworkInterface } from '../common/links.ts'
import { openLanMulticastSocket } from '../common/local-socket.ts'
import type { ReplicaState } from '../common/replica-state.ts'
import { type Advertisement, advertisementOf, MDNS_GROUPS } from './records.ts'
import { type OutgoingMdnsMessage, Responder } from './responder.ts'

/**
 * IP TTL of 255, which older queriers check to verify that a packet came from the local link (RFC 6762,
 * section 11).
 */
const MDNS_IP_TTL = 255
/** Retry interval after a socket failed to open. */
const SOCKET_OPEN_RETRY_MS = 10_000

class InterfaceMdnsAdvertiser {
  private readonly networkInterface: NetworkInterface
  private readonly multicastGroup: Endpoint
  private readonly eventCounts: SidecarEventCounts
  private readonly responder = new Responder(Math.random)
  private socket: Socket | null = null
  private sendOrReopenTimer: NodeJS.Timeout | undefined
  private lastAdvertisementJson = ''

  constructor(link: NetworkInterface, group: Endpoint, counts: SidecarEventCounts) {
    this.eventCounts = counts
    this.networkInterface = link
    this.multicastGroup = group
    this.openSocket()
  }

  private openSocket(): void {
    try {
      this.socket = openLanMulticastSocket(
        this.networkInterface,
        this.multicastGroup,
        MDNS_IP_TTL,
        this.eventCounts,
        (bytes, from) => {
          const message = decodeDns(bytes)
          if (message !== null) this.send(this.responder.receive({ message, ...from }, performance.now()))
        },
      )
      this.send([])
    } catch {
      this.sendOrReopenTimer = setTimeout(() => this.openSocket(), SOCKET_OPEN_RETRY_MS)
    }
  }

  advertise(advertisement: Advertisement): void {
    const text = JSON.stringify(advertisement)
    if (text === this.lastAdvertisementJson) return
    this.lastAdvertisementJson = text
    this.send(this.responder.advertise(advertisement, performance.now()))
  }

  /** Sends the messages and sets a timer for the mDNS responder's next scheduled message. */
  private send(current: readonly OutgoingMdnsMessage[]): Promise<unknown> {
    const { socket, multicastGroup, responder } = this
    if (socket === null) return Promise.resolve()
    const sent = current.map(({ message, to }) => {
      const [port, host] = to === null ? [multicastGroup.port, multicastGroup.host] : [to.port, to.address]
      // Send errors are ignored, because queriers retry.
      return new Promise<void>((done) => socket.send(encodeDns(message), port, host, () => done()))
    })
    clearTimeout(this.sendOrReopenTimer)
    const next = responder.nextSendDueAtMs
    if (next < Number.POSITIVE_INFINITY)
      this.sendOrReopenTimer = setTimeout(
        () => this.send(responder.takeDueMessages(performance.now())),
        Math.max(1, next - performance.now()),
      )
    return Promise.all(sent)
  }

  async close(): Promise<void> {
    await this.send(this.responder.advertise(null, performance.now()))
    clearTimeout(this.sendOrReopenTimer)
    this.socket?.close()
  }
}

export class MdnsAdvertiser {
  /** The mDNS advertisers, by network interface and multicast group. */
  private readonly advertisersByInterfaceAndGroup = new Map<string, InterfaceMdnsAdvertiser>()
  private readonly eventCounts: SidecarEventCounts

  constructor(counts: SidecarEventCounts) {
    this.eventCounts = counts
  }

  /**
   * Updates the mDNS advertisements on `links`. A null `state` means that the replica is down, and goodbye
   * packets are sent.
   */
  updateAdvertisements(links: readonly NetworkInterface[], state: ReplicaState | null): void {
    const before = new Set(this.advertisersByInterfaceAndGroup.keys())
    for (const link of state === null ? [] : links) {
      const advertisement = advertisementOf(state!, link)
      if (advertisement === null) continue
      for (const group of groupsForInterfaceFamilies(link, MDNS_GROUPS)) {
        const key = JSON.stringify([link, group.host])
        const advertiser =
          this.advertisersByInterfaceAndGroup.get(key) ??
          new InterfaceMdnsAdvertiser(link, group, this.eventCounts)
        this.advertisersByInterfaceAndGroup.set(key, advertiser)
        before.delete(key)
        advertiser.advertise(advertisement)
      }
    }
    for (const key of before) {
      void this.advertisersByInterfaceAndGroup.get(key)!.close()
      this.advertisersByInterfaceAndGroup.delete(key)
    }
  }

  /** Stops advertising. Resolves once the goodbye packets are sent. */
  async stop(): Promise<void> {
    await Promise.all(
      [...this.advertisersByInterfaceAndGroup.values()].map((advertiser) => advertiser.close()),
    )
    this.advertisersByInterfaceAndGroup.clear()
  }
}

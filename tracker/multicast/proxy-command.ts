// Implements `skep multicast --listen`: a loopback tracker address for clients that drop responses from an
// address other than the one they sent to. Requests go to the multicast group on the first suitable link. If
// the group does not respond, it runs discovery and uses the first tracker found by unicast. It needs no key
// or replica. It serves only local clients, because remote ones would all appear with this machine's address.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import type { Logger } from '@skep/runtime/log.ts'
import { type Endpoint, formatEndpoint, parseEndpoint } from '@skep/runtime/options/values.ts'
import { discoverClusters, openQuerySocket } from './discovery-client.ts'
import { groupsForInterfaceFamilies, type NetworkInterface, watchNetworkInterfaces } from './links.ts'
import { LoopbackProxy, type OutgoingDatagram } from './loopback-proxy.ts'
import type { MulticastConfig } from './options.ts'

const RETRANSMIT_CHECK_INTERVAL_MS = 250
/**
 * After this long without a response, the proxy switches between the multicast group and a unicast tracker. A
 * leader election takes less time.
 */
const MAX_UPSTREAM_SILENCE_MS = 4000
/** How long one attempt to discover a unicast tracker may take. */
const DISCOVERY_TIMEOUT_MS = 5000
const MIN_DISCOVERY_INTERVAL_MS = 30_000

type ProxyConfig = Pick<MulticastConfig, 'interfaces' | 'group' | 'group6' | 'listen'>

/** A UDP tracker endpoint on one loopback address, which forwards local clients' requests to the cluster. */
class LoopbackListener {
  readonly listenEndpoint: Endpoint
  private readonly options: ProxyConfig
  private readonly log: Logger
  private readonly proxy = new LoopbackProxy()
  private readonly clientSocket: Socket
  private networkInterfaces: readonly NetworkInterface[] = []
  private group: Endpoint | null = null
  /** The unicast tracker used instead of the group, or null if the group is used. */
  private unicastTarget: Endpoint | null = null
  private upstreamSocket: Socket | null = null
  private retransmitTimer: NodeJS.Timeout | undefined
  private lastDiscoveryMs = Number.NEGATIVE_INFINITY
  private stopped = false

  constructor(at: Endpoint, options: ProxyConfig, log: Logger) {
    this.listenEndpoint = at
    this.options = options
    this.log = log
    this.clientSocket = createSocket(at.host.includes(':') ? 'udp6' : 'udp4')
  }

  /** Binds the client socket. Rejects if the port is in use. */
  async open(): Promise<void> {
    this.clientSocket.on('message', (bytes, { address, port }) => {
      this.send(this.proxy.handleRequest(formatEndpoint({ host: address, port }), bytes, performance.now()))
    })
    this.clientSocket.bind(this.listenEndpoint.port, this.listenEndpoint.host)
    await once(this.clientSocket, 'listening')
    // Ignore socket errors after the bind. They affect single datagrams, for example to a client that has
    // exited.
    this.clientSocket.on('error', () => {})
  }

  /** Reopens the upstream socket on the first interface that has the listen address's IP family. */
  async reopenUpstreamSocket(links: readonly NetworkInterface[]): Promise<void> {
    this.networkInterfaces = links
    const v6 = this.listenEndpoint.host.includes(':')
    const routes = links.flatMap((link) =>
      groupsForInterfaceFamilies(link, this.options).flatMap((group) =>
        group.host.includes(':') === v6 ? [{ link, group }] : [],
      ),
    )
    this.upstreamSocket?.close()
    this.upstreamSocket = this.group = this.unicastTarget = null
    const route = routes[0]
    if (route === undefined) return
    const opened = await openQuerySocket(route.link, route.group, (bytes) => {
      this.send(this.proxy.handleResponse(bytes, performance.now()))
    }).catch(() => null)
    if (opened === null) return
    // Discard the socket if the interfaces changed or the proxy stopped while it was opening.
    if (this.networkInterfaces !== links || this.stopped) {
      opened.socket.close()
      return
    }
    this.upstreamSocket = opened.socket
    this.group = opened.group
    this.send(this.proxy.resetUpstream(performance.now()))
  }

  private send(sent: readonly OutgoingDatagram[]): void {
    const upstream = this.unicastTarget ?? this.group
    for (const { destinationClientAddress, bytes } of sent) {
      const client = destinationClientAddress === null ? null : parseEndpoint(destinationClientAddress)
      if (client !== null) this.clientSocket.send(bytes, client.port, client.host, () => {})
      else if (upstream !== null) this.upstreamSocket?.send(bytes, upstream.port, upstream.host, () => {})
    }
    if (this.proxy.pendingRequestCount > 0)
      this.retransmitTimer ??= setInterval(
        () => this.retransmitOrSwitchUpstream(),
        RETRANSMIT_CHECK_INTERVAL_MS,
      )
  }

  private retransmitOrSwitchUpstream(): void {
    const now = performance.now()
    this.send(this.proxy.retransmitAndExpire(now))
    if (this.proxy.pendingRequestCount === 0) {
      clearInterval(this.retransmitTimer)
      this.retransmitTimer = undefined
      return
    }
    const { upstreamSilentSinceMs } = this.proxy
    if (upstreamSilentSinceMs === null || now - upstreamSilentSinceMs < MAX_UPSTREAM_SILENCE_MS) return
    if (this.unicastTarget !== null) this.switchUpstream(null)
    else if (now - this.lastDiscoveryMs > MIN_DISCOVERY_INTERVAL_MS) void this.discoverUnicastTracker(now)
  }

  private async discoverUnicastTracker(now: number): Promise<void> {
    this.lastDiscoveryMs = now
    const found = await discoverClusters(this.networkInterfaces, this.options, DISCOVERY_TIMEOUT_MS).catch(
      () => [],
    )
    const v6 = this.listenEndpoint.host.includes(':')
    const endpoints = found
      .flatMap(({ announceList }) => announceList.flat())
      .filter((url) => url.startsWith('udp://'))
      .flatMap((url) => parseEndpoint(new URL(url).host) ?? [])
      .filter(({ host }) => host.includes(':') === v6)
    // Switch to unicast only if the multicast group did not respond during the discovery.
    if (!this.stopped && endpoints[0] !== undefined && this.proxy.upstreamSilentSinceMs !== null)
      this.switchUpstream(endpoints[0])
  }

  private switchUpstream(unicastTarget: Endpoint | null): void {
    this.unicastTarget = unicastTarget
    this.log.info(
      { target: unicastTarget === null ? 'multicast group' : formatEndpoint(unicastTarget) },
      'no response from the upstream; switching to another one',
    )
    this.send(this.proxy.resetUpstream(performance.now()))
  }

  stop(): void {
    this.stopped = true
    clearInterval(this.retransmitTimer)
    this.clientSocket.close()
    this.upstreamSocket?.close()
  }
}

export class ProxyServer {
  private readonly listeners: readonly LoopbackListener[]
  private readonly options: ProxyConfig
  private readonly log: Logger
  private stopWatchingInterfaces = (): void => {}

  constructor(options: ProxyConfig, log: Logger) {
    this.options = options
    this.log = log
    this.listeners = options.listen.map((text) => new LoopbackListener(parseEndpoint(text)!, options, log))
  }

  /** Starts all listeners. Rejects if a port is in use. */
  async open(): Promise<void> {
    await Promise.all(this.listeners.map((tracker) => tracker.open()))
    this.stopWatchingInterfaces = watchNetworkInterfaces(this.options.interfaces, (links) => {
      const interfaces = links.map(({ name }) => name)
      if (links.length === 0) this.log.warn('no network interface is up; select one with --interface')
      else this.log.info({ interfaces }, "forwarding local clients' requests to the multicast group")
      for (const tracker of this.listeners) void tracker.reopenUpstreamSocket(links)
    })
    for (const { listenEndpoint } of this.listeners)
      this.log.info(`announce URL for local clients: udp://${formatEndpoint(listenEndpoint)}/announce`)
  }

  stop(): void {
    this.stopWatchingInterfaces()
    for (const tracker of this.listeners) tracker.stop()
  }
}

// Keeps the listen port mapped on the router, for TCP and UDP over IPv4, and tracks whether incoming
// connections work. All protocols are probed at once, and the first one that grants the mapping is used.

import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { Logger } from '@skep/runtime/log.ts'
import type { PortMapping, Reachability } from '@skep/wire/agent/reachability.ts'
import { parseIPv4 } from '@skep/wire/net/ip.ts'
import type { MappingRequest } from '@skep/wire/net/pcp.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { isOnOwnNetwork } from '../address-policy.ts'
import type { Network } from '../network.ts'
import { discoverNatPmp, discoverPcp } from './pcp.ts'
import {
  MAX_REFRESH_DELAY_MS,
  REQUESTED_LIFETIME_SECONDS,
  reachabilityState,
  renewalDelayMs,
  retryDelayMs,
} from './policy.ts'
import { findRoute, type Route } from './route.ts'
import type { Router } from './router.ts'
import { discoverUpnp } from './upnp.ts'

/** Maximum time that shutdown waits for the router to delete the mappings. */
const RELEASE_TIMEOUT_MS = 2000
const DISCOVERY_BY_PROTOCOL = { PCP: discoverPcp, 'NAT-PMP': discoverNatPmp, UPnP: discoverUpnp }

export type PortMapperOptions = {
  /** If false, the router is never contacted, and only reachability is tracked. */
  readonly isEnabled: boolean
  readonly network: Network
  readonly listenHost: string
  readonly pcpNonce: Uint8Array
  readonly log: Logger
  /** Returns the current listen ports. `udp` is null if no UDP port is open. */
  getPorts(): { readonly tcp: number; readonly udp: number | null }
  /** Called when the mapping appears, changes or is lost, but not at shutdown. */
  onMappingChange(mapping: PortMapping | null): void
}

export class PortMapper {
  /** Number of datagrams and HTTP responses that were malformed, unexpected or not from the router. */
  rejectedMessageCount = 0
  private readonly options: PortMapperOptions
  private readonly firstAttempt = Promise.withResolvers<void>()
  private readonly cancelRequests = new AbortController()
  /** Ends the current search or wait, so that the next refresh starts at once. */
  private wakeUp = new AbortController()
  private readonly loopEnded: Promise<void>
  private isStopped = false
  /** True while `onMappingChange` runs. */
  private isReportingChange = false
  /** The route and listen ports that the other fields refer to. */
  private target: { route: Route | null; tcp: number; udp: number | null } | null = null
  /** The mappings that the router has granted, by transport. They are kept after a failed renewal. */
  private readonly leases = new Map<'TCP' | 'UDP', { router: Router; granted: MappingRequest }>()
  private mapping: PortMapping | null = null
  private problem: string | null = null
  private consecutiveFailures = 0
  private lastIncomingAtMs = Number.NEGATIVE_INFINITY
  private lastReport: Reachability | null = null

  constructor(options: PortMapperOptions) {
    this.options = options
    this.loopEnded = this.runUntilStopped()
  }

  /** Resolves when the first attempt to map the port has ended, or after `timeoutMs`. */
  waitForFirstAttempt(timeoutMs: number): Promise<void> {
    return Promise.race([this.firstAttempt.promise, sleep(timeoutMs, undefined, { ref: false })])
  }

  /** Returns the same object until something changes, so that state patches do not resend it. */
  getReachability(): Reachability {
    const { network, listenHost, isEnabled: isMappingEnabled } = this.options
    const { mapping } = this
    const problem = network.isUp ? this.problem : `the interface ${network.interfaceName} is down`
    const details = { localAddress: this.target?.route?.localAddress ?? null, mapping, problem }
    const msSinceIncoming = performance.now() - this.lastIncomingAtMs
    const facts = { ...details, isProxied: network.isProxied, listenHost, isMappingEnabled, msSinceIncoming }
    const report = { state: reachabilityState(facts), ...details }
    if (!isDeepStrictEqual(report, this.lastReport)) this.lastReport = report
    return this.lastReport!
  }

  /** Records a TCP connection. One that the router loops back from the LAN has its external address. */
  recordIncomingConnection(address: string): void {
    if (
      scopeOf(address) === 'global' &&
      address !== this.mapping?.externalAddress &&
      !isOnOwnNetwork(address)
    )
      this.lastIncomingAtMs = performance.now()
  }

  /** Checks the mapping at once. Call it when the network or the listen port has changed. */
  refreshNow(): void {
    // Ignore the mapper's own change. A router that grants another port each time would cause a busy loop.
    if (!this.isReportingChange) this.wakeUp.abort()
  }

  /** Deletes the mappings on the router. */
  async stop(): Promise<void> {
    this.isStopped = true
    this.wakeUp.abort()
    const timer = setTimeout(() => this.cancelRequests.abort(), RELEASE_TIMEOUT_MS)
    await this.loopEnded
    clearTimeout(timer)
  }

  private async runUntilStopped(): Promise<void> {
    while (!this.isStopped) {
      this.wakeUp = new AbortController()
      const { signal } = this.wakeUp
      const delayMs = await this.refresh(signal).catch((error: Error) =>
        signal.aborted ? 0 : this.recordFailure(error.message),
      )
      this.firstAttempt.resolve()
      await sleep(delayMs, null, { signal }).catch(() => {})
    }
    await this.releaseLeases()
  }

  /** Creates or renews the mappings, and returns the time until the next refresh. Rejects if that fails. */
  private async refresh(signal: AbortSignal): Promise<number> {
    const { network, listenHost, isEnabled, getPorts } = this.options
    if (network.isProxied || scopeOf(listenHost) === 'loopback') return MAX_REFRESH_DELAY_MS
    const route = await findRoute(network, listenHost)
    const target = { route, ...getPorts() }
    if (this.target !== null && !isDeepStrictEqual(target, this.target)) {
      this.lastIncomingAtMs = Number.NEGATIVE_INFINITY
      this.consecutiveFailures = 0
      this.problem = null
      this.setMapping(null)
      await this.releaseLeases()
    }
    this.target = target
    if (!isEnabled || scopeOf(route?.localAddress ?? '') === 'global') return MAX_REFRESH_DELAY_MS
    if (route === null) throw new Error('the listen address has no IPv4 route to the Internet')
    // Search again if a renewal fails, because a restarted router may use other URLs or protocols.
    const router = this.mapping && this.leases.get('TCP')?.router
    return (await (router && this.mapPorts(router).catch(() => null))) ?? this.searchAndMap(route, signal)
  }

  /** Tries the protocols in the order in which the router responds to them. */
  private async searchAndMap(route: Route, signal: AbortSignal): Promise<number> {
    const { network, pcpNonce } = this.options
    const onRejectedMessage = (): void => void this.rejectedMessageCount++
    const link = { ...route, network, pcpNonce, onRejectedMessage, signal: this.cancelRequests.signal }
    const endSearch = new AbortController()
    const searchSignal = AbortSignal.any([signal, endSearch.signal])
    let previousAttempt: Promise<unknown> = Promise.resolve()
    const attempts = Object.values(DISCOVERY_BY_PROTOCOL).map(async (discover) => {
      const router = await discover(link, searchSignal)
      const attempt = previousAttempt.then(() => {
        searchSignal.throwIfAborted()
        return this.mapPorts(router)
      })
      previousAttempt = attempt.then(
        () => endSearch.abort(),
        () => {},
      )
      return attempt
    })
    return Promise.any(attempts).catch(({ errors }: AggregateError) => {
      const reasons = Object.keys(DISCOVERY_BY_PROTOCOL).map((name, i) => `${name}: ${errors[i].message}`)
      throw new Error(`the router ${route.routerAddress} did not map the port (${reasons.join('; ')})`)
    })
  }

  /** Maps both ports and returns the time until their renewal. Rejects if the TCP port is not mapped. */
  private async mapPorts(router: Router): Promise<number> {
    const map = async (transport: 'TCP' | 'UDP', internalPort: number, suggestedPort: number) => {
      const externalPort = this.leases.get(transport)?.granted.externalPort ?? suggestedPort
      const lifetimeSeconds = REQUESTED_LIFETIME_SECONDS
      const granted = await router.map({ transport, internalPort, externalPort, lifetimeSeconds })
      if (granted.externalPort === 0 || granted.lifetimeSeconds === 0) throw new Error('no port was granted')
      this.leases.set(transport, { router, granted })
      return granted
    }
    const ports = this.target!
    const tcp = await map('TCP', ports.tcp, ports.tcp)
    // Peers learn only one port number, so ask for the same one for UDP.
    const udp = ports.udp === null ? null : await map('UDP', ports.udp, tcp.externalPort).catch(() => null)
    const address = (await router.getExternalAddress().catch(() => undefined)) ?? ''
    this.consecutiveFailures = 0
    this.problem = null
    this.setMapping({
      protocol: router.protocol,
      externalAddress: parseIPv4(address)?.[0] ? address : null,
      tcpPort: tcp.externalPort,
      udpPort: udp?.externalPort ?? null,
    })
    return renewalDelayMs(Math.min(tcp.lifetimeSeconds, (udp ?? tcp).lifetimeSeconds))
  }

  /** Reports that the port is not mapped, and returns the time until the next attempt. */
  private recordFailure(problem: string): number {
    if (this.problem === null) this.options.log.warn(`${problem}; see skep agent network`)
    this.problem = problem
    this.setMapping(null)
    return retryDelayMs(++this.consecutiveFailures)
  }

  private setMapping(mapping: PortMapping | null): void {
    if (this.isStopped || isDeepStrictEqual(mapping, this.mapping)) return
    if (this.mapping !== null) this.lastIncomingAtMs = Number.NEGATIVE_INFINITY
    this.mapping = mapping
    if (mapping !== null) this.options.log.info(mapping, 'the router forwards the listen port')
    this.isReportingChange = true
    try {
      this.options.onMappingChange(mapping)
    } finally {
      this.isReportingChange = false
    }
  }

  private async releaseLeases(): Promise<void> {
    const leases = [...this.leases.values()]
    this.leases.clear()
    await Promise.allSettled(leases.map(({ router, granted }) => router.unmap(granted)))
  }
}

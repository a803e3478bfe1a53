// The multicast sidecar. It waits indefinitely for the network key, the replica and the network links, in any
// order, and /readyz reports what is missing. It joins the groups once it has authenticated to the replica,
// and leaves them if it is rejected.

import type { Server } from 'node:http'
import type { Logger } from '@skep/cli/log.ts'
import { serve } from '@skep/cli/probe-server.ts'
import type { SealingKey } from '@skep/wire/tracker/neighbor.ts'
import { networkKeyPath, WatchedKeys } from '../admin/keys/network-key.ts'
import { newCounts } from './common/counters.ts'
import { Advertising } from './dns-sd/advertising.ts'
import { ReplicaFacts } from './common/replica-state.ts'
import { groupsOn, type Link, watchLinks } from './common/links.ts'
import { Bridge } from './lsd/bridge.ts'
import { multicastMetrics } from './metrics.ts'
import type { MulticastConfig } from './common/options.ts'
import { Presence } from './common/presence.ts'
import { Pump } from './event-loop.ts'
import { Relay } from './relay.ts'
import { sealingKey } from './common/encryption.ts'
import { Clocks } from './common/sockets.ts'
import { SidecarLock } from './lock.ts'

/** Interval between replica probes and neighbor announcements. */
const HEARTBEAT_MS = 2000
/** Polling interval for the key file. */
const KEYS_MS = 2000
/** Delay before an extra announcement when another sidecar does not know this one. */
const SOON_MS = 100

export class Sidecar {
  private readonly config: MulticastConfig
  private readonly log: Logger
  private readonly counts = newCounts()
  private readonly clocks = new Clocks()
  private readonly keys: WatchedKeys
  private sealing: readonly SealingKey[] = []
  private readonly replica: ReplicaFacts
  private readonly lock: SidecarLock
  private readonly pump: Pump
  private readonly advertising = new Advertising(this.counts)
  private readonly bridge: Bridge
  private readonly stopWatching: () => void
  private readonly speaking: NodeJS.Timeout
  private soon: NodeJS.Timeout | undefined
  private links: readonly Link[] = []
  private relays: readonly Relay[] = []
  /** Errors from joining the groups, by link name. */
  private readonly linkErrors = new Map<string, string>()
  private lastLogged = ''
  private lastError = ''
  private foreignClusterLogged = false
  private server: Server | null = null

  constructor(config: MulticastConfig, log: Logger) {
    this.config = config
    this.log = log
    const path = networkKeyPath(config.dataDir, config.networkKeyFile)
    this.keys = new WatchedKeys({ path, keys: [], stamp: '' }, KEYS_MS)
    this.keys.subscribe((keys) => {
      this.sealing = keys.map(sealingKey)
    })
    this.bridge = new Bridge({ replica: config.replica, clocks: this.clocks, counts: this.counts })
    this.lock = new SidecarLock(config.replica)
    this.pump = new Pump((relay, error) => this.lost(relay, error))
    this.replica = new ReplicaFacts(
      config.control,
      () => this.keys.keys,
      () => this.join(),
    )
    this.stopWatching = watchLinks(config.interfaces, (links) => {
      this.links = links
      this.join()
    })
    this.speaking = setInterval(() => this.speak(), HEARTBEAT_MS)
    void this.lock.try()
    void this.keys.checkNow().then(() => this.replica.run())
  }

  /** Starts the probe and metrics server. Rejects if its port is in use. */
  async listen(): Promise<void> {
    const metrics = multicastMetrics(() => ({
      counts: this.counts,
      ready: this.fault() === '',
      links: this.relays.length,
      neighbours: this.relays.reduce((sum, { neighbours }) => sum + neighbours, 0),
    }))
    this.server = await serve(this.config.healthHost, this.config.healthPort, {
      live: () => '',
      ready: () => this.fault(),
      metrics: () => metrics.metrics(),
      metricsType: metrics.contentType,
    })
  }

  async stop(): Promise<void> {
    clearInterval(this.speaking)
    clearTimeout(this.soon)
    this.stopWatching()
    this.replica.stop()
    this.keys.stop()
    this.server?.close()
    this.server?.closeAllConnections()
    this.bridge.stop()
    await Promise.all([this.pump.stop(), this.advertising.stop()])
    this.lock.leave()
  }

  /** Returns why multicast requests do not reach the replica, or '' if they do. */
  fault(): string {
    if (this.keys.error !== '')
      return `${this.keys.error}; set --data-dir to the replica's data directory, or --network-key-file to its key`
    if (this.replica.facts === null) return this.replica.fault
    if (!this.lock.passed) return 'another sidecar on this machine already serves the replica'
    if (this.links.length === 0) {
      const { interfaces } = this.config
      return interfaces.length === 0
        ? 'no interface has a default route; select one with --interface'
        : `none of the interfaces in --interface is up: ${interfaces.join(', ')}`
    }
    if (this.relays.length === 0) return [...this.linkErrors.values()].join('; ')
    this.clocks.read()
    if (this.relays.every(({ silent }) => silent))
      return "no response from --replica; check that it matches the replica's --proxied-udp-port and that the port is open"
    return ''
  }

  /** Joins the groups on all current links, and rejoins on links whose addresses changed. */
  private join(): void {
    this.linkErrors.clear()
    const facts = this.lock.passed ? this.replica.facts : null
    const links = facts === null ? [] : this.links
    const before = this.relays
    this.relays = links.flatMap((link) => {
      const old = before.find((relay) => JSON.stringify(relay.link) === JSON.stringify(link))
      if (old !== undefined) return [old]
      try {
        return [this.open(link)]
      } catch (error) {
        this.linkErrors.set(link.name, (error as Error).message)
        return []
      }
    })
    this.pump.serve(this.relays)
    this.advertising.serve(links, facts)
    this.bridge.serve(links, facts)
    for (const relay of this.relays) if (!before.includes(relay)) relay.speak()
    this.logState()
  }

  /** Opens a relay for a link. Throws `SocketError`. */
  private open(link: Link): Relay {
    const { config, counts, clocks } = this
    const presence = new Presence({
      link,
      counts,
      facts: () => this.replica.facts,
      keys: () => this.sealing,
      stranger: (cluster) => this.warnForeignCluster(cluster),
    })
    return new Relay({
      ...{ link, counts, clocks, presence, replica: config.replica },
      groups: groupsOn(link, config),
      heard: () => this.logState(),
      unknown: () => {
        this.soon ??= setTimeout(() => {
          this.soon = undefined
          for (const relay of this.relays) relay.speak()
        }, SOON_MS)
      },
    })
  }

  private lost(relay: Relay, error: unknown): void {
    this.log.warn({ interface: relay.link.name, why: (error as Error).message }, 'network interface lost')
    this.relays = this.relays.filter((one) => one !== relay)
  }

  private speak(): void {
    if (!this.lock.passed) void this.lock.try()
    // Retry links that failed. An address may have appeared, or a lost link may be back.
    if (this.relays.length < this.links.length && this.replica.facts !== null) this.join()
    for (const relay of this.relays) relay.speak()
    this.counts.socketDrops = this.relays.reduce((sum, relay) => sum + relay.drops, 0)
    this.logState()
  }

  /** Logs state changes. An error is logged only if it is seen twice in a row. */
  private logState(): void {
    const fault = this.fault()
    const where = this.relays.map(({ link }) => link.name)
    const now = fault === '' ? `serving ${where.join(', ')}` : fault
    const transient = fault !== '' && fault !== this.lastError
    this.lastError = fault
    if (now === this.lastLogged || transient) return
    this.lastLogged = now
    if (fault === '') this.log.info({ interfaces: where }, 'joined the multicast group; forwarding requests to the replica')
    else this.log.warn(`waiting: ${fault}`)
  }

  /**
   * Warns about another cluster on the group, but only once, because the message is unauthenticated and could
   * be sent repeatedly.
   */
  private warnForeignCluster(cluster: string): void {
    if (this.foreignClusterLogged) return
    this.foreignClusterLogged = true
    this.log.warn(
      { cluster },
      'another cluster uses this multicast group, so clients get responses from both; give one of them a different --group and --group6',
    )
  }
}

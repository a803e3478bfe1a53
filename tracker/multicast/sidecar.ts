// The multicast sidecar. It waits indefinitely for the network key, the replica and the network links, in any
// order, and /readyz reports what is missing. It joins the multicast groups once it has authenticated to the
// replica, and leaves them if the replica rejects its key.

import type { Server } from 'node:http'
import type { Logger } from '@skep/cli/log.ts'
import { startProbeServer } from '@skep/cli/probe-server.ts'
import type { SealingKey } from '@skep/wire/tracker/neighbor.ts'
import { networkKeyPath, WatchedKeys } from '../admin/keys/network-key.ts'
import { newCounts } from './common/counters.ts'
import { sealingKey } from './common/encryption.ts'
import { groupsOnLink, type Link, watchLinks } from './common/links.ts'
import type { MulticastConfig } from './common/options.ts'
import { Presence } from './common/presence.ts'
import { ReplicaStatePoller } from './common/replica-state.ts'
import { Clocks } from './common/sockets.ts'
import { Advertiser } from './dns-sd/advertising.ts'
import { RelayLoop } from './event-loop.ts'
import { SidecarLock } from './lock.ts'
import { LsdBridge } from './lsd/bridge.ts'
import { multicastMetrics } from './metrics.ts'
import { Relay } from './relay.ts'

/** Interval between replica probes and neighbor announcements. */
const HEARTBEAT_MS = 2000
/** Polling interval for the key file. */
const KEY_FILE_POLL_MS = 2000
/** Delay before an extra announcement when another sidecar does not know this one. */
const EXTRA_ANNOUNCE_DELAY_MS = 100

export class Sidecar {
  private readonly config: MulticastConfig
  private readonly log: Logger
  private readonly counts = newCounts()
  private readonly clocks = new Clocks()
  private readonly keys: WatchedKeys
  private sealingKeys: readonly SealingKey[] = []
  private readonly replica: ReplicaStatePoller
  private readonly lock: SidecarLock
  private readonly relayLoop: RelayLoop
  private readonly advertising = new Advertiser(this.counts)
  private readonly bridge: LsdBridge
  private readonly stopWatching: () => void
  private readonly heartbeatTimer: NodeJS.Timeout
  private extraAnnounceTimer: NodeJS.Timeout | undefined
  private links: readonly Link[] = []
  private relays: readonly Relay[] = []
  /** Errors from joining the groups, by link name. */
  private readonly linkErrors = new Map<string, string>()
  private lastLoggedState = ''
  private lastError = ''
  private foreignClusterLogged = false
  private server: Server | null = null

  constructor(config: MulticastConfig, log: Logger) {
    this.config = config
    this.log = log
    const path = networkKeyPath(config.dataDir, config.networkKeyFile)
    this.keys = new WatchedKeys({ path, keys: [], stamp: '' }, KEY_FILE_POLL_MS)
    this.keys.subscribe((keys) => {
      this.sealingKeys = keys.map(sealingKey)
    })
    this.bridge = new LsdBridge({ replica: config.replica, clocks: this.clocks, counts: this.counts })
    this.lock = new SidecarLock(config.replica)
    this.relayLoop = new RelayLoop((relay, error) => this.onRelayFailed(relay, error))
    this.replica = new ReplicaStatePoller(
      config.control,
      () => this.keys.keys,
      () => this.joinGroups(),
    )
    this.stopWatching = watchLinks(config.interfaces, (links) => {
      this.links = links
      this.joinGroups()
    })
    this.heartbeatTimer = setInterval(() => this.heartbeat(), HEARTBEAT_MS)
    void this.lock.tryAcquire()
    void this.keys.checkNow().then(() => this.replica.run())
  }

  /** Starts the probe and metrics server. Rejects if its port is in use. */
  async listen(): Promise<void> {
    const metrics = multicastMetrics(() => ({
      counts: this.counts,
      ready: this.notReadyReason() === '',
      links: this.relays.length,
      neighbors: this.relays.reduce((sum, { neighborCount: neighbors }) => sum + neighbors, 0),
    }))
    this.server = await startProbeServer(this.config.healthHost, this.config.healthPort, {
      live: () => '',
      ready: () => this.notReadyReason(),
      metrics: () => metrics.metrics(),
      metricsType: metrics.contentType,
    })
  }

  async stop(): Promise<void> {
    clearInterval(this.heartbeatTimer)
    clearTimeout(this.extraAnnounceTimer)
    this.stopWatching()
    this.replica.stop()
    this.keys.stop()
    this.server?.close()
    this.server?.closeAllConnections()
    this.bridge.stop()
    await Promise.all([this.relayLoop.stop(), this.advertising.stop()])
    this.lock.release()
  }

  /** Returns why multicast requests do not reach the replica, or '' if they do. */
  notReadyReason(): string {
    if (this.keys.error !== '')
      return `${this.keys.error}; set --data-dir to the replica's data directory, or --network-key-file to its key`
    if (this.replica.state === null) return this.replica.error
    if (!this.lock.isHeld) return 'another sidecar on this machine already serves the replica'
    if (this.links.length === 0) {
      const { interfaces } = this.config
      return interfaces.length === 0
        ? 'no interface has a default route; select one with --interface'
        : `none of the interfaces in --interface is up: ${interfaces.join(', ')}`
    }
    if (this.relays.length === 0) return [...this.linkErrors.values()].join('; ')
    this.clocks.read()
    if (this.relays.every(({ isReplicaSilent }) => isReplicaSilent))
      return "no response from --replica; check that it matches the replica's --proxied-udp-port and that the port is open"
    return ''
  }

  /** Joins the groups on all current links, and rejoins on links whose addresses changed. */
  private joinGroups(): void {
    this.linkErrors.clear()
    const state = this.lock.isHeld ? this.replica.state : null
    const links = state === null ? [] : this.links
    const before = this.relays
    this.relays = links.flatMap((link) => {
      const old = before.find((relay) => JSON.stringify(relay.link) === JSON.stringify(link))
      if (old !== undefined) return [old]
      try {
        return [this.openRelay(link)]
      } catch (error) {
        this.linkErrors.set(link.name, (error as Error).message)
        return []
      }
    })
    this.relayLoop.serve(this.relays)
    this.advertising.serve(links, state)
    this.bridge.serve(links, state)
    for (const relay of this.relays) if (!before.includes(relay)) relay.announce()
    this.logState()
  }

  /** Opens a relay for a link. Throws `SocketError`. */
  private openRelay(link: Link): Relay {
    const { config, counts, clocks } = this
    const presence = new Presence({
      link,
      counts,
      state: () => this.replica.state,
      keys: () => this.sealingKeys,
      onForeignCluster: (cluster) => this.warnForeignCluster(cluster),
    })
    return new Relay({
      link,
      counts,
      clocks,
      presence,
      replica: config.replica,
      groups: groupsOnLink(link, config),
      onReplicaResponding: () => this.logState(),
      onUnknownNeighbor: () => {
        this.extraAnnounceTimer ??= setTimeout(() => {
          this.extraAnnounceTimer = undefined
          for (const relay of this.relays) relay.announce()
        }, EXTRA_ANNOUNCE_DELAY_MS)
      },
    })
  }

  private onRelayFailed(relay: Relay, error: unknown): void {
    this.log.warn({ interface: relay.link.name, reason: (error as Error).message }, 'network interface lost')
    this.relays = this.relays.filter((item) => item !== relay)
  }

  private heartbeat(): void {
    if (!this.lock.isHeld) void this.lock.tryAcquire()
    // Retry joining the groups on interfaces where that failed. They may have an address or be up again.
    if (this.relays.length < this.links.length && this.replica.state !== null) this.joinGroups()
    for (const relay of this.relays) relay.announce()
    this.counts.socketDrops = this.relays.reduce((sum, relay) => sum + relay.drops, 0)
    this.logState()
  }

  /** Logs changes of the sidecar's readiness. An error is logged only if two calls in a row see it. */
  private logState(): void {
    const error = this.notReadyReason()
    const where = this.relays.map(({ link }) => link.name)
    const now = error === '' ? `serving ${where.join(', ')}` : error
    const transient = error !== '' && error !== this.lastError
    this.lastError = error
    if (now === this.lastLoggedState || transient) return
    this.lastLoggedState = now
    if (error === '')
      this.log.info({ interfaces: where }, 'joined the multicast group; forwarding requests to the replica')
    else this.log.warn(`waiting: ${error}`)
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

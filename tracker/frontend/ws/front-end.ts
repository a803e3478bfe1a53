// The WebSocket front end. It connects the WebTorrent tracker and the agent relay to their sockets, to the
// replica thread, and to timers. It does not listen itself: the HTTP front end owns the
// port and hands over upgraded connections.

import type { Duplex } from 'node:stream'
import type { MessagePort } from 'node:worker_threads'
import { RELAY_PATH } from '@skep/wire/agent/control-socket.ts'
import { MAX_WEB_MESSAGE_BYTES } from '@skep/wire/tracker/web-tracker.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { Store } from '../../swarm/table/store.ts'
import type { ProducerBuffers } from '../../threads/producer.ts'
import type { OutgoingRelay, RelayEvent } from '../../threads/relay.ts'
import { Control, monotonicMs } from '../../threads/state.ts'
import { Sweeper } from '../../threads/sweeper.ts'
import { webCounts } from './connection/counters.ts'
import { PeerRegistry } from './connection/peer-registry.ts'
import { type ConnectionShare, type Handshake, WebSockets } from './connection/server.ts'
import { AgentAdmission, type RelayedAgents } from './relay/admission.ts'
import { isAgentRelayMessage } from './relay/forwarding.ts'
import { AgentSockets } from './relay/sockets.ts'
import { WebTracker } from './tracker.ts'

/** Intervals for checking waiting requests and for refreshing connected peers, in milliseconds. */
const SWEEP_INTERVAL_MS = 50
const REFRESH_INTERVAL_MS = 1000
/**
 * Fraction of the rate-limiting threshold (`floodThreshold`) that applies to WebSocket announces. Each costs
 * as much as eight UDP or HTTP announces.
 */
const CHANGE_RATE_FRACTION = 1 / 8

export type WebOptions = {
  readonly store: StoreBuffers
  readonly control: SharedArrayBuffer
  readonly producer: ProducerBuffers
  /** Message port to the replica thread, for relaying to other members. */
  readonly relays: MessagePort
  readonly requestTimeoutMs: number
  /** Maximum number of messages that wait for a leader. */
  readonly maxWaiting: number
  /** Which agents may connect to this replica for relaying. */
  readonly relayAgents: RelayedAgents
  /**
   * Changes per second above which the busiest senders are rate-limited. 0 or absent disables rate limiting.
   */
  readonly floodThreshold?: number
}

export type WebFrontEnd = {
  /**
   * Takes over an HTTP connection that requests a WebSocket. `rest` holds the bytes read after the request.
   */
  upgrade(socket: Duplex, handshake: Handshake, rest: Buffer, share: ConnectionShare): void
  counters(): Record<string, number>
  /** Closes all clients and removes their peers from the cluster. */
  stop(): Promise<void>
}

/** Starts the front end once the replica thread has sent its member ID and incarnation. */
export async function startWebFrontEnd(options: WebOptions): Promise<WebFrontEnd> {
  const { relays } = options
  const self = await new Promise<Extract<RelayEvent, { kind: 'self' }>>((resolve) => {
    relays.once('message', resolve)
  })
  return new FrontEnd(options, self)
}

class FrontEnd implements WebFrontEnd {
  private readonly counts = webCounts()
  private readonly registry = new PeerRegistry()
  private readonly control: Control
  private readonly tracker: WebTracker
  private readonly sockets: WebSockets
  private readonly agentAdmission: AgentAdmission
  private readonly agents: AgentSockets
  private readonly relays: MessagePort
  private readonly requestTimeoutMs: number
  private readonly sweeper: Sweeper
  private readonly refreshTimer: NodeJS.Timeout
  private publishScheduled = false

  constructor(options: WebOptions, self: { readonly id: number; readonly incarnation: number }) {
    const { relays } = options
    const { counts, registry } = this
    this.control = new Control(options.control)
    this.relays = relays
    this.requestTimeoutMs = options.requestTimeoutMs
    this.tracker = new WebTracker({
      ...options,
      self,
      counts,
      registry,
      control: this.control,
      store: new Store(options.store),
      // A client could announce the info_hash that marks agent relay messages, so never forward that one.
      relay: (to, body) => {
        if (!isAgentRelayMessage(body)) relays.postMessage({ to, body } satisfies OutgoingRelay)
      },
      changesPerSecond: (options.floodThreshold ?? 0) * CHANGE_RATE_FRACTION,
      seed: (Math.random() * 2 ** 31) | 1,
    })
    this.sockets = new WebSockets({
      counts,
      maxMessageBytes: MAX_WEB_MESSAGE_BYTES,
      now: monotonicMs,
      message: (client, text, nowMs) => {
        this.tracker.handleMessage(client, text, nowMs)
        this.schedulePublish()
      },
      closed: (client) => this.tracker.onClientClosed(client),
    })
    this.agentAdmission = new AgentAdmission(new Store(options.store), options.relayAgents)
    this.agents = new AgentSockets({
      counts,
      now: monotonicMs,
      rejectionReason: (request) => this.agentAdmission.rejectionReason(request),
      captureValidityCheck: () => this.agentAdmission.captureValidityCheck(),
      relay: (to, body) => relays.postMessage({ to, body } satisfies OutgoingRelay),
    })
    relays.on('message', (message: RelayEvent) => {
      if (message.kind === 'reach') {
        this.tracker.setReachable(message.members)
        this.agents.calls.setReachable(message.members)
      } else if (message.kind === 'relay' && isAgentRelayMessage(message.body))
        this.agents.calls.handleRelayed(message.from, message.body)
      else if (message.kind === 'relay') this.tracker.handleRelayed(message.body)
    })
    this.sweeper = new Sweeper(SWEEP_INTERVAL_MS, () => this.sweep())
    this.refreshTimer = setInterval(() => {
      this.tracker.refreshPeers(monotonicMs())
      this.schedulePublish()
    }, REFRESH_INTERVAL_MS)
  }

  readonly upgrade: WebFrontEnd['upgrade'] = (socket, handshake, rest, share) => {
    const { sockets, agents } = this
    this.sweeper.wake()
    const handler = handshake.path.endsWith(RELAY_PATH) ? agents : sockets
    handler.upgrade(socket, handshake, rest, share)
  }

  private sweep(): boolean {
    const nowMs = monotonicMs()
    this.sockets.sweep(nowMs)
    this.agents.sweep(nowMs)
    this.tracker.sweep(nowMs)
    this.schedulePublish()
    return this.sockets.size + this.agents.size + this.registry.size + this.tracker.pending.size > 0
  }

  /** Schedules passing the swarm changes of this event loop iteration to the replica thread as one batch. */
  private schedulePublish(): void {
    if (this.publishScheduled || !this.tracker.pending.unpublished) return
    this.publishScheduled = true
    setImmediate(this.publish)
  }

  private readonly publish = (): void => {
    this.publishScheduled = false
    this.tracker.pending.publish(this.control)
    this.tracker.pending.watchOutcomes(this.drain)
  }

  private readonly drain = (): boolean => {
    const needsRetry = this.tracker.drain()
    this.schedulePublish()
    return needsRetry
  }

  counters(): Record<string, number> {
    return {
      ...this.counts,
      socketsNow: this.sockets.size,
      browsersNow: this.registry.size,
      agentsNow: this.agents.agentCount,
      agentPagesNow: this.agents.webUiCount,
      pendingNow: this.tracker.pending.size,
      waitingNow: this.tracker.waitingRequestCount,
    }
  }

  async stop(): Promise<void> {
    const nowMs = monotonicMs()
    // Without a leader the removal of this replica's peers cannot be committed, so do not wait for it. They
    // expire instead.
    const until = this.control.canServeReads(nowMs) ? nowMs + this.requestTimeoutMs : nowMs
    this.tracker.stop(nowMs)
    this.agents.stop('this replica is stopping; reconnect to another one')
    this.publish()
    await this.sockets.stop('this tracker replica is stopping; reconnect to another one')
    while (this.tracker.pending.size > 0 && monotonicMs() < until)
      await new Promise((resolve) => setTimeout(resolve, SWEEP_INTERVAL_MS / 5))
    this.sweeper.stop()
    clearInterval(this.refreshTimer)
    this.agents.end()
    this.relays.close()
  }
}

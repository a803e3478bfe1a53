// The WebSocket front end's shell: sockets, the port to the replica thread, outcomes and timers around the
// tracker of browsers. Refuses: to listen; the HTTP front end has the port, and hands over who wants this.

import type { Duplex } from 'node:stream'
import type { MessagePort } from 'node:worker_threads'
import { RELAY_PATH } from '@skep/wire/control-socket.ts'
import { MESSAGE_MOST_BYTES } from '@skep/wire/web-tracker.ts'
import type { StoreBuffers } from '../swarm/layout.ts'
import { Store } from '../swarm/store.ts'
import type { ProducerBuffers } from '../threads/producer.ts'
import type { FromMembers, ToMember } from '../threads/relay.ts'
import { Control, monotonicMs } from '../threads/state.ts'
import { Sweeper } from '../threads/sweeper.ts'
import { isCall } from './agent-calls.ts'
import { AgentGate, type RelayedAgents } from './agent-gate.ts'
import { AgentSockets } from './agent-sockets.ts'
import { webCounts } from './counters.ts'
import { Roll } from './roll.ts'
import { type Handshake, type Share, WebSockets } from './server.ts'
import { WebTracker } from './tracker.ts'

/** Between looks at what waits, milliseconds. */
const SWEEP_MS = 50
const TEND_MS = 1000
/** Of the changes that floods begin with, for browsers: one costs as much as eight others. */
const JOINS_SHARE = 1 / 8

export type WebOptions = {
  readonly store: StoreBuffers
  readonly control: SharedArrayBuffer
  readonly producer: ProducerBuffers
  /** The other end is the replica thread's. */
  readonly relays: MessagePort
  readonly parkForMs: number
  /** Messages that may wait for a leader at once. */
  readonly maxWaiting: number
  /** Whose agents may dial out to this replica, to be reached through it. */
  readonly relayAgents: RelayedAgents
  /** Changes a second of all front ends from which on the heaviest are held to a share; 0, unsaid: never. */
  readonly floodThreshold?: number
}

export type WebFrontEnd = {
  /** A client of HTTP wants a WebSocket. `rest`: what was read behind its request. */
  take(socket: Duplex, handshake: Handshake, rest: Buffer, share: Share): void
  counters(): Record<string, number>
  /** Tells all clients, and the cluster that they are gone. */
  stop(): Promise<void>
}

/** Resolves when the replica has said who it is. */
export async function startWebFrontEnd(options: WebOptions): Promise<WebFrontEnd> {
  const { relays } = options
  const self = await new Promise<Extract<FromMembers, { kind: 'self' }>>((resolve) => {
    relays.once('message', resolve)
  })
  return new FrontEnd(options, self)
}

class FrontEnd implements WebFrontEnd {
  private readonly counts = webCounts()
  private readonly roll = new Roll()
  private readonly control: Control
  private readonly tracker: WebTracker
  private readonly sockets: WebSockets
  private readonly gate: AgentGate
  private readonly agents: AgentSockets
  private readonly relays: MessagePort
  private readonly parkForMs: number
  private readonly sweeper: Sweeper
  private readonly tending: NodeJS.Timeout
  private working = false

  constructor(options: WebOptions, self: { readonly id: number; readonly incarnation: number }) {
    const { relays } = options
    const { counts, roll } = this
    this.control = new Control(options.control)
    this.relays = relays
    this.parkForMs = options.parkForMs
    this.tracker = new WebTracker({
      ...{ ...options, self, counts, roll, control: this.control },
      store: new Store(options.store),
      // Anybody may announce the info_hash by which replicas know calls of pages.
      relay: (to, body) => {
        if (!isCall(body)) relays.postMessage({ to, body } satisfies ToMember)
      },
      joinsPerSecond: (options.floodThreshold ?? 0) * JOINS_SHARE,
      seed: (Math.random() * 2 ** 31) | 1,
    })
    this.sockets = new WebSockets({
      counts,
      messageMostBytes: MESSAGE_MOST_BYTES,
      now: monotonicMs,
      message: (client, text, nowMs) => {
        this.tracker.message(client, text, nowMs)
        this.worked()
      },
      closed: (client) => this.tracker.closed(client),
    })
    this.gate = new AgentGate(new Store(options.store), options.relayAgents)
    this.agents = new AgentSockets({
      ...{ counts, now: monotonicMs },
      refusal: (request) => this.gate.refusal(request),
      standing: () => this.gate.standing(),
      relay: (to, body) => relays.postMessage({ to, body } satisfies ToMember),
    })
    relays.on('message', (told: FromMembers) => {
      if (told.kind === 'reach') {
        this.tracker.reached(told.members)
        this.agents.calls.reached(told.members)
      } else if (told.kind === 'relay' && isCall(told.body)) this.agents.calls.relayed(told.from, told.body)
      else if (told.kind === 'relay') this.tracker.relayed(told.body)
    })
    this.sweeper = new Sweeper(SWEEP_MS, () => this.sweep())
    this.tending = setInterval(() => {
      this.tracker.tend(monotonicMs())
      this.worked()
    }, TEND_MS)
  }

  readonly take: WebFrontEnd['take'] = (socket, handshake, rest, share) => {
    const { sockets, agents } = this
    this.sweeper.wake()
    const taker = handshake.path.endsWith(RELAY_PATH) ? agents : sockets
    taker.take(socket, handshake, rest, share)
  }

  private sweep(): boolean {
    const nowMs = monotonicMs()
    this.sockets.sweep(nowMs)
    this.agents.sweep(nowMs)
    this.tracker.sweep(nowMs)
    this.worked()
    return this.sockets.size + this.agents.size + this.roll.size + this.tracker.pending.size > 0
  }

  /** The changes of one turn of the event loop are published together. */
  private worked(): void {
    if (this.working || !this.tracker.pending.unpublished) return
    this.working = true
    setImmediate(this.publish)
  }

  private readonly publish = (): void => {
    this.working = false
    this.tracker.pending.publish(this.control)
    this.tracker.pending.await(this.drain)
  }

  private readonly drain = (): boolean => {
    const again = this.tracker.drain()
    this.worked()
    return again
  }

  counters(): Record<string, number> {
    return {
      ...this.counts,
      socketsNow: this.sockets.size,
      browsersNow: this.roll.size,
      agentsNow: this.agents.agentsNow,
      agentPagesNow: this.agents.pagesNow,
      parkedNow: this.tracker.pending.size,
      waitingNow: this.tracker.waitingNow,
    }
  }

  async stop(): Promise<void> {
    const nowMs = monotonicMs()
    // Without a leader nobody would hear that they are gone: the others find out by silence.
    const until = this.control.mayAnswer(nowMs) ? nowMs + this.parkForMs : nowMs
    this.tracker.stop(nowMs)
    this.agents.stop('this replica stops; others go on')
    this.publish()
    await this.sockets.stop('this replica of the tracker stops; others go on')
    while (this.tracker.pending.size > 0 && monotonicMs() < until)
      await new Promise((resolve) => setTimeout(resolve, SWEEP_MS / 5))
    this.sweeper.stop()
    clearInterval(this.tending)
    this.agents.end()
    this.relays.close()
  }
}

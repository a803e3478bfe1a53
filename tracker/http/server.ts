// The HTTP front end's shell: takes connections, gives each its turn, waits for outcomes, sweeps, stops.
// Refuses: to decide anything about an announce (tracker.ts) or to know what replicates it.

import type { Socket } from 'node:net'
import type { Certificate } from '@skep/cli/certificates.ts'
import { Securing } from '@skep/cli/securing.ts'
import type { StoreBuffers } from '../swarm/layout.ts'
import { DeniedNetworks } from '../swarm/networks.ts'
import { Store } from '../swarm/store.ts'
import type { ProducerBuffers } from '../threads/producer.ts'
import { Control, monotonicMs } from '../threads/state.ts'
import { Sweeper } from '../threads/sweeper.ts'
import { type Asker, parseAddress, TrustedNetworks } from './address.ts'
import { Calls, type CallsOptions } from './calls.ts'
import { Connection } from './connection.ts'
import { httpCounts } from './counters.ts'
import { answerGeneral, type GeneralOptions } from './general.ts'
import { Handed, type HandedShare, type WebSocketTaker, webSocketTicket } from './handed.ts'
import { Handshakes } from './handshakes.ts'
import type { Head } from './head.ts'
import { introduced } from './introduced.ts'
import { Listeners } from './listeners.ts'
import type { ConnectionOwner, GeneralAnswer, Other, Turner } from './owner.ts'
import type { PageSources } from './pages.ts'
import { together } from './pages.ts'
import { PlainRequest } from './plain.ts'
import { type Publish, Publisher } from './publisher.ts'
import { httpResponse } from './reply.ts'
import { type CallAnswer, type CallRequest, faultAnswer } from './service.ts'
import { Session } from './session.ts'
import { HttpTracker } from './tracker.ts'
import { MESSAGE_UNITS, type Place, Places, Turns, unitsOf } from './turns.ts'
import type { Waiter } from './waiter.ts'

/** How often waiting requests are looked at, milliseconds. */
const SWEEP_MS = 50
/** Bytes held for all clients together: answers that they do not take, requests that wait for their turn. */
const HELD_BYTES = 64 * 1024 * 1024
/** One address may have one in so many of the connections. */
const ADDRESS_PART = 4
/** But always so many. */
const ADDRESS_LEAST = 16
/** From so many in a hundred of the connections on, those that are silent are ended sooner. */
const SCARCE_PERCENT = 75
/** Connections over the share of their address that may be told so at once; further ones are reset. */
const CROWD_MOST = 64
/** And how long they may take to hear it, milliseconds. */
const CROWD_MS = 1000
/** RFC 6797: for half a year. */
const HSTS = { 'Strict-Transport-Security': 'max-age=15552000' }
/** For a proxy's first word, and for a handshake, milliseconds. */
const WAITING_MS = 10_000
/** At a stop, how long HTTP/2 clients may take over the last answers, milliseconds. */
const FAREWELL_MS = 1000

export type HttpOptions = PageSources &
  Pick<CallsOptions, 'list' | 'cluster' | 'rightOf' | 'named'> & {
    /** Addresses to listen on. */
    readonly hosts: readonly string[]
    /** TCP port; 0: any free one, the same on all hosts. */
    readonly port: number
    readonly store: StoreBuffers
    readonly control: SharedArrayBuffer
    readonly producer: ProducerBuffers
    /** Longest wait for a leader or an outcome, milliseconds. */
    readonly parkForMs: number
    /** Requests that may wait for a leader at once. */
    readonly maxWaiting: number
    readonly maxConnections: number
    /** `min interval` of the answers where the interval is longer, seconds; 0: none. */
    readonly minIntervalSeconds: number
    readonly fullScrape: boolean
    /** Changes a second from which on those who ask for most are held to a share; 0 or absent: never. */
    readonly floodThreshold?: number
    /** Who asks most is noted there (budget/talkers.ts). Absent: nowhere. */
    readonly talkers?: SharedArrayBuffer
    /** Networks whose word about a client's address is believed: addresses or CIDR blocks. */
    readonly trustedProxies: readonly string[]
    /** A record of swarm/publications.ts goes into the log. */
    readonly publish: Publish
    readonly onError?: (error: unknown) => void
    /** Absent: there are none. */
    readonly webSockets?: WebSocketTaker
    /** Absent: none is spoken. */
    readonly tls?: TlsOptions | null
  }

export type TlsOptions = {
  /** `required`: whoever comes without is sent to https. */
  readonly mode: 'optional' | 'required'
  /** `value` is in force. */
  readonly certificate: { readonly value: Certificate }
  /** Browsers are told to come by TLS alone from now on. */
  readonly hsts: boolean
}

export type HttpFrontEnd = {
  readonly port: number
  /** The hosts really listened on: an address family that the machine lacks is left out. */
  readonly hosts: readonly string[]
  counters(): Record<string, number>
  /** Takes nothing new, answers what waits (at most `parkForMs`), closes every connection. */
  stop(): Promise<void>
  /** Resolves if a listening socket fails after the start. */
  readonly failed: Promise<Error>
}

export async function startHttp(options: HttpOptions): Promise<HttpFrontEnd> {
  const front = new FrontEnd(options)
  await front.listen()
  return front
}

/** Whoever has a place here. */
type Guest = {
  readonly asker: Asker
  readonly place: Place
  sweep(nowMs: number, scarce: boolean): void
  farewell(): void
  close(): void
}

class FrontEnd implements HttpFrontEnd, ConnectionOwner {
  readonly tracker: HttpTracker
  readonly networks: TrustedNetworks
  readonly plain = new PlainRequest()
  readonly turns = new Turns()
  readonly failed: Promise<Error>
  readonly counts = httpCounts()
  private readonly options: HttpOptions
  private readonly control: Control
  private readonly generalOptions: GeneralOptions
  private readonly listeners: Listeners
  private readonly places: Places
  private readonly handshakes = new Handshakes()
  private readonly connections = new Set<Guest>()
  private readonly securing: Securing | null
  private readonly calls: Calls
  /** Connections that wait for their turn, in order. */
  private queue: Turner[] = []
  private heldBytes = 0
  private crowd = 0
  private fail!: (error: Error) => void
  private sweeper: Sweeper | undefined
  private sweptMs = 0
  private readonly denied: DeniedNetworks
  private turning = false
  private stopped = false

  constructor(options: HttpOptions) {
    this.options = options
    this.control = new Control(options.control)
    this.securing = options.tls ? new Securing(options.tls.certificate) : null
    this.networks = new TrustedNetworks(options.trustedProxies)
    this.places = new Places(Math.max(ADDRESS_LEAST, Math.ceil(options.maxConnections / ADDRESS_PART)))
    this.listeners = new Listeners(options.hosts, options.port, (socket) => this.connected(socket))
    this.failed = new Promise((resolve) => {
      this.fail = resolve
    })
    const store = new Store(options.store)
    this.denied = new DeniedNetworks(store)
    const { denied } = this
    this.tracker = new HttpTracker({
      ...{ ...options, store, denied },
      control: this.control,
      counts: this.counts,
      seed: (Math.random() * 2 ** 31) | 1,
    })
    const { tracker, counts } = this
    const publisher = new Publisher({ ...options, store, counts })
    this.calls = new Calls({ ...options, tracker, publisher, counts, worked: () => this.worked() })
    const onError = options.onError ?? (() => {})
    const pages = {
      ...options,
      stats: together(async () => options.stats()),
      metricsText: together(options.metricsText),
    }
    this.generalOptions = { tracker, counts, pages, onError }
  }

  get port(): number {
    return this.listeners.port
  }

  get webSockets(): boolean {
    return this.options.webSockets !== undefined
  }

  get tls(): ConnectionOwner['tls'] {
    return this.options.tls?.mode ?? 'off'
  }

  get secureFields(): { readonly [name: string]: string } {
    return this.options.tls?.hsts === true ? HSTS : {}
  }

  get hosts(): readonly string[] {
    return this.listeners.hosts
  }

  async listen(): Promise<void> {
    await this.calls.warmUp()
    await this.listeners.open((error) => this.fail(error))
    this.sweeper = new Sweeper(SWEEP_MS, () => this.sweep())
  }

  private connected(socket: Socket): void {
    const remote = socket.remoteAddress
    const trusted = remote !== undefined && this.networks.has(remote)
    const asker = remote === undefined ? null : parseAddress(remote)
    if (asker === null || this.stopped) {
      socket.on('error', () => {})
      socket.destroy()
      return
    }
    this.counts.connections++
    this.sweeper?.wake()
    if (trusted) this.introduce(socket, asker)
    else this.enter(socket, asker, false)
  }

  /** A proxy may say first whose connection it is: then that client's address counts. */
  private introduce(socket: Socket, asker: Asker): void {
    const place = this.places.of(asker, true)
    this.places.enter(place, asker)
    const waiting = this.waiting(socket, asker, place)
    socket.on('error', () => socket.destroy())
    introduced(socket, (said) => {
      this.left(waiting)
      if (said === null) {
        this.counts.badRequests++
        socket.destroy()
        return
      }
      if (said.rest.length > 0) socket.unshift(said.rest)
      this.enter(socket, said.client ?? asker, said.client === null)
    })
  }

  /** A connection that nobody has taken yet keeps its place for a while. */
  private waiting(socket: Socket, asker: Asker, place: Place): Guest {
    const since = monotonicMs()
    const close = (): void => void socket.destroy()
    const sweep = (nowMs: number): void => {
      if (nowMs - since > WAITING_MS) close()
    }
    const guest: Guest = { asker, place, sweep, farewell: close, close }
    this.connections.add(guest)
    return guest
  }

  private enter(socket: Socket, asker: Asker, trusted: boolean): void {
    // Of a proxy's clients each is looked at by itself.
    if (!trusted && this.denied.denies(asker.v6, asker.words)) {
      this.deny(socket)
      return
    }
    const place = this.places.of(asker, trusted)
    if (place.open >= place.most) {
      this.turnAway(socket)
      return
    }
    this.places.enter(place, asker)
    const visitor = { asker, trusted, place, secure: false }
    this.connections.add(new Connection(socket, visitor, this, monotonicMs()))
    // What has come already is taken first: closing the listener would reset it.
    if (this.connections.size >= this.options.maxConnections) setImmediate(this.refuseMore)
  }

  /** Whoever is denied is worth no answer. */
  private deny(socket: Socket): void {
    this.counts.deniedNetwork++
    socket.on('error', () => {})
    socket.resetAndDestroy()
  }

  private readonly refuseMore = (): void => {
    if (this.connections.size < this.options.maxConnections || this.stopped) return
    if (this.listeners.suspend()) this.counts.connectionsRefused++
  }

  /** An address has its share: who comes from it too is told that it is busy here. */
  private turnAway(socket: Socket): void {
    this.counts.connectionsCrowded++
    socket.on('error', () => {})
    if (this.crowd >= CROWD_MOST) {
      socket.destroy()
      return
    }
    this.crowd++
    socket.once('close', () => this.crowd--)
    this.tracker.crowded()
    this.refuse(socket)
  }

  /** As the tracker has it. */
  private refuse(socket: Socket): void {
    socket.on('error', () => {})
    socket.setTimeout(CROWD_MS, () => socket.destroy())
    socket.resume()
    socket.end(httpResponse(this.tracker.status, this.tracker.body, true), 'latin1')
  }

  handshake(place: Place, go: () => void): void {
    this.handshakes.begin(place, go)
    this.worked()
  }

  upgrade(connection: Connection, socket: Socket, rest: string, to: Other): void {
    this.connections.delete(connection)
    if (to === 'tls') this.secure(connection, socket, rest)
    else if (to === 'http2') {
      this.counts.sessions++
      this.connections.add(new Session(socket, rest, connection, this, monotonicMs()))
    } else this.webSocket(connection, socket, to, rest)
  }

  /** The certificate that is in force now stays that of this connection. */
  private secure({ asker, place, trusted }: Connection, socket: Socket, hello: string): void {
    const shaking = this.waiting(socket, asker, place)
    this.counts.tls++
    this.securing!.accept(socket, Buffer.from(hello, 'latin1'), (secured) => {
      if (secured === null) {
        this.counts.tlsFailed++
        this.left(shaking)
        return
      }
      this.connections.delete(shaking)
      const visitor = { asker, place, trusted, secure: true }
      this.connections.add(new Connection(secured, visitor, this, monotonicMs()))
    })
  }

  /** A client behind a trusted proxy has a place of its own, too. */
  private webSocket({ asker, place, trusted }: Connection, socket: Socket, head: Head, rest: string): void {
    const client = trusted ? this.networks.client(head.forwardedFor) : null
    const own = client === null ? null : this.places.of(client, false)
    const handed = new Handed(socket, place, asker, (it) => {
      if (own !== null) this.places.leave(own, client!)
      this.left(it)
    })
    this.connections.add(handed)
    if (own !== null) this.places.enter(own, client!)
    if (client !== null && this.denied.denies(client.v6, client.words)) this.deny(socket)
    else if (trusted && own === null) {
      this.tracker.nobody()
      this.refuse(socket)
    } else if (own !== null && own.open > own.most) this.turnAway(socket)
    else {
      this.counts.webSockets++
      const request = { ...head, ticket: webSocketTicket(head) }
      const share = this.shareOf(own ?? place, client ?? asker)
      this.options.webSockets!(socket, request, Buffer.from(rest, 'latin1'), share)
    }
  }

  private shareOf(place: Place, from: Asker): HandedShare {
    const { turns } = this
    return {
      from,
      room: () => turns.roomFor(place),
      use: (asked, answered) => {
        turns.use(place, MESSAGE_UNITS + unitsOf(asked, answered))
        this.worked()
      },
      later: (turner) => {
        this.later(turner)
        this.worked()
      },
    }
  }

  async call(request: CallRequest): Promise<CallAnswer> {
    this.counts.calls++
    try {
      return await this.calls.answer(request)
    } catch (error) {
      this.generalOptions.onError(error)
      return faultAnswer(500, 'internal', 'this call could not be answered; the log says why')
    }
  }

  leanCall(): void {
    this.counts.calls++
  }

  leanWaits(more: number): void {
    this.calls.now += more
  }

  left(connection: Guest): void {
    this.connections.delete(connection)
    this.places.leave(connection.place, connection.asker)
    this.takeMore()
  }

  /** With some room to spare, so that the listener does not come and go with each connection. */
  private takeMore(): void {
    if (!this.listeners.suspended) return
    const { maxConnections } = this.options
    const spare = Math.max(1, maxConnections >> 6)
    if (!this.stopped && this.connections.size <= maxConnections - spare) void this.listeners.resume()
  }

  general(head: Head, asker: Asker | null, waiter: Waiter, nowMs: number): GeneralAnswer {
    return answerGeneral(head, asker, waiter, nowMs, this.generalOptions)
  }

  hold(bytes: number): boolean {
    this.heldBytes += bytes
    return this.heldBytes <= HELD_BYTES
  }

  later(turner: Turner): void {
    this.queue.push(turner)
  }

  /** Once an event loop turn with requests. */
  worked(): void {
    if (this.turning) return
    this.turning = true
    setImmediate(this.endTurn)
  }

  /** Publishes the turn's changes together, then waits for their outcomes; who had no room has it now. */
  private readonly endTurn = (): void => {
    this.turning = false
    this.turns.next()
    if (this.handshakes.turn()) this.worked()
    if (this.queue.length > 0) {
      const queue = this.queue
      this.queue = []
      let next = 0
      while (next < queue.length && this.turns.room) queue[next++]!.turn()
      this.queue = queue.slice(next).concat(this.queue)
      this.worked()
    }
    this.tracker.pending.publish(this.control)
    this.tracker.pending.await(this.drain)
  }

  /** Outcomes came. True: some answers must be tried again. */
  private readonly drain = (): boolean => {
    this.tracker.drain()
    if (this.tracker.pending.unpublished) this.worked()
    return this.tracker.hasRetries
  }

  private sweep(): boolean {
    const now = monotonicMs()
    this.tracker.sweep(now)
    if (this.tracker.pending.unpublished) this.worked()
    if (now - this.sweptMs >= 1000) this.sweepConnections(now)
    return this.connections.size + this.tracker.pending.size + this.tracker.waitingNow > 0
  }

  private sweepConnections(now: number): void {
    this.sweptMs = now
    this.denied.refresh()
    const scarce = this.connections.size * 100 > this.options.maxConnections * SCARCE_PERCENT
    for (const connection of this.connections) connection.sweep(now, scarce)
    this.takeMore()
  }

  counters(): Record<string, number> {
    return {
      ...this.counts,
      connectionsNow: this.connections.size,
      callsNow: this.calls.now,
      parkedNow: this.tracker.pending.size,
      waitingNow: this.tracker.waitingNow,
    }
  }

  async stop(): Promise<void> {
    if (this.stopped) return
    this.stopped = true
    this.listeners.suspend()
    this.tracker.stop()
    this.tracker.sweep(monotonicMs())
    this.tracker.pending.publish(this.control)
    const until = monotonicMs() + this.options.parkForMs + 4 * SWEEP_MS
    while ((this.tracker.pending.size > 0 || this.calls.now > 0) && monotonicMs() < until)
      await new Promise((resolve) => setTimeout(resolve, SWEEP_MS / 5))
    this.sweeper?.stop()
    // Answers just written get a turn to leave.
    await new Promise((resolve) => setImmediate(resolve))
    for (const connection of this.connections) connection.farewell()
    const leaving = monotonicMs() + FAREWELL_MS
    while ([...this.connections].some((each) => each instanceof Session) && monotonicMs() < leaving)
      await new Promise((resolve) => setTimeout(resolve, SWEEP_MS / 5))
    for (const connection of this.connections) connection.close()
    await new Promise((resolve) => setImmediate(resolve))
  }
}

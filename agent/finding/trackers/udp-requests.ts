// Requests to UDP trackers (BEP 15), decided without sockets: what is sent where and when, and which datagram
// answers what. A request has one or more addresses that serve the same swarms: where one is silent the next
// is asked, too, well before BEP 15 lets anything be repeated, and the first answer ends it. Connection IDs
// are kept for their minute, and shared by all requests. Refuses: answers from elsewhere than where the
// question went, and to let a datagram that makes no sense end anything.

import { scopeOf } from '@skep/wire/scope.ts'
import type { AnnounceAnswer, Request, ScrapeAnswer } from '@skep/wire/udp-tracker.ts'
import { decodeAnswer, encodeRequest } from '@skep/wire/udp-tracker.ts'
import type { Hosts } from './hosts.ts'

/** BEP 15: the n-th repetition comes so long times 2^n after the one before. */
const REPEAT_MS = 15_000
/** A request is given up after so long, which is two datagrams to each address; its caller comes again. */
const GIVE_UP_MS = 45_000
/** BEP 15: a client may use a connection ID for a minute. */
const ID_LIFE_MS = 60_000
/** Where an ID that was kept gets no answer, it may be void: a restart, another address of ours. */
const DOUBT_MS = 2000
/** The next address is asked after this many round trips of the one before, within these bounds. */
const SILENT_ROUNDS = 4
const SILENT_LEAST_MS = 300
const SILENT_MOST_MS = 1000
/** An address that was silent is asked last for so long. */
const MISTRUST_MS = 600_000
/** Addresses that are remembered. */
const SERVERS_MOST = 4096

const NEVER = Number.POSITIVE_INFINITY
const LONG_AGO = Number.NEGATIVE_INFINITY

export type Endpoint = { readonly address: string; readonly port: number }

export type Outcome =
  | { readonly kind: 'answered'; readonly answer: AnnounceAnswer | ScrapeAnswer; readonly from: Endpoint }
  | { readonly kind: 'error'; readonly message: string; readonly from: Endpoint }
  | { readonly kind: 'silent' | 'unreachable' }

export type Asking = {
  /** One at least, each once; as the system writes addresses. */
  readonly endpoints: readonly Endpoint[]
  make(connectionId: bigint, transactionId: number): Request
  /** Called once, unless the request was taken back. */
  done(outcome: Outcome): void
}

/** `sent`: how often. */
type Sent = { transaction: number; sentMs: number; dueMs: number; sent: number }

type Server = Endpoint & {
  /** A group answers from wherever its leader is (docs/operations/lan-discovery.md). */
  readonly group: boolean
  id: bigint
  idUntilMs: number
  roundMs: number
  /** When it was last found silent. */
  silentMs: number
  connect: Sent | null
  /** For a connection ID. */
  readonly waiting: Set<Attempt>
}

type Attempt = Sent & {
  readonly request: Pending
  readonly server: Server
  /** The ID was there before this request. */
  kept: boolean
}

type Pending = {
  readonly asking: Asking
  /** In the order in which they are asked. */
  readonly servers: Server[]
  readonly attempts: Set<Attempt>
  readonly untilMs: number
  /** When the next one is asked; NEVER: all are. */
  nextMs: number
}

export class UdpRequests {
  private readonly servers = new Map<string, Server>()
  private readonly connecting = new Set<Server>()
  private readonly pending = new Set<Pending>()
  private readonly transactions = new Map<number, Attempt | Server>()
  private readonly send: (to: Endpoint, bytes: Uint8Array) => void
  private readonly random32: () => number
  private readonly hosts: Hosts
  /** Who gave out an ID last. */
  private readonly ids = new Map<bigint, string>()

  /** `random32`: a number of 32 bits that nobody can guess. */
  constructor(send: (to: Endpoint, bytes: Uint8Array) => void, random32: () => number, hosts: Hosts) {
    this.send = send
    this.random32 = random32
    this.hosts = hosts
  }

  /** The function that is returned takes the request back. */
  ask(nowMs: number, asking: Asking): () => void {
    const doubt = ({ silentMs }: Server): number => (nowMs - silentMs < MISTRUST_MS ? silentMs : LONG_AGO)
    const servers = asking.endpoints.map((endpoint) => this.serverOf(endpoint))
    const request: Pending = {
      asking,
      servers: servers.toSorted((a, b) => (doubt(a) === doubt(b) ? 0 : doubt(a) - doubt(b))),
      ...{ attempts: new Set(), untilMs: nowMs + GIVE_UP_MS, nextMs: nowMs },
    }
    this.pending.add(request)
    this.askNext(request, nowMs)
    return () => this.forget(request)
  }

  /** A datagram came; most that are no answer to anything end here. */
  heard(nowMs: number, from: Endpoint, bytes: Uint8Array): void {
    const answer = decodeAnswer(bytes, from.address.includes(':') ? 6 : 4, true)
    if (answer.kind === 'refused') return
    const asked = this.transactions.get(answer.transactionId)
    if (asked === undefined) return
    const attempt = 'server' in asked ? asked : null
    const server = attempt?.server ?? (asked as Server)
    if (server.port !== from.port || (server.address !== from.address && !server.group)) return
    if (attempt === null) {
      if (answer.kind === 'connect') this.connected(server, answer.connectionId, nowMs)
      else if (answer.kind === 'error')
        for (const { request } of [...server.waiting])
          this.finish(request, { kind: 'error', message: answer.message, from })
    } else if (answer.kind === 'error' && attempt.kept && /connection/i.test(answer.message))
      this.doubted(attempt, nowMs)
    else if (answer.kind === 'error')
      this.finish(attempt.request, { kind: 'error', message: answer.message, from })
    else if (answer.kind !== 'connect') {
      if (attempt.sent <= 1) server.roundMs = nowMs - attempt.sentMs
      server.silentMs = LONG_AGO
      const { attempts } = attempt.request
      for (const other of attempts) if (other !== attempt) other.server.silentMs = nowMs
      this.finish(attempt.request, { kind: 'answered', answer, from })
    }
  }

  /** The system says that there is no way to that address. */
  unreachable(nowMs: number, to: Endpoint): void {
    const server = this.servers.get(keyOf(to))
    if (server === undefined) return
    server.silentMs = nowMs
    for (const request of [...this.pending])
      for (const attempt of request.attempts) {
        if (attempt.server !== server) continue
        this.drop(attempt)
        if (request.servers.length > 0) this.askNext(request, nowMs)
        else if (request.attempts.size === 0) this.finish(request, { kind: 'unreachable' })
      }
  }

  /** Does what is due; returns when something will be. */
  tick(nowMs: number): number {
    let next = NEVER
    for (const request of [...this.pending]) {
      if (request.untilMs <= nowMs) {
        for (const { server } of request.attempts) server.silentMs = nowMs
        this.finish(request, { kind: 'silent' })
        continue
      }
      for (const attempt of request.attempts) {
        if (attempt.dueMs > nowMs) continue
        if (attempt.kept || attempt.server.idUntilMs <= nowMs) this.doubted(attempt, nowMs)
        else this.sendAsk(attempt, nowMs)
      }
      if (request.nextMs <= nowMs) this.askNext(request, nowMs)
      next = Math.min(next, request.untilMs, request.nextMs)
      for (const { dueMs } of request.attempts) next = Math.min(next, dueMs)
    }
    for (const server of this.connecting) {
      if (server.connect!.dueMs <= nowMs) this.sendConnect(server, nowMs)
      next = Math.min(next, server.connect!.dueMs)
    }
    return next
  }

  private serverOf({ address, port }: Endpoint): Server {
    const key = keyOf({ address, port })
    const known = this.servers.get(key)
    if (known !== undefined) return known
    const server: Server = {
      ...{ address, port, group: scopeOf(address) === 'multicast', id: 0n, idUntilMs: LONG_AGO },
      ...{ roundMs: NEVER, silentMs: LONG_AGO, connect: null, waiting: new Set() },
    }
    this.servers.set(key, server)
    // Whoever is in use is held by its requests, too, and only loses what was learnt of it.
    if (this.servers.size > SERVERS_MOST) this.servers.delete(this.servers.keys().next().value!)
    return server
  }

  private askNext(request: Pending, nowMs: number): void {
    const server = request.servers.shift()!
    const waitMs = Math.min(SILENT_MOST_MS, Math.max(SILENT_LEAST_MS, server.roundMs * SILENT_ROUNDS))
    request.nextMs = request.servers.length > 0 ? nowMs + waitMs : NEVER
    const attempt: Attempt = {
      ...{ request, server, transaction: -1, sentMs: nowMs, dueMs: NEVER, sent: 0 },
      kept: server.idUntilMs > nowMs,
    }
    attempt.transaction = this.transactionOf(attempt)
    request.attempts.add(attempt)
    if (attempt.kept) this.sendAsk(attempt, nowMs)
    else this.waitForId(attempt, nowMs)
  }

  /** Again and again with the same transaction ID: a late answer to an earlier one is as good. */
  private sendAsk(attempt: Attempt, nowMs: number): void {
    const { server, request, transaction } = attempt
    attempt.sentMs = nowMs
    attempt.dueMs = nowMs + (attempt.kept ? DOUBT_MS : REPEAT_MS * 2 ** attempt.sent++)
    this.send(server, encodeRequest(request.asking.make(server.id, transaction)))
  }

  private waitForId(attempt: Attempt, nowMs: number): void {
    const { server } = attempt
    attempt.dueMs = NEVER
    server.waiting.add(attempt)
    if (server.connect !== null) return
    server.connect = { transaction: this.transactionOf(server), sentMs: nowMs, dueMs: nowMs, sent: 0 }
    this.connecting.add(server)
    this.sendConnect(server, nowMs)
  }

  private sendConnect(server: Server, nowMs: number): void {
    const connect = server.connect!
    connect.sentMs = nowMs
    connect.dueMs = nowMs + REPEAT_MS * 2 ** connect.sent++
    this.send(server, encodeRequest({ kind: 'connect', transactionId: connect.transaction }))
  }

  private connected(server: Server, id: bigint, nowMs: number): void {
    const { sentMs, sent } = server.connect!
    if (sent === 1) server.roundMs = nowMs - sentMs
    // Two that give out one ID have one key: they are replicas of a cluster.
    const other = this.ids.get(id)
    if (other === undefined && this.ids.size === SERVERS_MOST) this.ids.clear()
    if (other !== undefined) this.hosts.join(server.address, other)
    this.ids.set(id, server.address)
    server.id = id
    server.idUntilMs = nowMs + ID_LIFE_MS
    const waiting = [...server.waiting]
    this.disconnect(server)
    for (const attempt of waiting) this.sendAsk(attempt, nowMs)
  }

  /** Its connection ID may be void, or is too old by now. */
  private doubted(attempt: Attempt, nowMs: number): void {
    const { server } = attempt
    attempt.kept = false
    // Whoever asked meanwhile may have a newer one.
    if (server.idUntilMs - ID_LIFE_MS <= attempt.sentMs) server.idUntilMs = LONG_AGO
    if (server.idUntilMs > nowMs) this.sendAsk(attempt, nowMs)
    else this.waitForId(attempt, nowMs)
  }

  private finish(request: Pending, outcome: Outcome): void {
    if (!this.pending.has(request)) return
    this.forget(request)
    request.asking.done(outcome)
  }

  private forget(request: Pending): void {
    this.pending.delete(request)
    for (const attempt of request.attempts) this.drop(attempt)
  }

  private drop(attempt: Attempt): void {
    attempt.request.attempts.delete(attempt)
    this.transactions.delete(attempt.transaction)
    attempt.server.waiting.delete(attempt)
    if (attempt.server.waiting.size === 0) this.disconnect(attempt.server)
  }

  private disconnect(server: Server): void {
    if (server.connect !== null) this.transactions.delete(server.connect.transaction)
    server.connect = null
    this.connecting.delete(server)
    server.waiting.clear()
  }

  private transactionOf(asked: Attempt | Server): number {
    let transaction = this.random32()
    while (this.transactions.has(transaction)) transaction = (transaction + 1) >>> 0
    this.transactions.set(transaction, asked)
    return transaction
  }
}

const keyOf = ({ address, port }: Endpoint): string => `${address} ${port}`

// The interface between a connection and the HTTP server that owns it: request handlers, scheduling and
// shared limits. It is the same for HTTP/1.1 and HTTP/2.

import type { Socket } from 'node:net'
import type { CallRequest, CallResponse } from '../rpc/service.ts'
import type { Waiter } from './announce/pending-request.ts'
import type { HttpTracker } from './announce/tracker.ts'
import type { ClientAddress, TrustedNetworks } from './common/address.ts'
import type { HttpCounts } from './common/counters.ts'
import type { AddressQuota, IterationBudget } from './common/scheduling.ts'
import type { FastPathParser } from './fast-path.ts'
import type { Head } from './head.ts'
import type { Connection } from './http1-connection.ts'
import type { Session } from './http2-connection.ts'
import type { Page } from './pages/pages.ts'

/** The result of handling a request on the slow path. */
export type SlowPathResult =
  | { readonly kind: 'page'; readonly page: Page }
  | { readonly kind: 'pages'; readonly page: Promise<Page> }
  /** The response is in `tracker.status` and `tracker.body`. */
  | { readonly kind: 'tracker' }
  /** The response is deferred. `waiter.answer` will be called with it. */
  | { readonly kind: 'parked' }

/** Something that can be scheduled for the next event loop iteration. */
export type Schedulable = { turn(): void }

/** The remote side of a connection, as used for limits and responses. */
export type ConnectionSource = {
  readonly asker: ClientAddress
  /** True for a trusted proxy, whose X-Forwarded-For header is used. */
  readonly trusted: boolean
  readonly place: AddressQuota
  /** True if the connection uses TLS. */
  readonly secure: boolean
}

/** The protocol that a connection switches to from HTTP/1.1. A Head is the upgrade request of a WebSocket. */
export type UpgradeTarget = 'http2' | 'tls' | Head

export type ConnectionOwner = {
  readonly tracker: HttpTracker
  readonly networks: TrustedNetworks
  readonly counts: HttpCounts
  readonly turns: IterationBudget
  /** The fast-path parser. Connections can share it because they run one at a time. */
  readonly plain: FastPathParser
  general(head: Head, client: ClientAddress | null, waiter: Waiter, nowMs: number): SlowPathResult
  /** Handles a gRPC/Connect call. Never rejects. */
  call(request: CallRequest): Promise<CallResponse>
  readonly webSockets: boolean
  /** Whether TLS is disabled, accepted or required. */
  readonly tls: 'off' | 'optional' | 'required'
  /** Extra header fields for pages served over TLS. */
  readonly secureFields: Page['fields']
  /** Calls `start` when a TLS handshake may begin, now or in a later event loop iteration. */
  handshake(place: AddressQuota, start: () => void): void
  /**
   * Hands the socket to another protocol handler. `rest` is the input already read, without a WebSocket's
   * request head.
   */
  upgrade(connection: Connection, socket: Socket, rest: string, to: UpgradeTarget): void
  /**
   * Signals that requests were processed, so that the server waits for their outcomes and ends the iteration.
   */
  worked(): void
  /** Schedules a call of `turn` in the next iteration. */
  later(task: Schedulable): void
  /**
   * Adjusts the total of bytes buffered for clients by `bytes`, which may be negative. Returns false if the
   * total exceeds the limit.
   */
  hold(bytes: number): boolean
  left(connection: Connection | Session): void
}

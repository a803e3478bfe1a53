// The interface between a connection and the HTTP server that owns it: request handlers, scheduling and
// shared limits. It is the same for HTTP/1.1 and HTTP/2.

import type { Socket } from 'node:net'
import type { StallDetector } from '../../threads/stall-detector.ts'
import type { RequestHead } from './request/messages.ts'
import type { Router, RouterOwner } from './router.ts'
import type { ConnectionSource, Schedulable } from './scheduling.ts'

/**
 * The protocol that a connection switches to from HTTP/1.1. A RequestHead is the upgrade request of a
 * WebSocket.
 */
export type ProtocolUpgradeTarget = 'http2' | 'tls' | RequestHead

/** An open connection that counts against the limits on HTTP connections. */
export type TrackedConnection = Pick<ConnectionSource, 'client' | 'quota'> & {
  /**
   * The monotonic time in milliseconds since which the connection has had its responses and only waits for
   * another request, or null. A new connection can take the place of an idle one.
   */
  readonly idleSinceMs: number | null
  /** Closes the connection if it has timed out. `nearLimit` is true when few connection slots are left. */
  closeIfTimedOut(nowMs: number, nearLimit: boolean): void
  /** Starts a graceful shutdown. */
  shutdown(): void
  close(): void
}

export type ConnectionOwner = RouterOwner & {
  readonly stallDetector: StallDetector
  readonly router: Router
  readonly supportsWebSockets: boolean
  /**
   * Hands the socket to another protocol handler. `rest` is the input already read, without a WebSocket's
   * request head.
   */
  upgrade(
    connection: ConnectionSource & TrackedConnection,
    socket: Socket,
    rest: string,
    to: ProtocolUpgradeTarget,
  ): void
  /**
   * Replaces a connection that had no socket with an HTTP/1.1 connection. `unsent` is the rest of the last
   * response, and `close` is true if the connection ends after it.
   */
  continueOnSocket(
    connection: ConnectionSource & TrackedConnection,
    socket: Socket,
    unsent: string,
    close: boolean,
  ): void
  /**
   * Asks the server to pass the new announces to the replica thread and to reset the work budget at the end
   * of this event loop iteration.
   */
  scheduleIterationEnd(): void
  /** Schedules a call of `task.runTimeSlice` in the next event loop iteration. */
  deferToNextIteration(task: Schedulable): void
  /**
   * Adjusts the total of bytes buffered for clients by `bytes`, which may be negative. Returns false if the
   * total exceeds the limit and `connectionBytes`, the connection's own total, exceeds an equal share of it.
   */
  tryAddBufferedBytes(bytes: number, connectionBytes?: number): boolean
  /** Counts a connection against the limits until `onClosed` is called. */
  addConnection(connection: TrackedConnection): void
  onClosed(connection: TrackedConnection): void
}

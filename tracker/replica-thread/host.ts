// What a replica needs from its surroundings: clock, disk, network, random source and the main thread.
// thread.ts provides the real ones, and the simulator provides virtual ones.

import type { Core } from '@skep/raft'
import type { LogDisk } from '../consensus/log/disk.ts'
import type { queryReplica } from '../consensus/membership/bootstrap/probe.ts'
import type { HostResolver } from '../consensus/transport/resolver.ts'
import type { TcpOptions, TcpTransport } from '../consensus/transport/tcp.ts'
import { monotonicMs } from '../threads/state.ts'
import type { ReplicaCommand, ReplicaThreadEvent } from './messages.ts'

export type Clock = {
  /** Returns the monotonic time in milliseconds, on the same clock as the front ends. */
  now(): number
  /** Returns the Unix time in milliseconds. */
  unixMs(): number
  setTimeout(run: () => void, ms: number): unknown
  clearTimeout(timer: unknown): void
  /** Resolves after `ms`. With 0, it only lets pending I/O run first. */
  pause(ms: number): Promise<void>
  /** `Atomics.waitAsync`, which is called without a timeout. */
  waitAsync: typeof Atomics.waitAsync
}

export const systemClock: Clock = {
  now: monotonicMs,
  unixMs: Date.now,
  setTimeout,
  clearTimeout,
  pause: (ms) => new Promise((resolve) => (ms === 0 ? setImmediate(resolve) : setTimeout(resolve, ms))),
  waitAsync: Atomics.waitAsync,
}

/** The public members of the TCP transport. */
export type ReplicaTransport = Pick<TcpTransport, keyof TcpTransport>

export type ReplicaHost = {
  readonly clock: Clock
  readonly disk: LogDisk
  readonly createTransport: (options: TcpOptions) => ReplicaTransport
  readonly queryReplica: typeof queryReplica
  /** Resolves the host names of other replicas. The simulator has no DNS. */
  readonly resolver?: HostResolver
  readonly randomBytes: (count: number) => Buffer
  /** Loads the Raft core, which has a random source of its own. */
  readonly loadCore: () => Promise<Core>
  /** The highest cluster version that this release supports. */
  readonly maxClusterVersion: number
  readonly emitToMainThread: (event: ReplicaThreadEvent, transferred?: ArrayBuffer[]) => void
  /** Adds a listener for the main thread's commands. */
  readonly onCommand: (listener: (command: ReplicaCommand) => void) => void
}

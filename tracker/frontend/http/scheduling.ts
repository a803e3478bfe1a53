// Fair scheduling for the HTTP port. It limits the work per event loop iteration, in total and per
// address. This keeps probes, the control API and other clients responsive
// whatever one client sends. Work is measured in units rather than time: one small request is one unit.

import type { ClientAddress } from '@skep/wire/net/client-address.ts'

/** Work budget of all connections per event loop iteration, about 10 ms. An announce costs 1 unit. */
const MAX_WORK_PER_LOOP_ITERATION = 1024
/** Work budget of one client address per event loop iteration. An announce costs 1 unit. */
const MAX_ADDRESS_WORK_PER_ITERATION = 256
/** Work budget of one connection per event loop iteration. An announce costs 1 unit. */
export const MAX_CONNECTION_WORK_PER_ITERATION = 64
/** Scheduling cost of rendering a page, where an announce costs 1. */
export const PAGE_RENDER_WORK_UNITS = 16
/** Scheduling cost of a request that does not take the fast path, where a fast-path announce costs 1. */
export const SLOW_PATH_REQUEST_WORK_UNITS = 8
/** Scheduling cost of a WebSocket message, where an HTTP announce costs 1. */
export const WEBSOCKET_MESSAGE_WORK_UNITS = 4

/** Returns the scheduling cost of a request: 1, plus 1 per 512 request bytes and per 1,024 response bytes. */
export function workUnitsOf(requestBytes: number, responseBytes: number): number {
  return 1 + (requestBytes >>> 9) + (responseBytes >>> 10)
}

/** Work budget of one client address (a /64 for IPv6). */
export class AddressQuota {
  /** Number of open connections and WebSockets from this client address. */
  openConnections = 0
  private readonly workUnitsPerIteration: number
  private usedWorkUnits = 0
  private eventLoopIteration = -1

  constructor(units: number) {
    this.workUnitsPerIteration = units
  }

  /** Returns the work units that this address has left in the given event loop iteration. */
  workUnitsLeft(iteration: number): number {
    if (this.eventLoopIteration !== iteration) {
      this.eventLoopIteration = iteration
      this.usedWorkUnits = 0
    }
    return this.workUnitsPerIteration - this.usedWorkUnits
  }

  chargeWorkUnits(units: number): void {
    this.usedWorkUnits += units
  }
}

/**
 * Where a connection comes from: the client's address and quota, and whether it is a trusted proxy or uses
 * TLS.
 */
export type ConnectionSource = {
  readonly client: ClientAddress
  /** True if `client` was a trusted proxy when it connected. Limits then apply to the clients behind it. */
  readonly isTrustedProxy: boolean
  readonly quota: AddressQuota
  /** True if the connection uses TLS. */
  readonly usesTls: boolean
  /** No request of the connection has arrived before this monotonic time, in milliseconds. */
  readonly inputSinceMs: number
}

/**
 * A connection or task that has used up its work budget and can be resumed in a later event loop iteration.
 */
export type Schedulable = { runTimeSlice(): void }

export class EventLoopWorkBudget {
  private eventLoopIteration = 0
  private usedWorkUnits = 0

  /** Resets the work budget for a new event loop iteration. */
  startNextIteration(): void {
    this.eventLoopIteration = (this.eventLoopIteration + 1) | 0
    this.usedWorkUnits = 0
  }

  /** True if this event loop iteration's total work budget is not used up. */
  get hasBudgetLeft(): boolean {
    return this.usedWorkUnits < MAX_WORK_PER_LOOP_ITERATION
  }

  /** True if both the server and the client address have work budget left in this event loop iteration. */
  hasBudgetLeftFor(quota: AddressQuota): boolean {
    return (
      this.usedWorkUnits < MAX_WORK_PER_LOOP_ITERATION && quota.workUnitsLeft(this.eventLoopIteration) > 0
    )
  }

  chargeWorkUnits(quota: AddressQuota, units: number): void {
    this.usedWorkUnits += units
    quota.chargeWorkUnits(units)
  }
}

export class AddressQuotas {
  private readonly quotasByAddress = new Map<AddressKey, AddressQuota>()
  /** The quota shared by trusted proxies. It is unlimited, because a proxy represents many clients. */
  private readonly unlimitedProxyQuota = new AddressQuota(Number.POSITIVE_INFINITY)

  /**
   * Returns the quota of a client address. A quota is stored only while the address has
   * open connections.
   */
  get(client: ClientAddress, trusted: boolean): AddressQuota {
    if (trusted) return this.unlimitedProxyQuota
    return this.quotasByAddress.get(addressKeyOf(client)) ?? new AddressQuota(MAX_ADDRESS_WORK_PER_ITERATION)
  }

  retain(quota: AddressQuota, client: ClientAddress): void {
    if (quota.openConnections++ === 0 && quota !== this.unlimitedProxyQuota)
      this.quotasByAddress.set(addressKeyOf(client), quota)
  }

  release(quota: AddressQuota, client: ClientAddress): void {
    if (--quota.openConnections === 0 && quota !== this.unlimitedProxyQuota)
      this.quotasByAddress.delete(addressKeyOf(client))
  }
}

export type AddressKey = string | number

/** Returns a key for per-client limits that identifies an IPv4 address or an IPv6 /64. */
export function addressKeyOf({ v6, words }: Pick<ClientAddress, 'v6' | 'words'>): AddressKey {
  return v6 ? `${words[0]}:${words[1]}` : words[0]!
}

/** The same for an IPv4 /24 or an IPv6 /48. In a word in network order, the first bytes are the low bits. */
export function networkKeyOf({ v6, words }: Pick<ClientAddress, 'v6' | 'words'>): AddressKey {
  return v6 ? `${words[0]}:${words[1]! & 0xffff}` : words[0]! & 0xffffff
}

/**
 * True if a connection may keep `ownBytes` buffered. While all connections together exceed `maxTotalBytes`,
 * only those above an equal share of it are closed, so that one client cannot get the others disconnected.
 */
export function fitsBufferLimit(
  ownBytes: number,
  totalBytes: number,
  maxTotalBytes: number,
  connectionCount: number,
): boolean {
  return totalBytes <= maxTotalBytes || ownBytes * connectionCount <= maxTotalBytes
}

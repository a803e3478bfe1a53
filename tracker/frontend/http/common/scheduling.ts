// Fair scheduling for the HTTP port. It limits the work per event loop iteration, in total and per
// address, and the connections per address. This keeps probes, the control API and other clients responsive
// whatever one client sends. Work is measured in units rather than time: one small request is one unit.

import type { ClientAddress } from './address.ts'

/** Work budget of all connections per event loop iteration, about 10 ms. An announce costs 1 unit. */
const WORK_UNITS_PER_ITERATION = 1024
/** Work budget of one client address per event loop iteration. An announce costs 1 unit. */
const WORK_UNITS_PER_ADDRESS = 256
/** Work budget of one connection per event loop iteration. An announce costs 1 unit. */
export const CONNECTION_WORK_UNITS = 64
/** Scheduling cost of rendering a page, where an announce costs 1. */
export const PAGE_WORK_UNITS = 16
/** Scheduling cost of a request that does not take the fast path, where a fast-path announce costs 1. */
export const SLOW_PATH_WORK_UNITS = 8
/** Scheduling cost of a WebSocket message, where an HTTP announce costs 1. */
export const MESSAGE_WORK_UNITS = 4

/**
 * Returns the scheduling cost of a request and its response from their sizes, so that a large scrape costs
 * more than one announce.
 */
export const workUnitsOf = (requestBytes: number, responseBytes: number): number =>
  1 + (requestBytes >>> 9) + (responseBytes >>> 10)

/** Connection count and work budget of one client address (a /64 for IPv6). */
export class AddressQuota {
  /** Number of open connections from this client address. */
  openConnections = 0
  /** Maximum number of open connections from this client address. */
  readonly maxConnections: number
  private readonly workUnitsPerIteration: number
  private usedUnits = 0
  private iteration = -1

  constructor(maxConnections: number, units: number) {
    this.maxConnections = maxConnections
    this.workUnitsPerIteration = units
  }

  /** Returns the work units that this address has left in the given event loop iteration. */
  unitsLeft(iteration: number): number {
    if (this.iteration !== iteration) {
      this.iteration = iteration
      this.usedUnits = 0
    }
    return this.workUnitsPerIteration - this.usedUnits
  }

  charge(units: number): void {
    this.usedUnits += units
  }
}

/** The remote side of a connection, as used for limits and responses. */
export type ConnectionSource = {
  readonly client: ClientAddress
  /** True for a trusted proxy, whose X-Forwarded-For header is used. */
  readonly trusted: boolean
  readonly quota: AddressQuota
  /** True if the connection uses TLS. */
  readonly secure: boolean
}

/** Something that can be scheduled for the next event loop iteration. */
export type Schedulable = { runTimeSlice(): void }

export class IterationBudget {
  private iteration = 0
  private usedUnits = 0

  /** Resets the work budget for a new event loop iteration. */
  next(): void {
    this.iteration = (this.iteration + 1) | 0
    this.usedUnits = 0
  }

  /** True if this event loop iteration's total work budget is not used up. */
  get hasRoom(): boolean {
    return this.usedUnits < WORK_UNITS_PER_ITERATION
  }

  /** True if both the server and the client address have work budget left in this event loop iteration. */
  hasRoomFor(quota: AddressQuota): boolean {
    return this.usedUnits < WORK_UNITS_PER_ITERATION && quota.unitsLeft(this.iteration) > 0
  }

  charge(quota: AddressQuota, units: number): void {
    this.usedUnits += units
    quota.charge(units)
  }
}

export class AddressQuotas {
  private readonly quotas = new Map<string, AddressQuota>()
  private readonly maxConnections: number
  /** The quota shared by trusted proxies. It is unlimited, because a proxy represents many clients. */
  private readonly proxyQuota = new AddressQuota(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY)

  /** `maxConnections` is the connection limit of one client address. */
  constructor(maxConnections: number) {
    this.maxConnections = maxConnections
  }

  /**
   * Returns the connection and work quota of a client address. A quota is stored only while the address has
   * open connections.
   */
  get(client: ClientAddress, trusted: boolean): AddressQuota {
    if (trusted) return this.proxyQuota
    return (
      this.quotas.get(addressKeyOf(client)) ?? new AddressQuota(this.maxConnections, WORK_UNITS_PER_ADDRESS)
    )
  }

  acquire(quota: AddressQuota, client: ClientAddress): void {
    if (quota.openConnections++ === 0 && quota !== this.proxyQuota)
      this.quotas.set(addressKeyOf(client), quota)
  }

  release(quota: AddressQuota, client: ClientAddress): void {
    if (--quota.openConnections === 0 && quota !== this.proxyQuota) this.quotas.delete(addressKeyOf(client))
  }
}

export const addressKeyOf = ({ v6, words }: ClientAddress): string =>
  v6 ? `${words[0]}:${words[1]}` : String(words[0])

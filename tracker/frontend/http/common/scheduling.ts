// Fair scheduling for the HTTP port. It limits the work per event loop iteration ("turn"), in total and per
// address, and the connections per address. This keeps probes, the control API and other clients responsive
// whatever one client sends. Work is measured in units rather than time: one small request is one unit.

import type { ClientAddress } from './address.ts'

/** Work budget of one iteration over all connections. It takes about 10 ms. */
const ITERATION_UNITS = 1024
/** Work budget of one address per iteration. */
const ADDRESS_UNITS = 256
/** Work budget of one connection per iteration. */
export const CONNECTION_UNITS = 64
/** Cost of rendering a page, where an announce costs 1. */
export const PAGE_UNITS = 16
/** Cost of a request that does not take the fast path. */
export const SLOW_PATH_UNITS = 8
/** Cost of a WebSocket message. */
export const MESSAGE_UNITS = 4

/**
 * Returns the cost of a request and its response from their sizes, so that a large scrape costs more than one
 * announce.
 */
export const unitsOf = (requestBytes: number, responseBytes: number): number =>
  1 + (requestBytes >>> 9) + (responseBytes >>> 10)

/** Connection count and work budget of one client address (a /64 for IPv6). */
export class AddressQuota {
  /** Number of open connections. */
  open = 0
  /** Maximum number of open connections. */
  readonly most: number
  private readonly units: number
  private used = 0
  private turn = -1

  constructor(most: number, units: number) {
    this.most = most
    this.units = units
  }

  /** Returns the units left in iteration number `turn`. */
  left(turn: number): number {
    if (this.turn !== turn) {
      this.turn = turn
      this.used = 0
    }
    return this.units - this.used
  }

  use(units: number): void {
    this.used += units
  }
}

/** The remote side of a connection, as used for limits and responses. */
export type ConnectionSource = {
  readonly asker: ClientAddress
  /** True for a trusted proxy, whose X-Forwarded-For header is used. */
  readonly trusted: boolean
  readonly place: AddressQuota
  /** True if the connection uses TLS. */
  readonly secure: boolean
}

/** Something that can be scheduled for the next event loop iteration. */
export type Schedulable = { turn(): void }

export class IterationBudget {
  private turn = 0
  private used = 0

  /** Starts a new iteration. */
  next(): void {
    this.turn = (this.turn + 1) | 0
    this.used = 0
  }

  /** True if the iteration's total budget is not used up. */
  get room(): boolean {
    return this.used < ITERATION_UNITS
  }

  /** True if neither the total budget nor the address's budget is used up. */
  roomFor(quota: AddressQuota): boolean {
    return this.used < ITERATION_UNITS && quota.left(this.turn) > 0
  }

  use(quota: AddressQuota, units: number): void {
    this.used += units
    quota.use(units)
  }
}

export class AddressQuotas {
  private readonly quotas = new Map<string, AddressQuota>()
  private readonly most: number
  /** The quota shared by trusted proxies. It is unlimited, because a proxy represents many clients. */
  private readonly proxies = new AddressQuota(Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY)

  /** The argument is the connection limit of one address. */
  constructor(most: number) {
    this.most = most
  }

  /**
   * Returns the quota of an address. It is retained only while `enter` has been called more often than
   * `leave`.
   */
  of(client: ClientAddress, trusted: boolean): AddressQuota {
    if (trusted) return this.proxies
    return this.quotas.get(addressKeyOf(client)) ?? new AddressQuota(this.most, ADDRESS_UNITS)
  }

  enter(quota: AddressQuota, client: ClientAddress): void {
    if (quota.open++ === 0 && quota !== this.proxies) this.quotas.set(addressKeyOf(client), quota)
  }

  leave(quota: AddressQuota, client: ClientAddress): void {
    if (--quota.open === 0 && quota !== this.proxies) this.quotas.delete(addressKeyOf(client))
  }
}

export const addressKeyOf = ({ v6, words }: ClientAddress): string =>
  v6 ? `${words[0]}:${words[1]}` : String(words[0])

// The open connections of the HTTP port other than WebSockets, by client address. It makes room for new
// connections by closing idle ones, because some clients keep theirs although they announce only rarely.

import { shrinkingShareOf } from '../../swarm/accounting/shrinking-share.ts'
import type { TrackedConnection } from './connection-owner.ts'
import type { AddressQuota, AddressQuotas, ConnectionSource } from './scheduling.ts'

/** An address can open this many connections until the port is full. */
const MIN_CONNECTIONS_PER_ADDRESS = 16
/** The share of the limit that is freed at once, so that not every new connection needs a search. */
const SPARE_SHARE = 1 / 64

export class ConnectionTable {
  private readonly connections = new Set<TrackedConnection>()
  private readonly connectionsByQuota = new Map<AddressQuota, Set<TrackedConnection>>()
  private readonly quotas: AddressQuotas
  private readonly limit: () => number
  private readonly onIdleClosed: () => void

  /** `limit` returns the current limit of all addresses together. */
  constructor(quotas: AddressQuotas, limit: () => number, onIdleClosed: () => void) {
    this.quotas = quotas
    this.limit = limit
    this.onIdleClosed = onIdleClosed
  }

  get size(): number {
    return this.connections.size
  }

  /** The share of the limit that is in use. The port is full at 1. */
  get usedShare(): number {
    return this.size / this.limit()
  }

  /** True if the number of connections is a margin below the limit. */
  get hasSpareRoom(): boolean {
    return this.excessCount <= 0
  }

  private get excessCount(): number {
    const limit = this.limit()
    return this.size - limit + Math.ceil(limit * SPARE_SHARE)
  }

  [Symbol.iterator](): Iterator<TrackedConnection> {
    return this.connections.values()
  }

  add(connection: TrackedConnection): void {
    const { quota, client } = connection
    this.connections.add(connection)
    this.connectionsByQuota.getOrInsertComputed(quota, () => new Set()).add(connection)
    this.quotas.retain(quota, client)
  }

  /** Removes a connection, if it is still in the table. */
  delete(connection: TrackedConnection): void {
    if (!this.connections.delete(connection)) return
    const { quota, client } = connection
    const ofAddress = this.connectionsByQuota.get(quota)!
    ofAddress.delete(connection)
    if (ofAddress.size === 0) this.connectionsByQuota.delete(quota)
    this.quotas.release(quota, client)
  }

  /** True if the address has all the connections that it may have. Trusted proxies have no limit. */
  isAtAddressLimit({ quota, isTrustedProxy }: ConnectionSource): boolean {
    const share = shrinkingShareOf(this.limit(), this.size, MIN_CONNECTIONS_PER_ADDRESS)
    return !isTrustedProxy && (this.connectionsByQuota.get(quota)?.size ?? 0) >= share
  }

  /** Returns true if the address may open a connection. At its limit, that replaces its longest idle one. */
  tryMakeRoomFor(source: ConnectionSource): boolean {
    if (!this.isAtAddressLimit(source)) return true
    return this.closeLongestIdle(this.connectionsByQuota.get(source.quota)!, 1) === 1
  }

  /** Closes the longest idle connections if the port is full. Returns false if it is still full. */
  tryMakeRoom(): boolean {
    if (this.usedShare >= 1) this.closeIdleUntilSpareRoom()
    return this.usedShare < 1
  }

  closeIdleUntilSpareRoom(): void {
    if (!this.hasSpareRoom) this.closeLongestIdle(this.connections, this.excessCount)
  }

  /** Returns the number of connections that it has closed, which is at most `count`. */
  private closeLongestIdle(candidates: ReadonlySet<TrackedConnection>, count: number): number {
    const longestIdle = [...candidates]
      .filter(({ idleSinceMs }) => idleSinceMs !== null)
      .sort((a, b) => a.idleSinceMs! - b.idleSinceMs!)
      .slice(0, count)
    for (const connection of longestIdle) {
      // A socket frees its descriptor at once, but reports that only later.
      this.delete(connection)
      connection.close()
      this.onIdleClosed()
    }
    return longestIdle.length
  }
}

// Detects that this machine has resumed from a suspend, is online again or has a new address, so that the
// agent can tell trackers and the DHT. It sends no packets.

import { createSocket } from 'node:dgram'
import { backoffMs } from '@skep/wire/backoff.ts'

/** A wall clock jump larger than this counts as a suspend. Manual and NTP adjustments are usually smaller. */
const SUSPEND_THRESHOLD_MS = 60_000
/**
 * The waits between reports of a new address, each of which makes all torrents announce. They start over
 * after `maxMs` without a change.
 */
const ADDRESS_BACKOFF = { initialMs: 30_000, maxMs: 3_600_000 }
const MAX_EXTERNAL_ADDRESSES = 1000
/** Documentation addresses (RFC 5737, RFC 3849), used only to ask the OS for its source address. */
const ROUTE_PROBE_ADDRESSES = { 4: '198.51.100.1', 6: '2001:db8::1' } as const

/** Detects suspends and new addresses from observations. It uses no clocks or sockets itself. */
export class NetworkChangeDetector {
  /** The total length of all suspends, which the monotonic clock leaves out. */
  suspendedMs = 0
  private wallMinusMonotonicMs = Number.POSITIVE_INFINITY
  private isOffline = false
  /** The source addresses when the machine was last online. */
  private sourceAddresses = ''
  private readonly externalAddressByObserver = new Map<string, string>()
  /** Each has its own wait, so that neither a tracker nor a pool of NAT addresses delays a move. */
  private readonly localChange = new RateLimitedChange()
  private readonly externalChange = new RateLimitedChange()

  /**
   * Records an observation, and returns the change to report, if any. `addresses` is empty while the machine
   * is offline. `wallClockMs` advances during a suspend, and `monotonicMs` does not.
   */
  observe(addresses: string, wallClockMs: number, monotonicMs: number): 'address' | 'resume' | null {
    const jumpMs = wallClockMs - monotonicMs - this.wallMinusMonotonicMs
    this.wallMinusMonotonicMs = wallClockMs - monotonicMs
    const wasSuspended = jumpMs > SUSPEND_THRESHOLD_MS
    if (wasSuspended) this.suspendedMs += jumpMs
    const wasOffline = this.isOffline
    this.isOffline = addresses === ''
    if (!this.isOffline) {
      this.localChange.isPending ||= ![addresses, ''].includes(this.sourceAddresses)
      this.sourceAddresses = addresses
      if (this.takeNewAddress(monotonicMs + this.suspendedMs)) return 'address'
    }
    return wasSuspended || (wasOffline && !this.isOffline) ? 'resume' : null
  }

  /**
   * Records the address at which a tracker sees this machine (BEP 24). Behind NAT, only that shows a change.
   * Trackers are not compared with each other, because each may be reached by another route.
   */
  recordExternalAddress(observer: string, address: string): void {
    const known = this.externalAddressByObserver
    this.externalChange.isPending ||= (known.get(observer) ?? address) !== address
    if (known.size < MAX_EXTERNAL_ADDRESSES || known.has(observer)) known.set(observer, address)
  }

  private takeNewAddress(nowMs: number): boolean {
    const { localChange, externalChange } = this
    if (!localChange.claimReport(nowMs) && !externalChange.claimReport(nowMs)) return false
    localChange.isPending = externalChange.isPending = false
    // All trackers will now see a new address, which is the same change.
    this.externalAddressByObserver.clear()
    return true
  }
}

class RateLimitedChange {
  isPending = false
  private lastReport = { atMs: Number.NEGATIVE_INFINITY, waitMs: 0, count: 0 }

  /** True if the change is pending and may be reported now. That starts the next wait. */
  claimReport(nowMs: number): boolean {
    const { atMs, waitMs, count } = this.lastReport
    if (!this.isPending || nowMs < atMs + waitMs) return false
    const step = nowMs > atMs + waitMs + ADDRESS_BACKOFF.maxMs ? 0 : count
    this.lastReport = { atMs: nowMs, waitMs: backoffMs(ADDRESS_BACKOFF, step), count: step + 1 }
    return true
  }
}

/** Returns the source addresses of the default routes, or '' if there is no route. */
export async function readSourceAddresses(): Promise<string> {
  return (await Promise.all([defaultRouteSourceAddress(4), defaultRouteSourceAddress(6)])).join(' ').trim()
}

/** Returns the source address of the default route, or an empty string if there is no route. */
function defaultRouteSourceAddress(family: 4 | 6): Promise<string> {
  return new Promise((resolve) => {
    const socket = createSocket(`udp${family}`)
    const end = (address: string): void => {
      socket.close()
      resolve(address)
    }
    socket.once('error', () => end(''))
    socket.connect(9, ROUTE_PROBE_ADDRESSES[family], (error?: Error) =>
      end(error ? '' : socket.address().address),
    )
  })
}

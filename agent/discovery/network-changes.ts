// Detects that this machine has resumed from suspend or changed its outbound address, so that torrents can
// re-announce. It sends no packets.

import { createSocket } from 'node:dgram'

const POLL_INTERVAL_MS = 10_000
/** A wall clock jump larger than this counts as a suspend. Manual and NTP adjustments are usually smaller. */
const SUSPEND_THRESHOLD_MS = 60_000
/** Documentation addresses (RFC 5737, RFC 3849), used only to ask the OS for its source address. */
const ROUTE_PROBE_ADDRESSES = { 4: '198.51.100.1', 6: '2001:db8::1' } as const

/** Detects suspends and source address changes from observations. It uses no clocks or sockets itself. */
export class NetworkChangeDetector {
  private lastSourceAddresses = ''
  private wallMinusMonotonicMs: number | null = null

  /**
   * Records an observation and returns true if the agent should re-announce. `addresses` is empty while
   * offline. `wallClockMs` advances during suspend and `monotonicMs` does not.
   */
  detectSuspendOrNewAddress(addresses: string, wallClockMs: number, monotonicMs: number): boolean {
    const wallClockOffsetMs = wallClockMs - monotonicMs
    const wasSuspended =
      this.wallMinusMonotonicMs !== null &&
      wallClockOffsetMs - this.wallMinusMonotonicMs > SUSPEND_THRESHOLD_MS
    // While offline, keep the previous state and compare against it once the network is back.
    if (addresses === '') return false
    const addressChanged = this.lastSourceAddresses !== '' && this.lastSourceAddresses !== addresses
    this.wallMinusMonotonicMs = wallClockOffsetMs
    this.lastSourceAddresses = addresses
    return addressChanged || wasSuspended
  }
}

/** Calls `onChange` after a suspend or address change. Returns a function that stops watching. */
export function watchNetworkChanges(onChange: () => void): () => void {
  const detector = new NetworkChangeDetector()
  const poll = async (): Promise<void> => {
    const sourceAddresses = await Promise.all([defaultRouteSourceAddress(4), defaultRouteSourceAddress(6)])
    if (detector.detectSuspendOrNewAddress(sourceAddresses.join(' ').trim(), Date.now(), performance.now()))
      onChange()
  }
  void poll()
  const timer = setInterval(() => void poll(), POLL_INTERVAL_MS)
  return () => clearInterval(timer)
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
    socket.connect(9, ROUTE_PROBE_ADDRESSES[family], () => end(socket.address().address))
  })
}

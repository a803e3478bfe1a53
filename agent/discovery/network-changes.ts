// Detects that this machine has resumed from suspend or changed its outbound address, so that torrents can
// re-announce. It sends no packets.

import { createSocket } from 'node:dgram'

const POLL_INTERVAL_MS = 10_000
/** A wall clock jump larger than this counts as a suspend. Manual and NTP adjustments are usually smaller. */
const SUSPEND_THRESHOLD_MS = 60_000
/** Documentation addresses (RFC 5737, RFC 3849), used only to ask the OS for its source address. */
const PROBE_ADDRESSES = { 4: '198.51.100.1', 6: '2001:db8::1' } as const

/** Detects suspends and source address changes from observations. It uses no clocks or sockets itself. */
export class NetworkChangeDetector {
  private lastAddresses = ''
  private wallClockOffsetMs: number | null = null

  /**
   * Records an observation and returns true if the agent should re-announce. `addresses` is empty while
   * offline. `realMs` advances during suspend and `awakeMs` does not.
   */
  observe(addresses: string, realMs: number, awakeMs: number): boolean {
    const wallClockOffsetMs = realMs - awakeMs
    const wasSuspended =
      this.wallClockOffsetMs !== null && wallClockOffsetMs - this.wallClockOffsetMs > SUSPEND_THRESHOLD_MS
    // While offline, keep the previous state and compare against it once the network is back.
    if (addresses === '') return false
    const addressChanged = this.lastAddresses !== '' && this.lastAddresses !== addresses
    this.wallClockOffsetMs = wallClockOffsetMs
    this.lastAddresses = addresses
    return addressChanged || wasSuspended
  }
}

/** Calls `onChange` after a suspend or address change. Returns a function that stops watching. */
export function watchNetworkChanges(onChange: () => void): () => void {
  const moves = new NetworkChangeDetector()
  const poll = async (): Promise<void> => {
    const sourceAddresses = await Promise.all([sourceAddress(4), sourceAddress(6)])
    if (moves.observe(sourceAddresses.join(' ').trim(), Date.now(), performance.now())) onChange()
  }
  void poll()
  const timer = setInterval(() => void poll(), POLL_INTERVAL_MS)
  return () => clearInterval(timer)
}

/** Returns the source address of the default route, or an empty string if there is no route. */
function sourceAddress(family: 4 | 6): Promise<string> {
  return new Promise((resolve) => {
    const socket = createSocket(`udp${family}`)
    const end = (address: string): void => {
      socket.close()
      resolve(address)
    }
    socket.once('error', () => end(''))
    socket.connect(9, PROBE_ADDRESSES[family], () => end(socket.address().address))
  })
}

// Chooses between uTP and TCP. Internet peers get uTP if they support it, because it yields to other traffic
// on the uplink. Local peers get TCP, which is faster and needs less CPU.

import type { UtpPacket } from '@skep/wire/bittorrent/utp.ts'
import { parseIPv4 } from '@skep/wire/net/ip.ts'
import { matchesPrefix, scopeOf } from '@skep/wire/net/scope.ts'
import { isOnOwnNetwork } from '../address-policy.ts'
import type { PeerTransport, TransportListener } from './transport.ts'

export type DialPlan = {
  /**
   * The attempts in order. The next one starts after `waitMs`, or as soon as all earlier ones have failed.
   */
  readonly attempts: readonly (readonly [protocol: 'utp' | 'tcp', waitMs: number])[]
  /** The time that each uTP attempt waits for the response to its one ST_SYN. */
  readonly utpTimeoutMs: number
}

// biome-ignore format: one plan per line
export const DIAL_PLANS = {
  /** uTP has a short head start, so a peer without it costs only that much time. */
  preferUtp: { attempts: [['utp', 100], ['tcp', 900], ['utp', 0]], utpTimeoutMs: 3000 },
  preferTcp: { attempts: [['tcp', 1500], ['utp', 0]], utpTimeoutMs: 500 },
  localUtpOnly: { attempts: [['utp', 0]], utpTimeoutMs: 500 },
  tcpOnly: { attempts: [['tcp', 0]], utpTimeoutMs: 0 },
  /** The peer's router drops our packets until the peer has sent one of its own (BEP 55). */
  holePunch: { attempts: [['utp', 500], ['utp', 1000], ['utp', 2500], ['utp', 0]], utpTimeoutMs: 3000 },
} as const satisfies Record<string, DialPlan>

/** Starts a connection attempt. It calls `opened` on success, or the listener's `onClose` on failure. */
export type Dialer = (listener: TransportListener, opened: () => void) => PeerTransport

/** The range of carrier-grade NAT (RFC 6598). It is private, but reached through the uplink. */
const SHARED_ADDRESS_PREFIX = Uint8Array.of(100, 64, 0, 0)
const MAX_REFUSED_ADDRESSES = 1000

/** True if traffic to the address presumably stays on this machine or in a private network. */
export function isLocalPeer(address: string): boolean {
  const ipv4 = parseIPv4(address)
  if (ipv4 !== null && matchesPrefix(ipv4, SHARED_ADDRESS_PREFIX, 10)) return false
  const scope = scopeOf(address)
  return scope === 'private' || scope === 'link-local' || isOnOwnNetwork(address)
}

/**
 * Moves local libtorrent peers to TCP. libtorrent dials by uTP first, and by TCP at once after a reset. Other
 * clients are never refused, because Transmission does not fall back.
 */
export class TcpPreference {
  /** The addresses that were refused and have not connected by TCP since. They may have only uTP. */
  private readonly refusedAddresses = new Set<string>()

  /** True if the ST_SYN should get a reset. libtorrent is recognized by the window size 0. */
  shouldRefuse(address: string, syn: UtpPacket): boolean {
    const refused = this.refusedAddresses
    if (syn.windowBytes > 0 || refused.has(address) || refused.size >= MAX_REFUSED_ADDRESSES) return false
    if (isLocalPeer(address)) refused.add(address)
    return refused.has(address)
  }

  onTcpConnection(address: string): void {
    this.refusedAddresses.delete(address)
  }
}

/**
 * Runs the attempts of a plan, and keeps the first connection that opens. Calls `onDone` once and
 * asynchronously: with that connection, or with null if all attempts fail or the dial is closed.
 */
export function dialWithPlan(
  { attempts }: DialPlan,
  dialers: Readonly<Record<'utp' | 'tcp', Dialer>>,
  onDone: (transport: PeerTransport | null) => void,
): { close(): void } {
  const started: PeerTransport[] = []
  let failedCount = 0
  let isDone = false
  let timer: NodeJS.Timeout | undefined
  const finish = (winner: PeerTransport | null): void => {
    if (isDone) return
    isDone = true
    clearTimeout(timer)
    for (const attempt of started) if (attempt !== winner) attempt.close()
    if (winner === null) process.nextTick(onDone, null)
    else onDone(winner)
  }
  const onClose = (): void => {
    if (isDone || ++failedCount < started.length) return
    if (started.length < attempts.length) startNext()
    else finish(null)
  }
  const startNext = (): void => {
    const [protocol, waitMs] = attempts[started.length]!
    const attempt: PeerTransport = dialers[protocol]({ onData: () => {}, onClose }, () => finish(attempt))
    clearTimeout(timer)
    if (started.push(attempt) < attempts.length) timer = setTimeout(startNext, waitMs)
  }
  startNext()
  return { close: () => finish(null) }
}

// Warns about a proxy whose announces do not agree with the trusted networks: an untrusted local address that
// sends X-Forwarded-For, or a trusted address that omits it. Anyone can send the header, so an untrusted
// public address causes no warning.

import { addressText, type ClientAddress } from '@skep/wire/net/client-address.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { monotonicMs } from '../../../threads/state.ts'
import type { TrustedProxies } from '../../../threads/trusted-proxies.ts'

/** Number of such announces from one address after which the warning appears. */
const ANNOUNCES_BEFORE_WARNING = 5
/** How long an address is remembered after its last such announce, in milliseconds. */
const WARNING_DURATION_MS = 300_000
/** Maximum number of addresses that are remembered. */
const MAX_ADDRESSES = 16

type Suspect = {
  readonly sender: ClientAddress
  readonly wasTrusted: boolean
  readonly warning: string
  announceCount: number
  lastMs: number
}

export class ForwardingWarnings {
  private readonly suspects = new Map<string, Suspect>()
  private readonly trustedProxies: TrustedProxies
  private readonly onWarning: (warning: string) => void
  private readonly now: () => number

  /** `onWarning` is called once when a warning appears. `now` returns milliseconds. */
  constructor(trustedProxies: TrustedProxies, onWarning: (warning: string) => void, now = monotonicMs) {
    this.trustedProxies = trustedProxies
    this.onWarning = onWarning
    this.now = now
  }

  /** Examines an announce or a WebSocket upgrade. The arguments are those of `clientAddressOf`. */
  observe(sender: ClientAddress, forwardedFor: string): void {
    const wasTrusted = this.isTrusted(sender)
    if (wasTrusted === (forwardedFor !== '')) return
    const address = addressText(sender)
    if (!wasTrusted && !['loopback', 'private', 'link-local'].includes(scopeOf(address))) return
    this.forgetResolved()
    if (this.suspects.size === MAX_ADDRESSES && !this.suspects.has(address)) return
    const warning = wasTrusted
      ? `the trusted proxy ${address} sends announces without an address in X-Forwarded-For; set that header in the proxy, or remove the address from --trusted-proxies`
      : `${address} sends announces with X-Forwarded-For but is not trusted, so its clients are stored with its address; if it is your proxy, add it to --trusted-proxies`
    const suspect = this.suspects.getOrInsert(address, {
      sender,
      wasTrusted,
      warning,
      announceCount: 0,
      lastMs: 0,
    })
    suspect.lastMs = this.now()
    if (++suspect.announceCount === ANNOUNCES_BEFORE_WARNING) this.onWarning(warning)
  }

  /** Returns the warnings for `skep ctl status`. */
  warnings(): string[] {
    this.forgetResolved()
    return [...this.suspects.values()].flatMap(({ announceCount, warning }) =>
      announceCount < ANNOUNCES_BEFORE_WARNING ? [] : warning,
    )
  }

  /** Forgets the addresses that have stopped, and those that a reload has added or removed as proxies. */
  private forgetResolved(): void {
    for (const [address, { sender, wasTrusted, lastMs }] of this.suspects)
      if (this.now() - lastMs >= WARNING_DURATION_MS || wasTrusted !== this.isTrusted(sender))
        this.suspects.delete(address)
  }

  private isTrusted({ v6, words }: ClientAddress): boolean {
    return this.trustedProxies.current.has(v6, words)
  }
}

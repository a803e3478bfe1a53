// Browsers and phones that may command this agent, each by a token of its own, which is kept as its hash.
// Who is revoked is out at once, with whoever came by its codes: a thief could have paired another one.
// Refuses: two devices of one name, and more of them than a limit.

import { randomBytes } from 'node:crypto'
import type { DeviceRow } from '@skep/wire/control.ts'
import type { PairingRefusal, PairingReply, PairingRequest } from '@skep/wire/pairing.ts'
import { Pairing } from './pairing.ts'
import { Refusal } from './refusal.ts'
import { secretHash } from './secrets.ts'

const DEVICES_MOST = 100
/** What is kept of when a device was seen last may be so old, milliseconds: a phone comes and goes often. */
const SEEN_MS = 10 * 60_000

export type KeptDevice = {
  readonly name: string
  /** SHA-256 in base64url. */
  readonly tokenHash: string
  /** Name of the device whose code it came by; null: the code was made at the agent's machine. */
  readonly pairedBy: string | null
  /** Milliseconds since 1970. */
  readonly pairedAt: number
  readonly seenAt: number
}

/** Whose token somebody has: a device's, or that of the agent's own user. */
export type Holder = {
  /** Null: the user's own programs. */
  readonly device: string | null
  /** Aborted once it may command no more. */
  readonly revoked: AbortSignal
}

export type DevicesOptions = {
  readonly known: readonly KeptDevice[]
  /** Resolves once they are on disk; rejects with `Refusal`. */
  readonly save: (devices: readonly KeptDevice[]) => Promise<void>
  /** For the log. */
  readonly note: (device: string, what: 'paired' | 'revoked') => void
}

class Device implements Holder {
  kept: KeptDevice
  connections = 0
  savedAt: number
  readonly ending = new AbortController()

  constructor(kept: KeptDevice) {
    this.kept = kept
    this.savedAt = kept.seenAt
  }

  get device(): string {
    return this.kept.name
  }

  get revoked(): AbortSignal {
    return this.ending.signal
  }
}

export class Devices {
  private readonly o: DevicesOptions
  private readonly pairing = new Pairing()
  /** By name. */
  private readonly devices: Map<string, Device>

  constructor(options: DevicesOptions) {
    this.o = options
    this.devices = new Map(options.known.map((kept) => [kept.name, new Device(kept)]))
  }

  /** Who has this token; null: no device. */
  find(token: string): Holder | null {
    return this.of(token)
  }

  *holders(): Iterable<Holder> {
    yield* this.devices.values()
  }

  /** `by`: who asks for it. */
  begin({ device }: Holder, nowMs: number): { readonly code: string; readonly expiresAt: number } {
    const { code, expiresAt } = this.pairing.begin(device, nowMs)
    return { code, expiresAt }
  }

  /** As `Pairing.offered`. */
  offered(nowMs: number): { readonly code: string } | { readonly refused: PairingRefusal } {
    return this.pairing.offered(nowMs)
  }

  /** Somebody tried another code than the one that is offered. */
  missed(nowMs: number): PairingRefusal {
    const said = this.pairing.redeem('', nowMs)
    return typeof said === 'string' ? said : 'wrong'
  }

  /** Rejects with `Refusal`. */
  async pair({ code, name, token }: PairingRequest, nowMs: number): Promise<PairingReply> {
    const redeemed = this.pairing.redeem(code, nowMs)
    if (typeof redeemed === 'string') return { refused: redeemed }
    const known = token === null ? null : this.of(token)
    if (known !== null) return { token: token!, name: known.device }
    if (this.devices.size >= DEVICES_MOST)
      throw new Refusal('busy', `${DEVICES_MOST} devices are paired, which is the limit; revoke one first`)
    const made = randomBytes(32).toString('base64url')
    const free = this.freeName(name || 'Device')
    const device = new Device({
      ...{ name: free, tokenHash: secretHash(made), pairedBy: redeemed.by, pairedAt: nowMs, seenAt: nowMs },
    })
    this.devices.set(free, device)
    try {
      await this.save()
    } catch (error) {
      this.devices.delete(free)
      throw error
    }
    this.o.note(free, 'paired')
    return { token: made, name: free }
  }

  /** Returns what is to be called when the connection ends. */
  connected(holder: Holder, now: () => number): () => void {
    if (!(holder instanceof Device)) return () => {}
    const seen = (change: number): void => {
      holder.connections += change
      holder.kept = { ...holder.kept, seenAt: now() }
      if (holder.kept.seenAt - holder.savedAt < SEEN_MS || holder.revoked.aborted) return
      holder.savedAt = holder.kept.seenAt
      // It stands in the list, and is written with the next one.
      this.save().catch(() => {})
    }
    seen(1)
    return () => seen(-1)
  }

  rows(asking: Holder): DeviceRow[] {
    return [...this.devices.values()].map((device) => {
      const { name, pairedBy, pairedAt, seenAt } = device.kept
      return { name, pairedBy, pairedAt, seenAt, connected: device.connections > 0, own: device === asking }
    })
  }

  /** Returns who is out. Rejects with `Refusal`; they are out also where it cannot be written down. */
  async revoke(name: string): Promise<string[]> {
    if (!this.devices.has(name)) throw new Refusal('unknown', `unknown device ${name}`)
    const out = [name]
    for (const each of out) {
      for (const { kept } of this.devices.values()) if (kept.pairedBy === each) out.push(kept.name)
      this.pairing.forget(each)
    }
    for (const each of out) {
      const device = this.devices.get(each)!
      this.devices.delete(each)
      device.ending.abort()
      this.o.note(each, 'revoked')
    }
    await this.save()
    return out
  }

  private of(token: string): Device | null {
    const hash = secretHash(token)
    return [...this.devices.values()].find(({ kept }) => kept.tokenHash === hash) ?? null
  }

  private save(): Promise<void> {
    return this.o.save([...this.devices.values()].map(({ kept }) => kept))
  }

  private freeName(wanted: string): string {
    for (let number = 1; ; number++) {
      const name = number === 1 ? wanted : `${wanted} ${number}`
      if (!this.devices.has(name)) return name
    }
  }
}

// Registry of the paired devices (browsers and phones) that may control this agent. Each device has a unique
// name and its own token, of which only the hash is stored. Revoking a device takes effect immediately and
// also revokes the devices paired through it, because a stolen device could have paired others.

import { randomBytes } from 'node:crypto'
import type { DeviceRow } from '@skep/wire/agent/control.ts'
import type { PairingRefusal, PairingReply, PairingRequest } from '@skep/wire/agent/pairing.ts'
import { CommandError } from './command-error.ts'
import { Pairing } from './pairing.ts'
import { secretHash } from './secrets.ts'

const MAX_DEVICES = 100
/** Minimum interval between writes of a device's last-seen time, in milliseconds. Phones reconnect often. */
const LAST_SEEN_SAVE_INTERVAL_MS = 10 * 60_000

export type StoredDevice = {
  readonly name: string
  /** SHA-256 of the token, in base64url. */
  readonly tokenHash: string
  /** Name of the device that issued the pairing code, or null if the local user issued it. */
  readonly pairedBy: string | null
  /** When the device was paired, as Unix time in milliseconds. */
  readonly pairedAt: number
  readonly seenAt: number
}

/** An authenticated identity: a paired device or the local user. */
export type Principal = {
  /** Device name, or null for the local user. */
  readonly device: string | null
  /** This signal is aborted when the device's access is revoked. */
  readonly revoked: AbortSignal
}

export type DevicesOptions = {
  readonly stored: readonly StoredDevice[]
  /** Persists the devices. Resolves once they are on disk, or rejects with a command error. */
  readonly save: (devices: readonly StoredDevice[]) => Promise<void>
  /** Logs a pairing or revocation. */
  readonly onChange: (device: string, change: 'paired' | 'revoked') => void
}

class Device implements Principal {
  stored: StoredDevice
  openConnectionCount = 0
  savedAt: number
  readonly revocation = new AbortController()

  constructor(stored: StoredDevice) {
    this.stored = stored
    this.savedAt = stored.seenAt
  }

  get device(): string {
    return this.stored.name
  }

  get revoked(): AbortSignal {
    return this.revocation.signal
  }
}

export class Devices {
  private readonly options: DevicesOptions
  private readonly pairing = new Pairing()
  /** The paired devices, keyed by device name. */
  private readonly devices: Map<string, Device>

  constructor(options: DevicesOptions) {
    this.options = options
    this.devices = new Map(options.stored.map((stored) => [stored.name, new Device(stored)]))
  }

  /** Returns the device that has this token, or null if there is none. */
  findPrincipal(token: string): Principal | null {
    return this.findByToken(token)
  }

  *principals(): Iterable<Principal> {
    yield* this.devices.values()
  }

  /** Issues a pairing code on behalf of the given user or device. */
  issueCode({ device }: Principal, nowMs: number): { readonly code: string; readonly expiresAt: number } {
    const { code, expiresAt } = this.pairing.issueCode(device, nowMs)
    return { code, expiresAt }
  }

  /** Returns the currently valid pairing code, or the reason why there is none. */
  currentCode(nowMs: number): { readonly code: string } | { readonly refused: PairingRefusal } {
    return this.pairing.currentCode(nowMs)
  }

  /** Counts a failed pairing attempt and returns the reason to report. */
  recordFailedAttempt(nowMs: number): PairingRefusal {
    const result = this.pairing.redeem('', nowMs)
    return typeof result === 'string' ? result : 'wrong'
  }

  /**
   * Redeems a pairing code and registers the device. Rejects with a command error if the device limit is
   * reached or saving fails.
   */
  async pair({ code, name, token }: PairingRequest, nowMs: number): Promise<PairingReply> {
    const redeemed = this.pairing.redeem(code, nowMs)
    if (typeof redeemed === 'string') return { refused: redeemed }
    const known = token === null ? null : this.findByToken(token)
    if (known !== null) return { token: token!, name: known.device }
    if (this.devices.size >= MAX_DEVICES)
      throw new CommandError(
        'busy',
        `${MAX_DEVICES} devices are paired, which is the limit; revoke one first`,
      )
    const newToken = randomBytes(32).toString('base64url')
    const free = this.unusedName(name || 'Device')
    const device = new Device({
      name: free,
      tokenHash: secretHash(newToken),
      pairedBy: redeemed.issuedBy,
      pairedAt: nowMs,
      seenAt: nowMs,
    })
    this.devices.set(free, device)
    try {
      await this.save()
    } catch (error) {
      this.devices.delete(free)
      throw error
    }
    this.options.onChange(free, 'paired')
    return { token: newToken, name: free }
  }

  /** Records a new connection. Returns a function to call when the connection closes. */
  trackConnection(principal: Principal, now: () => number): () => void {
    if (!(principal instanceof Device)) return () => {}
    const seen = (change: number): void => {
      principal.openConnectionCount += change
      principal.stored = { ...principal.stored, seenAt: now() }
      if (
        principal.stored.seenAt - principal.savedAt < LAST_SEEN_SAVE_INTERVAL_MS ||
        principal.revoked.aborted
      )
        return
      principal.savedAt = principal.stored.seenAt
      // If saving fails, the last-seen time stays in memory and is written by the next save.
      this.save().catch(() => {})
    }
    seen(1)
    return () => seen(-1)
  }

  listDeviceRows(caller: Principal): DeviceRow[] {
    return [...this.devices.values()].map((device) => {
      const { name, pairedBy, pairedAt, seenAt } = device.stored
      return {
        name,
        pairedBy,
        pairedAt,
        seenAt,
        connected: device.openConnectionCount > 0,
        current: device === caller,
      }
    })
  }

  /**
   * Revokes a device and all devices paired through it, and returns their names. Rejects if the device is
   * unknown or saving fails. In the latter case the devices are still revoked in memory.
   */
  async revoke(name: string): Promise<string[]> {
    if (!this.devices.has(name)) throw new CommandError('unknown', `unknown device ${name}`)
    const revokedNames = [name]
    for (const each of revokedNames) {
      for (const { stored } of this.devices.values())
        if (stored.pairedBy === each) revokedNames.push(stored.name)
      this.pairing.invalidateIssuedBy(each)
    }
    for (const each of revokedNames) {
      const device = this.devices.get(each)!
      this.devices.delete(each)
      device.revocation.abort()
      this.options.onChange(each, 'revoked')
    }
    await this.save()
    return revokedNames
  }

  private findByToken(token: string): Device | null {
    const hash = secretHash(token)
    return [...this.devices.values()].find(({ stored }) => stored.tokenHash === hash) ?? null
  }

  private save(): Promise<void> {
    return this.options.save([...this.devices.values()].map(({ stored }) => stored))
  }

  private unusedName(wanted: string): string {
    for (let number = 1; ; number++) {
      const name = number === 1 ? wanted : `${wanted} ${number}`
      if (!this.devices.has(name)) return name
    }
  }
}

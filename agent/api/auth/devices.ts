// Registry of the paired devices (browsers and phones) that may control this agent. Each device has a unique
// name and its own token, of which only the hash is stored. Revoking a device takes effect immediately and
// also revokes the devices paired through it, because a stolen device could have paired others.

import { randomBytes } from 'node:crypto'
import type { SlotOwner } from '@skep/runtime/limits/fair-slots.ts'
import type { DeviceRow } from '@skep/wire/agent/control.ts'
import type { PairingReply, PairingRequest } from '@skep/wire/agent/pairing.ts'
import { CommandError } from '../../session/state/command-error.ts'
import type { StoredDevice } from '../../storage/schema/agent.ts'
import { PairingCodeState } from './pairing.ts'
import { hashSecret } from './secrets.ts'

const MAX_DEVICES = 100
/** Minimum interval between writes of a device's last-seen time, in milliseconds. Phones reconnect often. */
const LAST_SEEN_SAVE_INTERVAL_MS = 10 * 60_000

/** An authenticated identity: a paired device or the local user. */
export type Principal = {
  /** Device name, or null for the local user. */
  readonly deviceName: string | null
  /** This signal is aborted when the device's access is revoked. */
  readonly revokedSignal: AbortSignal
}

/** Returns the client that a principal's connections are charged to. The local user is the administrator. */
export function slotOwnerOf({ deviceName }: Principal): SlotOwner {
  return {
    identity: deviceName === null ? 'local user' : `device ${deviceName}`,
    network: '',
    isAdmin: deviceName === null,
  }
}

export type DeviceRegistryOptions = {
  readonly stored: readonly StoredDevice[]
  /** Persists the devices. Resolves once they are on disk, or rejects with a command error. */
  readonly saveDevices: (devices: readonly StoredDevice[]) => Promise<void>
  /** Called after a device is paired or revoked, so that the change can be logged. */
  readonly onDeviceChange: (device: string, change: 'paired' | 'revoked') => void
}

class Device implements Principal {
  stored: StoredDevice
  openConnectionCount = 0
  lastSavedSeenAtMs: number
  readonly revocationController = new AbortController()

  constructor(stored: StoredDevice) {
    this.stored = stored
    this.lastSavedSeenAtMs = stored.seenAt
  }

  get deviceName(): string {
    return this.stored.name
  }

  get revokedSignal(): AbortSignal {
    return this.revocationController.signal
  }
}

export class DeviceRegistry {
  private readonly options: DeviceRegistryOptions
  private readonly pairingCodeState = new PairingCodeState()
  /** The paired devices, keyed by device name. */
  private readonly devicesByName: Map<string, Device>

  constructor(options: DeviceRegistryOptions) {
    this.options = options
    this.devicesByName = new Map(options.stored.map((stored) => [stored.name, new Device(stored)]))
  }

  /** Returns the device that has this token, or null if there is none. */
  findPrincipal(token: string): Device | null {
    const hash = hashSecret(token)
    return this.devicesByName.values().find(({ stored }) => stored.tokenHash === hash) ?? null
  }

  *principals(): Iterable<Principal> {
    yield* this.devicesByName.values()
  }

  /** Issues a pairing code on behalf of the given user or device. */
  issuePairingCode(
    { deviceName }: Principal,
    nowMs: number,
  ): { readonly code: string; readonly expiresAt: number } {
    const { code, expiresAt } = this.pairingCodeState.issueCode(deviceName, nowMs)
    return { code, expiresAt }
  }

  /**
   * Redeems a pairing code and registers the device. `network` is a key for the client's IPv4 address or IPv6
   * /64. Rejects with a command error if the device limit is reached or saving fails.
   */
  async pair({ code, name, token }: PairingRequest, network: string, nowMs: number): Promise<PairingReply> {
    const redeemed = this.pairingCodeState.redeemCode(code, network, nowMs)
    if (typeof redeemed === 'string') return { refused: redeemed }
    const known = token === null ? null : this.findPrincipal(token)
    if (known !== null) return { token: token!, name: known.deviceName }
    if (this.devicesByName.size >= MAX_DEVICES)
      throw new CommandError(
        'busy',
        `${MAX_DEVICES} devices are paired, which is the limit; revoke one first`,
      )
    const newToken = randomBytes(32).toString('base64url')
    const uniqueName = this.makeUniqueDeviceName(name || 'Device')
    const device = new Device({
      name: uniqueName,
      tokenHash: hashSecret(newToken),
      pairedBy: redeemed.issuerDeviceName,
      pairedAt: nowMs,
      seenAt: nowMs,
    })
    this.devicesByName.set(uniqueName, device)
    try {
      await this.saveDevices()
    } catch (error) {
      this.devicesByName.delete(uniqueName)
      // The failed save is retried, and must not bring the device back.
      this.saveDevices().catch(() => {})
      throw error
    }
    this.options.onDeviceChange(uniqueName, 'paired')
    return { token: newToken, name: uniqueName }
  }

  /** Counts a device's new connection and updates its last-seen time. Call the returned function on close. */
  trackConnection(principal: Principal, now: () => number): () => void {
    if (!(principal instanceof Device)) return () => {}
    const seen = (change: number): void => {
      principal.openConnectionCount += change
      principal.stored = { ...principal.stored, seenAt: now() }
      if (
        principal.stored.seenAt - principal.lastSavedSeenAtMs < LAST_SEEN_SAVE_INTERVAL_MS ||
        principal.revokedSignal.aborted
      )
        return
      principal.lastSavedSeenAtMs = principal.stored.seenAt
      // If saving fails, the last-seen time stays in memory and is written by the next save.
      this.saveDevices().catch(() => {})
    }
    seen(1)
    return () => seen(-1)
  }

  listDeviceRows(caller: Principal): DeviceRow[] {
    return [...this.devicesByName.values()].map((device) => {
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
    if (!this.devicesByName.has(name)) throw new CommandError('unknown', `unknown device ${name}`)
    const revokedNames = [name]
    for (const each of revokedNames) {
      for (const { stored } of this.devicesByName.values())
        if (stored.pairedBy === each) revokedNames.push(stored.name)
      this.pairingCodeState.invalidateIssuedBy(each)
    }
    for (const each of revokedNames) {
      const device = this.devicesByName.get(each)!
      this.devicesByName.delete(each)
      device.revocationController.abort()
      this.options.onDeviceChange(each, 'revoked')
    }
    await this.saveDevices()
    return revokedNames
  }

  private saveDevices(): Promise<void> {
    return this.options.saveDevices([...this.devicesByName.values()].map(({ stored }) => stored))
  }

  private makeUniqueDeviceName(wanted: string): string {
    for (let number = 1; ; number++) {
      const name = number === 1 ? wanted : `${wanted} ${number}`
      if (!this.devicesByName.has(name)) return name
    }
  }
}

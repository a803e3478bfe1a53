// Persists the list of paired devices.

import { UsageError } from '@skep/runtime/command.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { DeviceRegistry, type StoredDevice } from '../api/auth/devices.ts'
import { saveChanges } from '../session/state/save.ts'
import type { StateDatabase } from '../storage/database/database.ts'

/** Loads the paired devices. `onRevoked` is called for each device that is later revoked. */
export function loadPairedDevices(
  database: StateDatabase,
  log: Logger,
  onRevoked: (device: string) => void,
): DeviceRegistry {
  return new DeviceRegistry({
    stored: JSON.parse(String(database.readSync('devices'))) ?? [],
    saveDevices: (devices) => saveChanges(database, [['devices', JSON.stringify(devices)]]),
    onDeviceChange(device, change) {
      log.info({ device }, `device ${change}`)
      if (change === 'revoked') onRevoked(device)
    },
  })
}

/** Parses the devices file of release 0.6.0. Throws a `UsageError` if it is invalid. */
export function parseDevicesFile(text: string, path: string): StoredDevice[] {
  try {
    const devices: unknown = JSON.parse(text)
    if (Array.isArray(devices) && devices.every(isStoredDevice)) return devices
  } catch {
    // Invalid JSON gets the same `UsageError` as JSON with the wrong shape.
  }
  throw new UsageError(`${path} is not a valid device list; fix it, or delete it and pair the devices again`)
}

function isStoredDevice(device: unknown): device is StoredDevice {
  if (typeof device !== 'object' || device === null) return false
  const { name, tokenHash, pairedBy, pairedAt, seenAt } = device as Partial<Record<string, unknown>>
  const texts = [name, tokenHash, pairedBy ?? '']
  return texts.every((text) => typeof text === 'string') && [pairedAt, seenAt].every(Number.isSafeInteger)
}

// Persists the list of paired devices in the agent's data directory. A corrupt file fails startup instead of
// being treated as empty, so that repairing it restores all devices.

import { join } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import type { Logger } from '@skep/runtime/log.ts'
import { DeviceRegistry, type StoredDevice } from '../api/auth/devices.ts'
import { writeStateFile } from '../session/state/state-store.ts'
import { readFileIfExists } from '../storage/fs/state-files.ts'

const DEVICES_FILE = 'devices.json'

/**
 * Loads the paired devices. `onRevoked` is called for each device that is later revoked. Rejects with a
 * `UsageError` if the file is invalid.
 */
export async function loadPairedDevices(
  dataDir: string,
  log: Logger,
  onRevoked: (device: string) => void,
): Promise<DeviceRegistry> {
  const path = join(dataDir, DEVICES_FILE)
  const text = await readFileIfExists(path)
  return new DeviceRegistry({
    stored: text === null ? [] : parseDevicesFile(String(text), path),
    saveDevices: (devices) => writeStateFile(path, `${JSON.stringify(devices, null, 1)}\n`),
    onDeviceChange(device, change) {
      log.info({ device }, `device ${change}`)
      if (change === 'revoked') onRevoked(device)
    },
  })
}

/** Parses the devices file. Throws a `UsageError` if it is invalid. */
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

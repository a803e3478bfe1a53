// Persists the list of paired devices in the agent's data directory. A corrupt file fails startup instead of
// being treated as empty, so that repairing it restores all devices.

import { join } from 'node:path'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import { CommandError } from '../api/auth/command-error.ts'
import { Devices, type StoredDevice } from '../api/auth/devices.ts'
import { readFileIfExists, writeFileAtomic } from '../storage/fs/state-files.ts'

const DEVICES_FILE = 'devices.json'

/**
 * Loads the paired devices. `revoked` is called for each device that is later revoked. Rejects with a
 * `UsageError` if the file is invalid.
 */
export async function openDevices(
  dataDir: string,
  log: Logger,
  revoked: (device: string) => void,
): Promise<Devices> {
  const path = join(dataDir, DEVICES_FILE)
  const text = await readFileIfExists(path)
  return new Devices({
    stored: text === null ? [] : readDevices(String(text), path),
    save: (devices) =>
      writeFileAtomic(path, `${JSON.stringify(devices, null, 1)}\n`).catch(({ message }: Error) => {
        throw new CommandError('impossible', `cannot save the device list: ${message}`)
      }),
    onChange(device, change) {
      log.info({ device }, `device ${change}`)
      if (change === 'revoked') revoked(device)
    },
  })
}

/** Parses the devices file. Throws a `UsageError` if it is invalid. */
export function readDevices(text: string, path: string): StoredDevice[] {
  try {
    const devices: unknown = JSON.parse(text)
    if (Array.isArray(devices) && devices.every(isDevice)) return devices
  } catch {
    // Invalid JSON is reported by the error below.
  }
  throw new UsageError(`${path} is not a valid device list; fix it, or delete it and pair the devices again`)
}

function isDevice(device: unknown): device is StoredDevice {
  if (typeof device !== 'object' || device === null) return false
  const { name, tokenHash, pairedBy, pairedAt, seenAt } = device as Partial<Record<string, unknown>>
  const texts = [name, tokenHash, pairedBy ?? '']
  return texts.every((text) => typeof text === 'string') && [pairedAt, seenAt].every(Number.isSafeInteger)
}

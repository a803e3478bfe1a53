// Persists the list of paired devices.

import type { Logger } from '@skep/runtime/log.ts'
import { DeviceRegistry } from '../api/auth/devices.ts'
import { saveChanges } from '../session/state/save.ts'
import type { StateDatabase } from '../storage/database/database.ts'
import { put } from '../storage/schema/keys.ts'

/** Loads the paired devices. `onRevoked` is called for each device that is later revoked. */
export async function loadPairedDevices(
  database: StateDatabase,
  log: Logger,
  onRevoked: (device: string) => void,
): Promise<DeviceRegistry> {
  return new DeviceRegistry({
    stored: (await database.get('devices')) ?? [],
    saveDevices: (devices) => saveChanges(database, [put('devices', devices)]),
    onDeviceChange(device, change) {
      log.info({ device }, `device ${change}`)
      if (change === 'revoked') onRevoked(device)
    },
  })
}

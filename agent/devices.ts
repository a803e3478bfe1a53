// The devices that may command this agent, as they lie in its data folder. Refuses: to begin as if there were
// none where the file cannot be read: whoever mends it has all of them back.

import { join } from 'node:path'
import { UsageError } from '@skep/cli/command.ts'
import type { Logger } from '@skep/cli/log.ts'
import { Devices, type KeptDevice } from './control/devices.ts'
import { Refusal } from './control/refusal.ts'
import { readWhole, writeWhole } from './files.ts'

const FILE = 'devices.json'

/** `revoked`: told of each that may command no more. Rejects: UsageError. */
export async function openDevices(
  dataDir: string,
  log: Logger,
  revoked: (device: string) => void,
): Promise<Devices> {
  const path = join(dataDir, FILE)
  const text = await readWhole(path)
  return new Devices({
    known: text === null ? [] : readDevices(String(text), path),
    save: (devices) =>
      writeWhole(path, `${JSON.stringify(devices, null, 1)}\n`).catch(({ message }: Error) => {
        throw new Refusal('impossible', `cannot save the device list: ${message}`)
      }),
    note(device, what) {
      log.info({ device }, `device ${what}`)
      if (what === 'revoked') revoked(device)
    },
  })
}

/** Throws: UsageError. */
export function readDevices(text: string, path: string): KeptDevice[] {
  try {
    const devices: unknown = JSON.parse(text)
    if (Array.isArray(devices) && devices.every(isDevice)) return devices
  } catch {
    // Said below.
  }
  throw new UsageError(`${path} is not a valid device list; fix it, or delete it and pair the devices again`)
}

function isDevice(device: unknown): device is KeptDevice {
  if (typeof device !== 'object' || device === null) return false
  const { name, tokenHash, pairedBy, pairedAt, seenAt } = device as Partial<Record<string, unknown>>
  const texts = [name, tokenHash, pairedBy ?? '']
  return texts.every((one) => typeof one === 'string') && [pairedAt, seenAt].every(Number.isSafeInteger)
}

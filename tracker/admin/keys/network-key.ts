// Reads and watches the network key file, which holds the cluster's shared secrets, and derives the control
// API tokens from them. The file has one key per line. The first is the active key and the others are also
// accepted, which allows rotation without downtime. Short keys are rejected, and a hanging read can be
// aborted. Messages contain only the file path and key fingerprints, never keys or tokens.

import { hkdfSync, randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { ExitError } from '@skep/runtime/command.ts'
import { TEMPORARY, USAGE } from '@skep/runtime/exit-codes.ts'
import { SettledFile } from '@skep/runtime/files/settled-file.ts'
import { WatchedFile } from '@skep/runtime/files/watched-file.ts'
import {
  listingToken as listingTokenOf,
  MAX_NETWORK_KEY_LENGTH,
  MIN_NETWORK_KEY_LENGTH,
  controlToken as tokenOf,
} from '@skep/wire/crypto/network-key.ts'
import { derivePsk, MAX_NETWORK_KEYS } from '../../consensus/transport/psk.ts'
import { toDataDirError } from '../../replica-thread/data-dir.ts'

/** The network key cannot be used. The message says what to do. */
export class NetworkKeyError extends ExitError {
  /** `temporary` is true if the problem may resolve by itself. */
  constructor(message: string, temporary = false) {
    super(message, temporary ? TEMPORARY : USAGE)
  }
}

/** Returns the path of the key file: the configured one, or the default in the data directory. */
export function networkKeyPath(dataDir: string, file: string | null): string {
  return file ?? join(dataDir, 'network.key')
}

/** The content and metadata of a key file. */
export type KeyFile = {
  readonly path: string
  /** The keys, with the active one first. Empty if the read was aborted. */
  readonly keys: readonly string[]
  /** The file's permissions and owner. */
  readonly modeAndOwner: { readonly mode: number; readonly uid: number }
  /** A fingerprint that changes whenever the file is modified. */
  readonly modificationStamp: string
}

export type OpenedKeyFile = KeyFile & { readonly wasGenerated: boolean }

/**
 * Reads the network key. If no file is configured and the default file is missing, generates a key (mode
 * 0600) in the data directory, which must exist. A configured file is never created, so that a typo in its
 * path cannot split the cluster. Rejects with a NetworkKeyError or DataDirError.
 */
export async function readOrGenerateNetworkKey(
  dataDir: string,
  file: string | null,
  signal?: AbortSignal,
): Promise<OpenedKeyFile> {
  const path = networkKeyPath(dataDir, file)
  let wasGenerated = false
  if (file === null) {
    try {
      writeFileSync(path, `${randomBytes(32).toString('base64url')}\n`, {
        mode: 0o600,
        flag: 'wx',
        flush: true,
      })
      wasGenerated = true
    } catch (cause) {
      if ((cause as NodeJS.ErrnoException).code !== 'EEXIST') throw toDataDirError(dataDir, path, cause)
    }
  }
  return { ...(await readNetworkKeys(path, signal)), wasGenerated }
}

/** Reads the keys in `path`, one per line and trimmed. Rejects with a NetworkKeyError. */
export async function readNetworkKeys(path: string, signal?: AbortSignal): Promise<KeyFile> {
  const read = await new SettledFile(path, MAX_KEY_FILE_BYTES).readNow(signal)
  if (read.kind === 'error') throw new NetworkKeyError(`network key ${path}: ${read.error}`, read.isTransient)
  if (read.kind !== 'text')
    return { path, keys: [], modeAndOwner: { mode: 0, uid: 0 }, modificationStamp: '' }
  return {
    path,
    keys: parseKeys(read.text, path),
    modeAndOwner: read.ownership,
    modificationStamp: read.stamp,
  }
}

function parseKeys(text: string, path: string): readonly string[] {
  const lines = text.split(/\r?\n/).map((line) => line.trim())
  const keys = [...new Set(lines.filter((line) => line !== ''))]
  for (const key of keys.length === 0 ? [''] : keys)
    if (key.length < MIN_NETWORK_KEY_LENGTH || key.length > MAX_NETWORK_KEY_LENGTH) {
      const location = keys.length < 2 ? '' : ` in line ${lines.indexOf(key) + 1}`
      throw new NetworkKeyError(
        `network key ${path} has ${key.length} characters${location}, but must have ${MIN_NETWORK_KEY_LENGTH} to ${MAX_NETWORK_KEY_LENGTH}. Generate one with: openssl rand -hex 32`,
      )
    }
  if (keys.length > MAX_NETWORK_KEYS)
    throw new NetworkKeyError(
      `network key ${path} has ${keys.length} keys, but the limit is ${MAX_NETWORK_KEYS}; a key rotation needs only two`,
    )
  return keys
}

/** Maximum size of a key file. It is larger than the maximum number of keys needs. */
const MAX_KEY_FILE_BYTES = 64 * 1024

/**
 * The network keys, reloaded in the background when their file changes. A file that is still being written is
 * not read, because a partial file would revoke keys in use and end the sessions that they authenticated.
 */
export class WatchedNetworkKeys extends WatchedFile<readonly string[]> {
  /** Starts from the keys read at startup. `intervalMs` overrides the polling interval. */
  constructor(
    { path, keys, modificationStamp }: Pick<KeyFile, 'path' | 'keys' | 'modificationStamp'>,
    intervalMs?: number,
  ) {
    const parse = (text: string): readonly string[] => parseKeys(text, path)
    const [paths, stamps] = [[path], [modificationStamp]]
    super({
      label: 'network key',
      paths,
      maxBytes: MAX_KEY_FILE_BYTES,
      parse,
      value: keys,
      stamps,
      intervalMs,
    })
  }

  /** The current network keys, with the active key first. */
  get keys(): readonly string[] {
    return this.value
  }
}

/** Returns a non-secret fingerprint of a network key: 12 bytes of a hash, in hex. */
export function networkKeyFingerprint(networkKey: string): string {
  return derivePsk(networkKey).identity.replace(/^skep-/, '')
}

/** Derives the bearer token of the control API. */
export function deriveControlApiToken(networkKey: string): string {
  return tokenOf(networkKey, hkdfSync)
}

/** Derives the read-only bearer token, which can list swarms and their peers. */
export function deriveListingToken(networkKey: string): string {
  return listingTokenOf(networkKey, hkdfSync)
}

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
import { MAX_SECRET_FILE_BYTES } from '@skep/runtime/files/user-file.ts'
import { WatchedFile } from '@skep/runtime/files/watched-file.ts'
import { derivePsk } from '@skep/runtime/tls/psk.ts'
import {
  keyOfLine,
  listingToken as listingTokenOf,
  MAX_NETWORK_KEY_LENGTH,
  MIN_NETWORK_KEY_LENGTH,
  controlToken as tokenOf,
} from '@skep/wire/crypto/network-key.ts'
import { contentLines } from '@skep/wire/lines.ts'
import { MAX_NETWORK_KEYS } from '../../consensus/transport/psk.ts'
import { toDataDirError } from '../../replica-thread/data-dir.ts'

/** For errors that a comment in the key file may have caused. */
export const KEY_COMMENT_HINT =
  'If the cluster was set up with a # in its key file, see docs/operations/upgrades.md#key-files-with-comments'
const GENERATE_HINT = 'Generate one with: openssl rand -hex 32'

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
  readonly hasComment?: boolean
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

/** Reads the keys in `path`, one per line. Rejects with a NetworkKeyError. */
export async function readNetworkKeys(path: string, signal?: AbortSignal): Promise<KeyFile> {
  const read = await new SettledFile(path, MAX_SECRET_FILE_BYTES).readNow(signal)
  if (read.kind === 'error') throw new NetworkKeyError(`network key ${path}: ${read.error}`, read.isTransient)
  if (read.kind !== 'text')
    return { path, keys: [], modeAndOwner: { mode: 0, uid: 0 }, modificationStamp: '' }
  return {
    path,
    keys: parseKeys(read.text, path),
    hasComment: read.text.includes('#'),
    modeAndOwner: read.ownership,
    modificationStamp: read.stamp,
  }
}

function parseKeys(text: string, path: string): readonly string[] {
  const lines = [...contentLines(text)]
  const keys = [...new Set(lines.map((line) => keyOfLine(line.text)))]
  const reject = (problem: string): never => {
    throw new NetworkKeyError(
      `network key ${path} ${problem}${text.includes('#') ? `. ${KEY_COMMENT_HINT}` : ''}`,
    )
  }
  if (keys.length === 0) reject(`has no key. ${GENERATE_HINT}`)
  for (const { number, text: line } of lines) {
    const key = keyOfLine(line)
    // A title must not become a key, because anyone can guess it.
    if (keys.length > 1 && key === line && /\s/.test(key))
      reject(
        `has spaces in line ${number}, which could be a note or a key. Begin a note with #, or put a key in double quotes`,
      )
    if (keys.length > 1 && !/[\p{L}\p{N}]/u.test(key))
      reject(`has no letter or digit in line ${number}, so it is no key. Delete the line, or begin it with #`)
    if (key.length < MIN_NETWORK_KEY_LENGTH || key.length > MAX_NETWORK_KEY_LENGTH)
      reject(
        `has ${key.length} characters in line ${number}, but must have ${MIN_NETWORK_KEY_LENGTH} to ${MAX_NETWORK_KEY_LENGTH}. ${GENERATE_HINT}`,
      )
  }
  if (keys.length > MAX_NETWORK_KEYS)
    throw new NetworkKeyError(
      `network key ${path} has ${keys.length} keys, but the limit is ${MAX_NETWORK_KEYS}; a key rotation needs only two`,
    )
  return keys
}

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
      maxBytes: MAX_SECRET_FILE_BYTES,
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

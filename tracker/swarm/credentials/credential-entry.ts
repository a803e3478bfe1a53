// Log entries that add, import or revoke credentials, or rotate the passkey signing key. They are rare, so
// they use JSON. The proposer generates the secrets, so that every member applies the same ones. Rejects
// names that are empty, too long or not printable.

import { MAX_PASSKEY_PEER_LIMIT } from '@skep/wire/limits.ts'
import { CREDENTIAL_ENTRY_KIND, jsonEntry } from '../entries/entry.ts'
import { MAX_CREDENTIAL_NAME_BYTES } from '../records/credential.ts'
import type { CredentialKind, Role } from './credentials.ts'
import { MAX_PASSKEY_CHARS, MIN_PASSKEY_CHARS } from './passkey-hash.ts'

/** The JSON payload of a credential entry. Its keys are a stored format. Byte strings are in hex. */
export type CredentialChange =
  | {
      readonly action: 'add'
      readonly kind: CredentialKind
      readonly name: string
      readonly infoHash: string
      readonly role: Role | ''
      readonly tokenHash: string
      readonly expirySeconds: number
      readonly maxPeers: number
      /** Creation time in Unix seconds. */
      readonly createdAtSeconds: number
      /** The random number that identifies the proposal (`NewCredential.proposalId`). */
      readonly proposalId: number
      /** Random bytes that become the cluster's signing keys if it has none yet. */
      readonly initialKeys: string
    }
  | { readonly action: 'revoke'; readonly kind: CredentialKind; readonly name: string }
  | { readonly action: 'rotate'; readonly key: string }
  | { readonly action: 'reset'; readonly name: string; readonly salt: number }
  | PasskeyImportChange

/** What a row of an import sets. An absent rule stays as it is, or has its default in a new passkey. */
export type ImportRowOptions = {
  readonly maxPeers?: number | undefined
  readonly canDownload?: boolean | undefined
  /** If true, the row's passkey may replace another imported one of the same name. */
  readonly replace?: boolean
}

/** A step of a passkey import (passkey-import.ts). `id` is a random nonzero 32-bit number. */
export type PasskeyImportChange =
  | {
      readonly action: 'stage'
      readonly id: number
      /** True if the entry opens the import. */
      readonly isFirst: boolean
      /** True if the entry also commits the import. */
      readonly isLast?: boolean
      readonly names: readonly string[]
      /** The concatenated hashes of the passkeys (passkey-hash.ts), in base64. Zeros keep a passkey. */
      readonly hashes: string
      /** One item per name. Absent if no row has options. */
      readonly options?: readonly ImportRowOptions[]
      readonly createdAtSeconds: number
    }
  | { readonly action: 'commit'; readonly id: number }
  /** Closes the import if it is open, and takes the next step of one that has failed or was committed. */
  | { readonly action: 'discard'; readonly id: number }

export type NewCredential = {
  readonly kind: CredentialKind
  readonly name: string
  /** Restricts a passkey to the torrent with this 20-byte info_hash. */
  readonly infoHash?: Uint8Array | null
  /** The role of a token. `tokenHash` is the token's SHA-256. */
  readonly role?: Role
  readonly tokenHash?: Uint8Array
  /** Unix time of expiry, or 0 for never. */
  readonly expirySeconds?: number
  /** Maximum number of concurrent clients per torrent, or 0 for no limit. */
  readonly maxPeers?: number
  readonly createdAtSeconds: number
  /**
   * A random 32-bit number that is stored with the credential. The proposing replica reads it back to tell
   * its own proposal from a concurrent one with the same name. It is also the salt of the secret.
   */
  readonly proposalId: number
  /** 64 random bytes, which become the cluster's signing keys if it has none yet. */
  readonly initialSigningKeyBytes: Uint8Array
}

function toHex(bytes: Uint8Array | null | undefined): string {
  return Buffer.from(bytes ?? []).toString('hex')
}

/** Validates a new credential. Returns an error message, or null if it is valid. */
export function validateCredential(
  credential: Omit<NewCredential, 'createdAtSeconds' | 'proposalId' | 'initialSigningKeyBytes'>,
): string | null {
  const { name, kind } = credential
  const isPlain = !/[^!-~]/.test(name)
  const bytes = isPlain ? name.length : Buffer.byteLength(name)
  if (bytes === 0) return `a ${kind} needs a name`
  if (bytes > MAX_CREDENTIAL_NAME_BYTES)
    return `the name '${name}' has ${bytes} bytes, but the maximum is ${MAX_CREDENTIAL_NAME_BYTES}`
  if (!isPlain && /[\p{C}\p{Zl}\p{Zp}]|^\s|\s$/u.test(name))
    return `the name ${JSON.stringify(name)} must not contain control characters or begin or end with a space`
  if (kind === 'token' && (credential.role === undefined || credential.tokenHash?.length !== 32))
    return 'a token needs a role'
  if (credential.infoHash != null && (kind !== 'passkey' || credential.infoHash.length !== 20))
    return 'only a passkey can be restricted to a torrent, and the info_hash must have 20 bytes'
  if (!isUint32(credential.expirySeconds ?? 0))
    return `the expiry time of a ${kind} must be before 2106-02-07; omit it for a ${kind} that never expires`
  if (!isUint32(credential.maxPeers ?? 0) || (credential.maxPeers ?? 0) > MAX_PASSKEY_PEER_LIMIT)
    return `invalid peer limit ${credential.maxPeers}: use at most ${MAX_PASSKEY_PEER_LIMIT}, or 0 for no limit`
  return null
}

/** Validates a row of a passkey import. Returns an error message without the passkey, or null. */
export function validateImportRow(
  name: string,
  passkey: string,
  { maxPeers, canDownload }: ImportRowOptions = {},
): string | null {
  if (/[^\w-]/.test(passkey))
    return 'the passkey may contain only ASCII letters, digits, hyphens and underscores'
  const setsOnlyRules = passkey === '' && (maxPeers ?? canDownload) !== undefined
  if (!setsOnlyRules && (passkey.length < MIN_PASSKEY_CHARS || passkey.length > MAX_PASSKEY_CHARS))
    return `the passkey has ${passkey.length} characters, but it must have ${MIN_PASSKEY_CHARS} to ${MAX_PASSKEY_CHARS}`
  return validateCredential({ kind: 'passkey', name, maxPeers: maxPeers ?? 0 })
}

function isUint32(n: number): boolean {
  return Number.isInteger(n) && n >= 0 && n <= 0xffffffff
}

/** Returns the entry that adds a credential. Throws a RangeError if the credential is invalid. */
export function addCredentialEntry(credential: NewCredential): Uint8Array {
  const error = validateCredential(credential)
  if (error !== null) throw new RangeError(error)
  const {
    kind,
    name,
    role = '' as const,
    expirySeconds = 0,
    maxPeers = 0,
    createdAtSeconds,
    proposalId,
  } = credential
  return encodeCredentialEntry({
    action: 'add',
    kind,
    name,
    infoHash: toHex(credential.infoHash),
    role,
    tokenHash: toHex(credential.tokenHash),
    expirySeconds,
    maxPeers,
    createdAtSeconds,
    proposalId,
    initialKeys: toHex(credential.initialSigningKeyBytes),
  })
}

export function revokeCredentialEntry(credential: { kind: CredentialKind; name: string }): Uint8Array {
  return encodeCredentialEntry({ action: 'revoke', kind: credential.kind, name: credential.name })
}

/**
 * Returns the entry that rotates the passkey signing key to `key` (32 random bytes). Passkeys signed with the
 * previous key stay valid until the next rotation.
 */
export function rotateSigningKeyEntry({ key }: { key: Uint8Array }): Uint8Array {
  return encodeCredentialEntry({ action: 'rotate', key: toHex(key) })
}

/** Returns the entry that gives an issued passkey a new secret. `salt` is a random word. */
export function resetPasskeyEntry(name: string, salt: number): Uint8Array {
  return encodeCredentialEntry({ action: 'reset', name, salt })
}

export function passkeyImportEntry(change: PasskeyImportChange): Uint8Array {
  return encodeCredentialEntry(change)
}

function encodeCredentialEntry(change: CredentialChange): Uint8Array {
  return jsonEntry(CREDENTIAL_ENTRY_KIND, change)
}

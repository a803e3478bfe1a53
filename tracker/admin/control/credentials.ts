// Creates and revokes passkeys, client keys and tokens through the Raft log, and reads them from the swarm
// table. Issued secrets are not stored. Passkeys and client keys are derived from the cluster's keys on
// demand, and a token is returned only once.

import { randomBytes } from 'node:crypto'
import { clientKeyLine } from '@skep/wire/crypto/signing.ts'
import { encodePasskey, keySecret } from '../../frontend/auth/passkey.ts'
import {
  addCredentialEntry,
  type NewCredential,
  revokeCredentialEntry,
  rotateKeyEntry,
  validateCredential,
} from '../../swarm/credentials/credential-entry.ts'
import {
  CREDENTIALS_MIN_VERSION,
  type Credential,
  type CredentialKind,
  type CredentialPage,
  credentialKeys,
  credentialsRevision,
  findCredentialByName,
  listCredentials,
  readCredentialPage,
} from '../../swarm/credentials/credentials.ts'
import { MAX_CREDENTIALS } from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import { digestOf, includesDigest, ROOT_TOKEN_NAME, type StoredToken } from '../auth/tokens.ts'
import type { ChangeFailure, ChangeResult } from './changes.ts'

export type CredentialRequest = Pick<NewCredential, 'kind' | 'name' | 'infoHash' | 'role' | 'maxPeers'> & {
  /** 0 means that the credential never expires. */
  readonly lifetimeSeconds: number
}

export type AddedCredential = {
  readonly kind: 'done'
  readonly credential: Credential
  readonly text: string
}

/** The swarm table, and the functions that run changes one at a time and commit them to the Raft log. */
type CredentialDependencies = {
  readonly store: Store
  readonly serialize: <T>(change: () => Promise<T>) => Promise<T>
  readonly commit: (entry: Uint8Array) => Promise<ChangeResult>
  /** Returns Unix time in milliseconds. */
  readonly nowMs?: () => number
}

/** Number of random bytes in a token. */
const TOKEN_BYTES = 32
/** Maximum number of tokens. Authentication compares against all of them. */
const MAX_TOKENS = 256
/**
 * Maximum number of credentials per page. A full page takes on the order of ten milliseconds to read and
 * serialize.
 */
const MAX_PAGE_SIZE = 1000
/** Prefix that lets people and secret scanners recognize a leaked token. */
const TOKEN_PREFIX = 'skep_'

export class Credentials {
  private readonly dependencies: CredentialDependencies
  private tokens: { readonly revision: number; readonly all: readonly Credential[] } = {
    revision: -1,
    all: [],
  }

  constructor(dependencies: CredentialDependencies) {
    this.dependencies = dependencies
  }

  list(kind: CredentialKind): readonly Credential[] {
    return listCredentials(this.dependencies.store, kind)
  }

  /**
   * Returns one page of passkeys or client keys, starting at index `slot` of the credential table. Listing
   * all passkeys or keys at once would block the event loop.
   */
  page(kind: 'passkey' | 'key', slot: number, limit = MAX_PAGE_SIZE): CredentialPage {
    return readCredentialPage(this.dependencies.store, kind, slot, Math.min(limit, MAX_PAGE_SIZE))
  }

  /** Returns the credential with this name, or null if there is none. */
  findByName(kind: CredentialKind, name: string): Credential | null {
    return findCredentialByName(this.dependencies.store, kind, normalizeName(name))
  }

  /** Looks up an issued token by its SHA-256 hash. */
  readonly token = (digest: Uint8Array): StoredToken | null => {
    const { store } = this.dependencies
    const revision = credentialsRevision(store)
    if (revision !== this.tokens.revision) this.tokens = { revision, all: listCredentials(store, 'token') }
    return tokenLookup(this.tokens.all)(digest)
  }

  /**
   * Returns the secret text of a passkey or client key, or null if the cluster has no key to derive it from
   * yet.
   */
  secretOf(credential: Credential): string | null {
    const { generation, passkeyKey, clientSecret } = credentialKeys(this.dependencies.store)
    if (credential.kind === 'passkey')
      return passkeyKey && encodePasskey({ ...credential, key: passkeyKey, generation })
    return (
      clientSecret && clientKeyLine({ ...credential, secret: keySecret(clientSecret, credential.number) })
    )
  }

  add({ lifetimeSeconds, ...fields }: CredentialRequest): Promise<AddedCredential | ChangeFailure> {
    const { serialize, commit, nowMs = Date.now } = this.dependencies
    const request = { ...fields, name: normalizeName(fields.name) }
    return serialize(async () => {
      const { kind, name } = request
      const versionError = this.versionError()
      if (versionError !== null) return versionError
      const token = kind === 'token' ? `${TOKEN_PREFIX}${randomBytes(TOKEN_BYTES).toString('base64url')}` : ''
      const createdSeconds = Math.floor(nowMs() / 1000)
      const expirySeconds = lifetimeSeconds === 0 ? 0 : createdSeconds + lifetimeSeconds
      const candidate = { ...request, expirySeconds, ...(token !== '' && { tokenHash: digestOf(token) }) }
      const problem =
        kind === 'token' && name === ROOT_TOKEN_NAME ? ROOT_NAME_RESERVED : validateCredential(candidate)
      if (problem !== null) return { kind: 'invalid', reason: problem }
      if (this.findByName(kind, name) !== null) return nameTakenFailure(kind, name)
      if (kind === 'token' && this.list(kind).length >= MAX_TOKENS)
        return { kind: 'full', reason: `the limit of ${MAX_TOKENS} tokens is reached; revoke unused tokens` }
      const mark = randomBytes(4).readUInt32LE()
      const result = await commit(
        addCredentialEntry({ ...candidate, madeSeconds: createdSeconds, mark, spare: randomBytes(64) }),
      )
      if (result.kind !== 'done') return result
      const credential = this.findByName(kind, name)
      if (credential === null)
        return {
          kind: 'full',
          reason: `the limit of ${MAX_CREDENTIALS} credentials is reached; revoke unused credentials`,
        }
      if (credential.mark !== mark) return nameTakenFailure(kind, name)
      // Adding a credential generates the cluster's keys if there were none.
      return { kind: 'done', credential, text: token === '' ? this.secretOf(credential)! : token }
    })
  }

  revoke(kind: CredentialKind, name: string): Promise<ChangeResult> {
    const { serialize, commit } = this.dependencies
    return serialize(async () =>
      this.findByName(kind, name) === null
        ? notFoundFailure(kind, name)
        : await commit(revokeCredentialEntry({ kind, name: normalizeName(name) })),
    )
  }

  /**
   * Rotates the passkey signing key. Passkeys signed with the previous key stay valid until the next
   * rotation.
   */
  rotate(): Promise<ChangeResult> {
    const { serialize, commit } = this.dependencies
    return serialize(
      async () => this.versionError() ?? (await commit(rotateKeyEntry({ key: randomBytes(32) }))),
    )
  }

  /** Generation of the current passkey signing key. */
  get generation(): number {
    return credentialKeys(this.dependencies.store).generation
  }

  private versionError(): ChangeFailure | null {
    const { clusterVersion } = this.dependencies.store
    return clusterVersion >= CREDENTIALS_MIN_VERSION
      ? null
      : { kind: 'refused', reason: clusterVersionMessage(clusterVersion) }
  }
}

/** Returns a lookup by SHA-256 hash. It compares against every token in constant time. */
export const tokenLookup =
  (tokens: readonly Credential[]) =>
  (digest: Uint8Array): StoredToken | null => {
    const found = tokens.filter(({ tokenHash }) => includesDigest(digest, [tokenHash!]))[0]
    return found === undefined ? null : { ...found, role: found.role! }
  }

/** Normalizes a name to Unicode NFC, so that composed and decomposed forms of é are equal. */
const normalizeName = (name: string): string => name.normalize()

const ROOT_NAME_RESERVED = `the name ${ROOT_TOKEN_NAME} is reserved for tokens derived from the network key; choose another name`

const nameTakenFailure = (kind: CredentialKind, name: string): ChangeFailure => ({
  kind: 'conflict',
  reason: `a ${kind} named ${name} already exists; revoke it first or choose another name`,
})

export const notFoundFailure = (kind: CredentialKind, name: string): ChangeFailure => ({
  kind: 'missing',
  reason: `there is no ${kind} named ${name}`,
})

/** Returns the error message for a feature that needs a higher cluster version. */
export const clusterVersionMessage = (level: number): string =>
  `cluster version ${level} does not support this operation; the cluster version is raised automatically ` +
  'some time after all replicas are upgraded (see skep ctl status)'

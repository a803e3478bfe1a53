// The secrets and expiry times of the torrents' short links. Only this class writes the keys `link/INFOHASH`.

import { hash, randomBytes } from 'node:crypto'
import type { StateDatabase } from '../../storage/database/database.ts'
import { put, type ValueOf } from '../../storage/schema/keys.ts'
import { saveChanges } from './save.ts'

const SECRET_BYTES = 16

/** `expiresAt` is Unix time in milliseconds. */
type Link = ValueOf<'link'>

/** A change applies at once. Its promise rejects with an `impossible` error if it is not saved yet. */
export class LinkSecrets {
  private readonly database: StateDatabase
  private readonly linksByInfoHash = new Map<string, Link>()
  /** The keys are hashes, so the time of a lookup discloses nothing about a secret. */
  private readonly infoHashesByDigest = new Map<string, string>()

  constructor(database: StateDatabase) {
    this.database = database
  }

  load(): Promise<void> {
    return this.database.forEach('link', (link, infoHash) => this.remember(infoHash, link))
  }

  /** Returns null if the torrent has no link, or if it has expired. */
  secretOf(infoHash: string): string | null {
    return this.validLinkOf(infoHash)?.secret ?? null
  }

  expiryOf(infoHash: string): number | undefined {
    return this.validLinkOf(infoHash)?.expiresAt
  }

  infoHashOf(secret: string): string | null {
    const infoHash = this.infoHashesByDigest.get(hash('sha256', secret)) ?? ''
    return this.validLinkOf(infoHash) ? infoHash : null
  }

  /** Returns the info-hashes whose links have expired and are not revoked yet. */
  listExpired(): string[] {
    return [...this.linksByInfoHash.keys().filter((infoHash) => !this.validLinkOf(infoHash))]
  }

  /** Gives the torrent a secret, unless it has one. Null removes the expiry, and undefined keeps it. */
  create(infoHash: string, expiresAt: number | null | undefined = this.expiryOf(infoHash)): Promise<void> {
    const secret = this.secretOf(infoHash) ?? randomBytes(SECRET_BYTES).toString('base64url')
    return this.set(infoHash, { secret, expiresAt: expiresAt ?? undefined })
  }

  set(infoHash: string, link: Link): Promise<void> {
    this.forget(infoHash)
    this.remember(infoHash, link)
    return saveChanges(this.database, [put(`link/${infoHash}`, link)])
  }

  revoke(infoHash: string): Promise<void> {
    this.forget(infoHash)
    return saveChanges(this.database, [put(`link/${infoHash}`, null)])
  }

  /** Forgets the secret of a torrent whose keys are being deleted. */
  forget(infoHash: string): void {
    const link = this.linksByInfoHash.get(infoHash)
    if (link) this.infoHashesByDigest.delete(hash('sha256', link.secret))
    this.linksByInfoHash.delete(infoHash)
  }

  private validLinkOf(infoHash: string): Link | undefined {
    const link = this.linksByInfoHash.get(infoHash)
    return link?.expiresAt !== undefined && link.expiresAt <= Date.now() ? undefined : link
  }

  private remember(infoHash: string, link: Link): void {
    this.linksByInfoHash.set(infoHash, link)
    this.infoHashesByDigest.set(hash('sha256', link.secret), infoHash)
  }
}

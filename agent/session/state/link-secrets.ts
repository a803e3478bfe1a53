// The secrets of the torrents' short links. Only this class writes the keys `link/INFOHASH`.

import { hash, randomBytes } from 'node:crypto'
import type { StateDatabase } from '../../storage/database/database.ts'
import { put } from '../../storage/schema/keys.ts'
import { saveChanges } from './save.ts'

const SECRET_BYTES = 16

/** A change applies at once. Its promise rejects with an `impossible` error if it is not saved yet. */
export class LinkSecrets {
  private readonly database: StateDatabase
  private readonly secretsByInfoHash = new Map<string, string>()
  /** The keys are hashes, so the time of a lookup discloses nothing about a secret. */
  private readonly infoHashesByDigest = new Map<string, string>()

  constructor(database: StateDatabase) {
    this.database = database
  }

  load(): Promise<void> {
    return this.database.forEach('link', ({ secret }, infoHash) => this.remember(infoHash, secret))
  }

  secretOf(infoHash: string): string | null {
    return this.secretsByInfoHash.get(infoHash) ?? null
  }

  infoHashOf(secret: string): string | null {
    return this.infoHashesByDigest.get(hash('sha256', secret)) ?? null
  }

  /** Gives the torrent a secret, unless it has one. */
  create(infoHash: string): Promise<void> {
    return this.set(infoHash, this.secretOf(infoHash) ?? randomBytes(SECRET_BYTES).toString('base64url'))
  }

  set(infoHash: string, secret: string): Promise<void> {
    this.remember(infoHash, secret)
    return saveChanges(this.database, [put(`link/${infoHash}`, { secret })])
  }

  revoke(infoHash: string): Promise<void> {
    this.forget(infoHash)
    return saveChanges(this.database, [put(`link/${infoHash}`, null)])
  }

  /** Forgets the secret of a torrent whose keys are being deleted. */
  forget(infoHash: string): void {
    const secret = this.secretOf(infoHash)
    if (secret !== null) this.infoHashesByDigest.delete(hash('sha256', secret))
    this.secretsByInfoHash.delete(infoHash)
  }

  private remember(infoHash: string, secret: string): void {
    this.secretsByInfoHash.set(infoHash, secret)
    this.infoHashesByDigest.set(hash('sha256', secret), infoHash)
  }
}

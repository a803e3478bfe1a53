// Write tokens for `get_peers` (BEP 5). A token allows `announce_peer` from the same address and for the same
// infohash for 5 to 10 minutes. The only state is the current and the previous secret.

import { hash } from 'node:crypto'
import { addressBytes } from '@skep/wire/bittorrent/dht.ts'

const SECRET_ROTATION_INTERVAL_MS = 5 * 60_000
const SECRET_BYTES = 16
const TOKEN_BYTES = 8

export class AnnounceTokenIssuer {
  private readonly randomBytes: (bytes: number) => Uint8Array
  private currentSecret: Uint8Array
  private previousSecret: Uint8Array
  private rotatedAtMs: number

  constructor(random: (bytes: number) => Uint8Array, now: number) {
    this.randomBytes = random
    this.currentSecret = random(SECRET_BYTES)
    this.previousSecret = random(SECRET_BYTES)
    this.rotatedAtMs = now
  }

  /** Rotates the secrets if due. Must be called before issuing or checking a token. */
  private rotateSecretsIfDue(now: number): void {
    const rotations = Math.floor((now - this.rotatedAtMs) / SECRET_ROTATION_INTERVAL_MS)
    for (let rotation = 0; rotation < Math.min(rotations, 2); rotation++) {
      this.previousSecret = this.currentSecret
      this.currentSecret = this.randomBytes(SECRET_BYTES)
    }
    this.rotatedAtMs += rotations * SECRET_ROTATION_INTERVAL_MS
  }

  issueToken(address: string, infoHash: Uint8Array, now: number): Uint8Array {
    this.rotateSecretsIfDue(now)
    return computeToken(this.currentSecret, address, infoHash)
  }

  isValidToken(presented: Uint8Array, address: string, infoHash: Uint8Array, now: number): boolean {
    this.rotateSecretsIfDue(now)
    return [this.currentSecret, this.previousSecret].some(
      (secret) => Buffer.compare(computeToken(secret, address, infoHash), presented) === 0,
    )
  }
}

function computeToken(secret: Uint8Array, address: string, infoHash: Uint8Array): Uint8Array {
  return hash('sha256', Buffer.concat([secret, addressBytes(address), infoHash]), 'buffer').subarray(
    0,
    TOKEN_BYTES,
  )
}

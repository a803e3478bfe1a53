// Derives from the network key a dedicated AES-256-GCM key for sidecar announcements. A nonce is a random
// 64-bit session ID and a 32-bit counter, so nonces do not repeat.

import { createCipheriv, createDecipheriv, hkdfSync } from 'node:crypto'
import type { SealingKey } from '@skep/wire/tracker/neighbor.ts'

const CIPHER = 'aes-256-gcm'
const GCM_AUTH_TAG_BYTES = 16

export function deriveSidecarKey(networkKey: string): SealingKey {
  const derive = (label: string, bytes: number): Buffer =>
    Buffer.from(hkdfSync('sha256', networkKey, '', label, bytes))
  const key = derive('skep multicast key v1', 32)
  return {
    name: derive('skep multicast key name v1', 4).toString('hex'),
    seal(nonce, head, body) {
      const cipher = createCipheriv(CIPHER, key, nonce, { authTagLength: GCM_AUTH_TAG_BYTES }).setAAD(head)
      return Buffer.concat([cipher.update(body), cipher.final(), cipher.getAuthTag()])
    },
    open(nonce, head, sealed) {
      const at = sealed.length - GCM_AUTH_TAG_BYTES
      const decipher = createDecipheriv(CIPHER, key, nonce, { authTagLength: GCM_AUTH_TAG_BYTES }).setAAD(
        head,
      )
      decipher.setAuthTag(sealed.subarray(at))
      try {
        return Buffer.concat([decipher.update(sealed.subarray(0, at)), decipher.final()])
      } catch {
        return null
      }
    },
  }
}

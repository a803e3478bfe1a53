// TLS 1.3 with a pre-shared key (PSK), for programs that share a secret and so need no certificate. ECDHE
// provides forward secrecy.

import { hkdfSync } from 'node:crypto'
import type { ConnectionOptions } from 'node:tls'

export type Psk = {
  /** The PSK identity, sent in plaintext. It is a hash that does not reveal the key. */
  readonly identity: string
  readonly key: Buffer
}

export const PSK_TLS_OPTIONS = {
  minVersion: 'TLSv1.3',
  maxVersion: 'TLSv1.3',
  // TLS 1.3 uses SHA-256 for an external PSK that specifies no hash.
  ciphers: 'TLS_AES_128_GCM_SHA256',
} as const

/** Derives a 32-byte PSK and its identity with HKDF-SHA-256, from a network key or an agent's token. */
export function derivePsk(secret: string, server: 'replica' | 'agent' = 'replica'): Psk {
  const derive = (what: string, bytes: number) =>
    Buffer.from(hkdfSync('sha256', secret, '', `skep ${server} ${what} v1`, bytes))
  return { identity: `skep-${derive('key name', 12).toString('hex')}`, key: derive('key', 32) }
}

/** Returns options for `tls.connect`. No CA is trusted, so only the key can authenticate the server. */
export function pskConnectOptions({ key, identity }: Psk): ConnectionOptions {
  return {
    ...PSK_TLS_OPTIONS,
    ca: [],
    rejectUnauthorized: true,
    pskCallback: () => ({ psk: key, identity }),
    checkServerIdentity: () => new Error('the peer presented a certificate instead of the shared key'),
  }
}

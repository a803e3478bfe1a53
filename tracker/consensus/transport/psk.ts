// Authenticates replicas with TLS 1.3 and a pre-shared key (PSK) derived from the network key. The PSK
// identity names the key, so several keys can be valid at once. ECDHE provides forward secrecy. Certificates
// and older TLS versions are rejected.
//
// To rotate without downtime, add the new key as the second line everywhere, then make it the first
// everywhere, then remove the old one. Connections that use a removed key are closed and redialed. A replica
// dials with its first key and falls back to the next.
//
// Session resumption is disabled, because a session ticket would keep working after its key was removed.

import { constants, hkdfSync } from 'node:crypto'
import type { Socket } from 'node:net'
import type { TLSSocket, ConnectionOptions as TlsConnectOptions, TlsOptions } from 'node:tls'
import { FRAME_FORMAT_VERSION } from './frames/frame.ts'

export type Psk = {
  /** The PSK identity, sent in plaintext. It is a hash that does not reveal the key. */
  readonly identity: string
  readonly key: Buffer
}

/** Maximum number of keys that are valid at once. */
export const MAX_NETWORK_KEYS = 8
/** TLS 1.3 uses SHA-256 for an external PSK that specifies no hash. */
const PSK_TLS_CIPHER_SUITE = 'TLS_AES_128_GCM_SHA256'

/** Derives the 32-byte PSK and its identity from a network key, with HKDF-SHA-256. */
export function derivePsk(networkKey: string): Psk {
  return {
    identity: `skep-${Buffer.from(hkdfSync('sha256', networkKey, '', 'skep replica key name v1', 12)).toString('hex')}`,
    key: Buffer.from(hkdfSync('sha256', networkKey, '', 'skep replica key v1', 32)),
  }
}

/** The network keys that a replica accepts, and the connections that each of them authenticated. */
export class NetworkKeys {
  /** At least one key, the primary one first. */
  private accepted: readonly Psk[]
  private readonly identityBySocket = new Map<Socket, string>()

  constructor(keys: readonly string[]) {
    this.accepted = keys.map(derivePsk)
  }

  /** Changes the accepted keys. When it returns, no connection of a removed key can send or receive. */
  replace(keys: readonly string[]): void {
    this.accepted = keys.map(derivePsk)
    for (const [socket, identity] of this.identityBySocket) this.closeIfRemoved(socket, identity)
  }

  /** The key that a dial tries first. */
  get primary(): Psk {
    return this.accepted[0]!
  }

  /** Returns the key to try after the peer has rejected `key`, if there is another. */
  after(key: Psk): Psk | undefined {
    return this.accepted[this.accepted.indexOf(key) + 1]
  }

  find(identity: string): Psk | undefined {
    return this.accepted.find((key) => key.identity === identity)
  }

  /** Destroys the socket with an error as soon as its key is not accepted, which may be now. */
  closeOnRemoval(socket: Socket, identity: string): void {
    this.identityBySocket.set(socket, identity)
    socket.once('close', () => this.identityBySocket.delete(socket))
    this.closeIfRemoved(socket, identity)
  }

  private closeIfRemoved(socket: Socket, identity: string): void {
    if (this.find(identity) === undefined) socket.destroy(new Error(KEY_REMOVED_MESSAGE))
  }
}

export const KEY_REMOVED_MESSAGE = 'the network key of the connection was removed'

const COMMON_TLS_OPTIONS = {
  minVersion: 'TLSv1.3',
  maxVersion: 'TLSv1.3',
  ciphers: PSK_TLS_CIPHER_SUITE,
  ALPNProtocols: [`skep/${FRAME_FORMAT_VERSION}`],
} as const

/** The PSK identity that each incoming connection presented. */
const pskIdentityBySocket = new WeakMap<object, string>()

/** Returns the PSK identity that a client presented, valid or not, or '' if it presented none. */
export function presentedPskIdentity(socket: object): string {
  return pskIdentityBySocket.get(socket) ?? ''
}

/** Returns options for `tls.createServer`. */
export function pskServerOptions(keys: NetworkKeys): TlsOptions {
  return {
    ...COMMON_TLS_OPTIONS,
    secureOptions: constants.SSL_OP_NO_TICKET,
    pskCallback: (socket: TLSSocket, identity: string) => {
      pskIdentityBySocket.set(socket, identity)
      return keys.find(identity)?.key ?? null
    },
  }
}

/**
 * Returns options for `tls.connect`. No CA is trusted, so only the key can authenticate the server. `name` is
 * the dialing replica's. It is sent in plaintext as SNI, so that a server that rejects the key can name the
 * client.
 */
export function pskClientOptions(psk: Psk, name = ''): TlsConnectOptions {
  return {
    ...COMMON_TLS_OPTIONS,
    ...(name === '' ? {} : { servername: name }),
    ca: [],
    pskCallback: () => ({ psk: psk.key, identity: psk.identity }),
    checkServerIdentity: () => new Error('the peer presented a certificate instead of the network key'),
  }
}

/** Returns true if the handshake used the PSK. Otherwise TLS 1.3 has fallen back to certificates. */
export function didHandshakeUsePsk(socket: TLSSocket): boolean {
  return socket.isSessionReused()
}

const WRONG_KEY_ERROR_CODES = new Set([
  'ERR_SSL_BINDER_DOES_NOT_VERIFY',
  'ERR_SSL_TLSV1_ALERT_DECRYPT_ERROR',
  'ERR_SSL_NO_SUITABLE_SIGNATURE_ALGORITHM',
  'ERR_SSL_NO_SHARED_CIPHER',
])

/** Returns true if a handshake error, on either side, means that the keys differ. */
export function isWrongNetworkKeyError(error: unknown): boolean {
  const code = (error as NodeJS.ErrnoException | null)?.code
  return (
    typeof code === 'string' && (WRONG_KEY_ERROR_CODES.has(code) || code.endsWith('ALERT_HANDSHAKE_FAILURE'))
  )
}

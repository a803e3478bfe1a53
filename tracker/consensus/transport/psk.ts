// Authenticates replicas with TLS 1.3 and a pre-shared key (PSK) derived from the network key. The PSK
// identity names the key, so several keys can be valid at once. Certificates and older TLS versions are
// rejected.
//
// To rotate without downtime, add the new key as the second line everywhere, then make it the first
// everywhere, then remove the old one. Connections that use a removed key are closed and redialed. A replica
// dials with its first key and falls back to the next.
//
// Session resumption is disabled, because a session ticket would keep working after its key was removed.

import { constants } from 'node:crypto'
import type { Socket } from 'node:net'
import type { TLSSocket, ConnectionOptions as TlsConnectOptions, TlsOptions } from 'node:tls'
import { derivePsk, PSK_TLS_OPTIONS, type Psk, pskConnectOptions } from '@skep/runtime/tls/psk.ts'
import { FRAME_FORMAT_VERSION } from './frames/frame.ts'

/** Maximum number of keys that are valid at once. */
export const MAX_NETWORK_KEYS = 8

/** The network keys that a replica accepts, and the connections that each of them authenticated. */
export class NetworkKeys {
  /** At least one key, the primary one first. */
  private accepted: readonly Psk[]
  private readonly identityBySocket = new Map<Socket, string>()

  constructor(keys: readonly string[]) {
    this.accepted = keys.map((key) => derivePsk(key))
  }

  /** Changes the accepted keys. When it returns, no connection of a removed key can send or receive. */
  replace(keys: readonly string[]): void {
    this.accepted = keys.map((key) => derivePsk(key))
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

const ALPN_PROTOCOLS = [`skep/${FRAME_FORMAT_VERSION}`]

/** The PSK identity that each incoming connection presented. */
const pskIdentityBySocket = new WeakMap<object, string>()

/** Returns the PSK identity that a client presented, valid or not, or '' if it presented none. */
export function presentedPskIdentity(socket: object): string {
  return pskIdentityBySocket.get(socket) ?? ''
}

/** Returns options for `tls.createServer`. */
export function pskServerOptions(keys: NetworkKeys): TlsOptions {
  return {
    ...PSK_TLS_OPTIONS,
    ALPNProtocols: ALPN_PROTOCOLS,
    secureOptions: constants.SSL_OP_NO_TICKET,
    pskCallback: (socket: TLSSocket, identity: string) => {
      pskIdentityBySocket.set(socket, identity)
      return keys.find(identity)?.key ?? null
    },
  }
}

/**
 * Returns options for `tls.connect`. `name` is the dialing replica's. It is sent in plaintext as SNI, so that
 * a server that rejects the key can name the client.
 */
export function pskClientOptions(psk: Psk, name = ''): TlsConnectOptions {
  return {
    ...pskConnectOptions(psk),
    ALPNProtocols: ALPN_PROTOCOLS,
    ...(name !== '' && { servername: name }),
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

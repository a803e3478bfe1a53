// The messages and shared counters between the main thread and a TLS worker.

import type { Certificate } from '@skep/runtime/tls/certificates.ts'

/** Indexes into the Int32Array that is the worker's `workerData`. Only the worker writes it. */
export const ADOPTED_COUNT = 0
export const CLOSED_COUNT = 1

/** Once the worker has counted a connection as adopted, it owns both descriptors. */
export type LentConnection = {
  readonly clientFd: number
  /** One end of a socket pair, whose other end the main thread reads and writes in plaintext. */
  readonly plaintextFd: number
  /** The bytes already read from the client, one per character. */
  readonly hello: string
}

export type TlsCommand =
  | { readonly kind: 'connections'; readonly connections: readonly LentConnection[] }
  | { readonly kind: 'certificate'; readonly pem: Certificate['pem'] }
  /** Asks for `flushed` once the input that has arrived so far is passed on. */
  | { readonly kind: 'flush' }

export type TlsEvent = 'ready' | 'flushed' | 'handshake failed'

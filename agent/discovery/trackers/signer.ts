// Signs tracker requests with the agent's client key (lib/wire/crypto/signing.ts). The key itself is never
// sent. The caller decides which trackers get signatures.

import { createHmac, randomBytes } from 'node:crypto'
import {
  type ClientKey,
  type Hmac,
  NONCE_LENGTH,
  type SigningParams,
  signedHeaders,
  signedTarget,
  signedUrlData,
} from '@skep/wire/crypto/signing.ts'

const hmac: Hmac = (key, data) => createHmac('sha256', key).update(data).digest()

export class TrackerRequestSigner {
  private readonly clientKey: ClientKey
  /** Returns Unix time in milliseconds. */
  private readonly now: () => number

  /** True to also sign for trackers of private torrents that the user has not configured. */
  readonly signsForPrivateTorrents: boolean

  constructor(key: ClientKey, forPrivate = true, now: () => number = Date.now) {
    this.clientKey = key
    this.signsForPrivateTorrents = forPrivate
    this.now = now
  }

  private newSigningParams(): SigningParams {
    const nonce = randomBytes(NONCE_LENGTH).toString('base64url').slice(0, NONCE_LENGTH)
    return { hmac, atSeconds: Math.floor(this.now() / 1000), nonce }
  }

  /**
   * Returns the signed URL data (BEP 41) of a UDP announce. `announce` is the part of the packet that
   * precedes it.
   */
  signUdpUrlData(announce: Uint8Array, target: string): string {
    return signedUrlData(this.clientKey, announce, target, hmac)
  }

  /** Signs an HTTP announce or scrape URL, which must have a query and no fragment. */
  signUrl(url: string): string {
    const { href, pathname, search } = new URL(url)
    const target = pathname + search
    return (
      href.slice(0, href.length - target.length) +
      signedTarget(this.clientKey, target, this.newSigningParams())
    )
  }

  /** Returns the signature headers for a gRPC/Connect API call. */
  signatureHeaders(path: string, body: Uint8Array): Record<string, string> {
    return signedHeaders(this.clientKey, path, body, this.newSigningParams())
  }
}

// Access control for the control port. Requests need a bearer token, and `Host` and `Origin` are checked to
// block cross-site requests and DNS rebinding. Media URLs instead carry a time-limited signature for a single
// file. Secrets are compared in constant time.

import { createHmac, randomBytes } from 'node:crypto'
import { isIP } from 'node:net'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { PROTOCOL, tokenSubprotocol } from '@skep/wire/agent/control-socket.ts'
import type { DeviceRegistry, Principal } from './devices.ts'
import { secretsEqual } from './secrets.ts'

/**
 * Lifetime of a signed media URL, in milliseconds. It is long because a player requests further ranges when a
 * paused video resumes.
 */
const MEDIA_URL_TTL_MS = 12 * 3600_000

/** The local user: any program that can read the token from the agent's data directory. */
export const LOCAL_USER_PRINCIPAL: Principal = {
  deviceName: null,
  revokedSignal: new AbortController().signal,
}

export type MediaFileRef = { readonly infoHash: string; readonly fileIndex: number }

export class AccessControl {
  private readonly localUserToken: string
  private readonly pairedDevices: DeviceRegistry
  private readonly allowedHostNames: readonly string[]
  private readonly allowedOrigins: readonly string[]
  /**
   * The HMAC key that signs media URLs. It is generated per process, so the URLs become invalid on restart.
   */
  private readonly mediaUrlSigningKey = randomBytes(32)

  /**
   * `names` lists the lowercase host names to accept in addition to IP addresses and `localhost`. `origins`
   * lists the other web UIs that may call this agent.
   */
  constructor(token: string, names: readonly string[], origins: readonly string[], devices: DeviceRegistry) {
    this.localUserToken = token
    this.pairedDevices = devices
    this.allowedHostNames = names
    this.allowedOrigins = origins.map((url) => new URL(url).origin)
  }

  /**
   * Checks the `Host` and `Origin` headers. Returns the reason for rejecting the request, or null if it is
   * allowed. An unknown host name indicates DNS rebinding, which is not possible with an IP address.
   * `Origin`, if present, must match `Host` or be allowed.
   */
  findOriginViolation(host: string | undefined, origin: string | undefined): string | null {
    const hostUrl = URL.parse(`http://${host ?? ''}`)
    if (hostUrl === null || !this.isAllowedHost(hostUrl.hostname))
      return `host name "${host ?? ''}" is not allowed: use an IP address or localhost, or add the name to ${agentOptionName('control-names')}`
    if (
      origin !== undefined &&
      URL.parse(origin)?.host !== hostUrl.host &&
      !this.allowedOrigins.includes(origin)
    )
      return `cross-origin requests from ${origin} are not allowed: add that origin to ${agentOptionName('control-origins')}`
    return null
  }

  private isAllowedHost(name: string): boolean {
    return (
      isIP(name.replace(/^\[(.*)\]$/, '$1')) !== 0 ||
      name === 'localhost' ||
      this.allowedHostNames.includes(name)
    )
  }

  /**
   * Authenticates a WebSocket by its `Sec-WebSocket-Protocol` header, which must list `PROTOCOL`
   * followed by the token. Returns null if the header is malformed or the token is unknown.
   */
  authenticateWebSocket(protocols: string | undefined): Principal | null {
    const [first, second = '', ...more] = (protocols ?? '').split(',').map((one) => one.trim())
    const prefix = tokenSubprotocol('')
    if (first !== PROTOCOL || more.length > 0 || !second.startsWith(prefix)) return null
    return this.findPrincipalByToken(second.slice(prefix.length))
  }

  /** Authenticates a request by its `Authorization: Bearer` header. Returns null if the token is unknown. */
  authenticateBearer(authorization: string | undefined): Principal | null {
    return this.findPrincipalByToken(/^Bearer +(\S+)$/i.exec(authorization ?? '')?.[1] ?? '')
  }

  /** Returns the user or device that has this token, or null if there is none. */
  findPrincipalByToken(token: string): Principal | null {
    return secretsEqual(token, this.localUserToken)
      ? LOCAL_USER_PRINCIPAL
      : this.pairedDevices.findPrincipal(token)
  }

  /** Returns the signature for a media URL and its expiry time in Unix milliseconds. */
  signMediaUrl(
    { infoHash, fileIndex }: MediaFileRef,
    principal: Principal,
    nowMs: number,
  ): { signature: string; expiresAt: number } {
    const expiresAt = nowMs + MEDIA_URL_TTL_MS
    return { signature: this.computeMediaSignature({ infoHash, fileIndex }, expiresAt, principal), expiresAt }
  }

  /**
   * Verifies a media signature and returns the user or device it was issued to. Returns null if it is invalid
   * or expired, or if the device has been revoked.
   */
  verifyMediaSignature(
    fileRef: MediaFileRef,
    expiresAt: number,
    signature: string,
    nowMs: number,
  ): Principal | null {
    if (nowMs >= expiresAt) return null
    for (const principal of [LOCAL_USER_PRINCIPAL, ...this.pairedDevices.principals()])
      if (secretsEqual(signature, this.computeMediaSignature(fileRef, expiresAt, principal))) return principal
    return null
  }

  private computeMediaSignature(
    { infoHash, fileIndex }: MediaFileRef,
    expiresAt: number,
    { deviceName }: Principal,
  ): string {
    return createHmac('sha256', this.mediaUrlSigningKey)
      .update(JSON.stringify([infoHash, fileIndex, expiresAt, deviceName]))
      .digest('base64url')
  }
}

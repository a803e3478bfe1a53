// Who may speak to the control port: whoever has the token, and no page of a stranger, whatever its name says
// (DNS rebinding). Media have a signature of their own, for one file and a while. Refuses: to compare secrets
// in a time that tells of them.

import { createHmac, randomBytes } from 'node:crypto'
import { isIP } from 'node:net'
import { PROTOCOL, tokenProtocol } from '@skep/wire/control-socket.ts'
import type { Devices, Holder } from './devices.ts'
import { same } from './secrets.ts'

/**
 * A media URL may be begun for so long, milliseconds; players ask for further ranges of a film that is
 * paused.
 */
const MEDIA_MS = 12 * 3600_000

/** Programs of the agent's own user: whoever can read its data folder. */
export const USER: Holder = { device: null, revoked: new AbortController().signal }

export type MediaPlace = { readonly infoHash: string; readonly file: number }

export class Access {
  private readonly token: string
  private readonly devices: Devices
  private readonly names: readonly string[]
  /** Of this process: URLs end with it. */
  private readonly mediaKey = randomBytes(32)

  /**
   * `names`: host names, in small letters, under which it may be asked beside its addresses and `localhost`.
   */
  constructor(token: string, names: readonly string[], devices: Devices) {
    this.token = token
    this.devices = devices
    this.names = names
  }

  /**
   * Why a request is no business of ours; null: it may go on. A name in `Host` that is not ours belongs to a
   * page that had its own name lead here; no name can do that to an address. `Origin` is the page that asks,
   * where a browser does.
   */
  strange(host: string | undefined, origin: string | undefined): string | null {
    const asked = URL.parse(`http://${host ?? ''}`)
    if (asked === null || !this.isOurs(asked.hostname))
      return `host name "${host ?? ''}" is not allowed: use an IP address or localhost, or add the name to --control-names`
    if (origin !== undefined && URL.parse(origin)?.host !== asked.host)
      return `cross-origin requests from ${origin} are not allowed`
    return null
  }

  private isOurs(name: string): boolean {
    return isIP(name.replace(/^\[(.*)\]$/, '$1')) !== 0 || name === 'localhost' || this.names.includes(name)
  }

  /**
   * Whose token it is; null: nobody's. `protocols`: the header `Sec-WebSocket-Protocol`, which begins with
   * `spoken`.
   */
  holder(protocols: string | undefined, spoken = PROTOCOL): Holder | null {
    const [first, second = '', ...more] = (protocols ?? '').split(',').map((one) => one.trim())
    const before = tokenProtocol('')
    if (first !== spoken || more.length > 0 || !second.startsWith(before)) return null
    return this.holderOf(second.slice(before.length))
  }

  /** The same by the header `Authorization`. */
  bearer(authorization: string | undefined): Holder | null {
    return this.holderOf(/^Bearer +(\S+)$/i.exec(authorization ?? '')?.[1] ?? '')
  }

  private holderOf(token: string): Holder | null {
    return same(token, this.token) ? USER : this.devices.find(token)
  }

  /** What a media URL needs to be let in, and until when, milliseconds since 1970. */
  signMedia(
    { infoHash, file }: MediaPlace,
    holder: Holder,
    nowMs: number,
  ): { signature: string; expiresAt: number } {
    const expiresAt = nowMs + MEDIA_MS
    return { signature: this.signature({ infoHash, file }, expiresAt, holder), expiresAt }
  }

  /** For whom it was signed, if that one may still command; null: for nobody, or no longer. */
  signedFor(place: MediaPlace, expiresAt: number, signature: string, nowMs: number): Holder | null {
    if (nowMs >= expiresAt) return null
    for (const holder of [USER, ...this.devices.holders()])
      if (same(signature, this.signature(place, expiresAt, holder))) return holder
    return null
  }

  private signature({ infoHash, file }: MediaPlace, expiresAt: number, { device }: Holder): string {
    return createHmac('sha256', this.mediaKey)
      .update(JSON.stringify([infoHash, file, expiresAt, device]))
      .digest('base64url')
  }
}

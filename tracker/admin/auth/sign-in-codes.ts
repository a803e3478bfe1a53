// Codes that sign a user of the web UI in at one replica, once and for a short time. A code is the user's
// token, encrypted under a key that is derived from the network key. So the replica that redeems it needs
// neither the replica that issued it nor a quorum.

import { createCipheriv, createDecipheriv, hkdfSync, randomBytes } from 'node:crypto'
import type { TokenAuthenticator } from './tokens.ts'

/** The web UI gets its codes before an incident, so this is how long its links then sign the user in. */
export const SIGN_IN_CODE_LIFETIME_MS = 10 * 60_000
/** A replica remembers this many redeemed codes of each token. */
const MAX_REDEEMED_CODES_PER_TOKEN = 64
const CIPHER = 'aes-256-gcm'
const [KEY_BYTES, NONCE_BYTES, TAG_BYTES] = [32, 12, 16]

type CodeContent = { readonly token: string; readonly expiresAtMs: number }

export class SignInCodes {
  private readonly networkKeys: { readonly keys: readonly string[] }
  private readonly tokens: Pick<TokenAuthenticator, 'authenticate' | 'canJudge'>
  private readonly redeemedNoncesByTokenName = new Map<string, string[]>()

  /** The first of the network keys is the active one. */
  constructor(networkKeys: SignInCodes['networkKeys'], tokens: SignInCodes['tokens']) {
    this.networkKeys = networkKeys
    this.tokens = tokens
  }

  /** Returns a code in base64url that only the replica named `replica` accepts. */
  issue(token: string, replica: string, nowMs: number): string {
    const nonce = randomBytes(NONCE_BYTES)
    const cipher = createCipheriv(CIPHER, deriveKey(this.networkKeys.keys[0]!), nonce)
    const content: CodeContent = { token, expiresAtMs: nowMs + SIGN_IN_CODE_LIFETIME_MS }
    cipher.setAAD(Buffer.from(replica))
    const encrypted = [cipher.update(JSON.stringify(content)), cipher.final()]
    return Buffer.concat([nonce, ...encrypted, cipher.getAuthTag()]).toString('base64url')
  }

  /** Waits until `redeem` can judge the code's token (see `TokenAuthenticator.canJudge`). */
  canJudge(code: string, replica: string, address: string): Promise<boolean> {
    return this.tokens.canJudge(this.contentOf(Buffer.from(code, 'base64url'), replica)?.token ?? '', address)
  }

  /**
   * Returns the token of a code. Returns null if the code is not for `replica`, has expired or was already
   * redeemed, or if its token is no longer valid.
   */
  redeem(code: string, replica: string, nowMs: number): string | null {
    const bytes = Buffer.from(code, 'base64url')
    const content = this.contentOf(bytes, replica)
    if (content === undefined || content.expiresAtMs <= nowMs) return null
    const name = this.tokens.authenticate(content.token)?.caller.name
    if (name === undefined) return null
    const nonce = bytes.toString('hex', 0, NONCE_BYTES)
    const redeemed = this.redeemedNoncesByTokenName.get(name) ?? []
    if (redeemed.includes(nonce)) return null
    this.redeemedNoncesByTokenName.set(name, [...redeemed, nonce].slice(-MAX_REDEEMED_CODES_PER_TOKEN))
    return content.token
  }

  private contentOf(code: Buffer, replica: string): CodeContent | undefined {
    return this.networkKeys.keys.flatMap((key) => decrypt(code, key, replica) ?? [])[0]
  }
}

function deriveKey(networkKey: string): Uint8Array {
  return new Uint8Array(hkdfSync('sha256', networkKey, '', 'skep sign-in code v1', KEY_BYTES))
}

/** Returns null unless the bytes were encrypted with this network key and for this replica. */
function decrypt(bytes: Buffer, networkKey: string, replica: string): CodeContent | null {
  if (bytes.length <= NONCE_BYTES + TAG_BYTES) return null
  const decipher = createDecipheriv(CIPHER, deriveKey(networkKey), bytes.subarray(0, NONCE_BYTES))
  decipher.setAAD(Buffer.from(replica)).setAuthTag(bytes.subarray(-TAG_BYTES))
  const text = decipher.update(bytes.subarray(NONCE_BYTES, -TAG_BYTES)).toString()
  try {
    decipher.final()
  } catch {
    return null
  }
  return JSON.parse(text) as CodeContent
}

// A minimal certificate authority that writes X.509 v3 certificates (RFC 5280) with P-256 keys. node:crypto
// can parse and sign, but cannot create certificates. Only one certificate profile is supported; use a real
// CA for anything else.

import {
  createHash,
  createPrivateKey,
  generateKeyPairSync,
  type KeyObject,
  randomBytes,
  sign,
  X509Certificate,
} from 'node:crypto'
import { isIP } from 'node:net'

/** A certificate and its private key, both in PEM. */
export type KeyPair = { readonly cert: string; readonly key: string }

export type IssueOptions = {
  /** DNS names and IP addresses. The first is also the common name. */
  readonly names: readonly string[]
  readonly days: number
  /** Start of validity in Unix milliseconds. The default is one hour ago, to allow for clock skew. */
  readonly notBeforeMs?: number
}

/** A CA for tests and `skep ctl certs`. Anyone with its key can issue certificates that its users trust. */
export class CertificateAuthority {
  readonly pair: KeyPair
  private readonly key: KeyObject
  private readonly cert: X509Certificate

  /** Throws unless `pair` is a CA certificate with its matching P-256 key. */
  constructor(pair: KeyPair) {
    this.pair = pair
    this.key = createPrivateKey(pair.key)
    this.cert = new X509Certificate(pair.cert)
    const curve = this.key.asymmetricKeyDetails?.namedCurve
    if (!this.cert.ca || !this.cert.checkPrivateKey(this.key) || curve !== 'prime256v1')
      throw new Error('the certificate is not a P-256 CA certificate for this key')
  }

  /** Issues a certificate for both server and client authentication, since replicas need both. */
  issue({ names, days, notBeforeMs = Date.now() - HOUR_MS }: IssueOptions): KeyPair {
    const { publicKey, privateKey } = newKeys()
    const issuer = extractSubject(this.cert.raw)
    const extensions = [
      derExtension(OID_BASIC_CONSTRAINTS, true, derSequence()),
      derExtension(OID_KEY_USAGE, true, USAGE_DIGITAL_SIGNATURE),
      derExtension(
        OID_EXTENDED_KEY_USAGE,
        false,
        derSequence(derOid(OID_SERVER_AUTH), derOid(OID_CLIENT_AUTH)),
      ),
      derExtension(OID_SUBJECT_ALT_NAME, false, derSequence(...names.map(subjectAltName))),
      derExtension(
        OID_AUTHORITY_KEY_ID,
        false,
        derSequence(derElement(0x80, keyIdentifier(this.cert.publicKey))),
      ),
    ]
    const validity = [notBeforeMs, notBeforeMs + days * DAY_MS] as const
    return signCertificate(
      { issuer, subject: derCommonName(names[0]!), validity, publicKey, extensions },
      this.key,
      privateKey,
    )
  }
}

/** Creates a self-signed CA with the common name `name`. Install `pair.cert` to trust it. */
export function createCertificateAuthority(
  name: string,
  days: number,
  from = Date.now() - HOUR_MS,
): CertificateAuthority {
  const { publicKey, privateKey } = newKeys()
  const extensions = [
    derExtension(
      OID_BASIC_CONSTRAINTS,
      true,
      derSequence(derElement(0x01, Buffer.of(0xff)), derInteger(Buffer.of(0))),
    ),
    derExtension(OID_KEY_USAGE, true, USAGE_CERT_AND_CRL_SIGN),
  ]
  const subject = derCommonName(name)
  const validity = [from, from + days * DAY_MS] as const
  return new CertificateAuthority(
    signCertificate({ issuer: subject, subject, validity, publicKey, extensions }, privateKey, privateKey),
  )
}

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS

function newKeys(): { publicKey: KeyObject; privateKey: KeyObject } {
  return generateKeyPairSync('ec', { namedCurve: 'P-256' })
}

type CertificateFields = {
  readonly issuer: Buffer
  readonly subject: Buffer
  readonly validity: readonly [number, number]
  readonly publicKey: KeyObject
  readonly extensions: readonly Buffer[]
}

/** Encodes and signs a certificate (RFC 5280, section 4.1). */
function signCertificate(
  { issuer, subject, validity, publicKey, extensions }: CertificateFields,
  signingKey: KeyObject,
  key: KeyObject,
): KeyPair {
  const algorithm = derSequence(derOid(OID_ECDSA_SHA256))
  const serial = randomBytes(16)
  // Make the serial number positive and a full 16 bytes long.
  serial[0] = (serial[0]! & 0x7f) | 0x40
  const spki = publicKey.export({ type: 'spki', format: 'der' })
  const all = [
    ...extensions,
    derExtension(OID_SUBJECT_KEY_ID, false, derElement(0x04, keyIdentifier(publicKey))),
  ]
  const content = derSequence(
    derElement(0xa0, derInteger(Buffer.of(2))),
    derInteger(serial),
    algorithm,
    issuer,
    derSequence(...validity.map(derTime)),
    subject,
    spki,
    derElement(0xa3, derSequence(...all)),
  )
  const certificateDer = derSequence(content, algorithm, derBitString(sign('sha256', content, signingKey)))
  const cert = new X509Certificate(certificateDer).toString()
  return { cert, key: key.export({ type: 'pkcs8', format: 'pem' }) as string }
}

// Object identifiers in DER, without tag and length.
const OID_ECDSA_SHA256 = '2a8648ce3d040302'
const OID_COMMON_NAME = '550403'
const OID_SUBJECT_KEY_ID = '551d0e'
const OID_KEY_USAGE = '551d0f'
const OID_SUBJECT_ALT_NAME = '551d11'
const OID_BASIC_CONSTRAINTS = '551d13'
const OID_AUTHORITY_KEY_ID = '551d23'
const OID_EXTENDED_KEY_USAGE = '551d25'
const OID_SERVER_AUTH = '2b06010505070301'
const OID_CLIENT_AUTH = '2b06010505070302'
// Key usage values as DER bit strings.
const USAGE_DIGITAL_SIGNATURE = Buffer.from('03020780', 'hex')
const USAGE_CERT_AND_CRL_SIGN = Buffer.from('03020106', 'hex')

/** Encodes a DER value (X.690): tag, length, content. */
function derElement(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts)
  const { length } = content
  const size = length < 128 ? [length] : length < 256 ? [0x81, length] : [0x82, length >> 8, length & 0xff]
  return Buffer.concat([Buffer.of(tag, ...size), content])
}

function derSequence(...parts: readonly Uint8Array[]): Buffer {
  return derElement(0x30, ...parts)
}

function derInteger(bytes: Uint8Array): Buffer {
  return derElement(0x02, bytes)
}

function derOid(hex: string): Buffer {
  return derElement(0x06, Buffer.from(hex, 'hex'))
}

function derBitString(bytes: Uint8Array): Buffer {
  return derElement(0x03, Buffer.of(0), bytes)
}

function derExtension(id: string, critical: boolean, value: Uint8Array): Buffer {
  return derSequence(
    derOid(id),
    ...(critical ? [derElement(0x01, Buffer.of(0xff))] : []),
    derElement(0x04, value),
  )
}

function derCommonName(name: string): Buffer {
  return derSequence(
    derElement(0x31, derSequence(derOid(OID_COMMON_NAME), derElement(0x0c, Buffer.from(name)))),
  )
}

/** Encodes a time as UTCTime through 2049 and as GeneralizedTime afterwards (RFC 5280). */
function derTime(unixMs: number): Buffer {
  const digits = `${new Date(unixMs).toISOString().slice(0, 19).replace(/\D/g, '')}Z`
  const short = digits < '2050'
  return derElement(short ? 0x17 : 0x18, Buffer.from(short ? digits.slice(2) : digits))
}

/**
 * Returns the key identifier: the SHA-1 of the public key bits (RFC 5280, section 4.2.1.2). It is not a
 * security measure.
 */
function keyIdentifier(key: KeyObject): Buffer {
  return createHash('sha1')
    .update(key.export({ type: 'spki', format: 'der' }).subarray(P256_HEADER_BYTES))
    .digest()
}

/** Length of the SPKI header that precedes the point in a P-256 public key. */
const P256_HEADER_BYTES = 26

function subjectAltName(name: string): Buffer {
  return isIP(name) === 0 ? derElement(0x82, Buffer.from(name)) : derElement(0x87, addressBytes(name))
}

function addressBytes(address: string): Buffer {
  if (isIP(address) === 4) return Buffer.from(address.split('.').map(Number))
  // The URL parser normalizes the IPv6 address.
  const [head = '', tail] = new URL(`http://[${address}]`).hostname.slice(1, -1).split('::')
  const words = (text = ''): number[] =>
    text === '' ? [] : text.split(':').map((word) => Number.parseInt(word, 16))
  const [before, after] = [words(head), words(tail)]
  const all = [...before, ...Array<number>(8 - before.length - after.length).fill(0), ...after]
  return Buffer.from(all.flatMap((word) => [word >> 8, word & 0xff]))
}

/** Returns a certificate's DER-encoded subject, the sixth field of TBSCertificate. */
function extractSubject(der: Buffer): Buffer {
  const content = (at: number): number => at + 2 + (der[at + 1]! < 128 ? 0 : der[at + 1]! & 0x7f)
  const end = (at: number): number => {
    const from = content(at)
    const size = der[at + 1]! < 128 ? der[at + 1]! : der.readUIntBE(at + 2, der[at + 1]! & 0x7f)
    return from + size
  }
  let at = content(content(0))
  for (let field = 0; field < 5; field++) at = end(at)
  return der.subarray(at, end(at))
}

// Key derivation for Message Stream Encryption: a 768-bit Diffie-Hellman secret, hashed with the infohash,
// which is never sent in the clear. Each connection uses a new private key.

import { createDiffieHellman, type DiffieHellman, hash, randomBytes } from 'node:crypto'
import { Rc4 } from './rc4.ts'

export const PUBLIC_KEY_BYTES = 96
const PRIVATE_KEY_BYTES = 20
const DH_PRIME_HEX =
  'ffffffffffffffffc90fdaa22168c234c4c6628b80dc1cd129024e088a67cc74020bbea63b139b22514a08798e3404dd' +
  'ef9519b3cd3a431b302b0a6df25f14374fe1356d6d51c245e485b576625e7ec6f44c42e9a63a36210000000000090563'

/** The Diffie-Hellman group is created only once, because validating its prime is slow. */
let cachedDhGroup: DiffieHellman | null = null

function padToKeyLength(key: Buffer): Buffer {
  return Buffer.concat([Buffer.alloc(PUBLIC_KEY_BYTES - key.length), key])
}

/** The key pair of one connection. */
export type DhKeyExchange = Pick<KeyPair, 'publicKey' | 'sharedSecret'>

export class KeyPair {
  private readonly privateKey = randomBytes(PRIVATE_KEY_BYTES)
  readonly publicKey: Buffer

  constructor() {
    cachedDhGroup ??= createDiffieHellman(DH_PRIME_HEX, 'hex', 2)
    cachedDhGroup.setPrivateKey(this.privateKey)
    cachedDhGroup.generateKeys()
    this.publicKey = padToKeyLength(cachedDhGroup.getPublicKey())
  }

  /** Returns the shared secret, or null if the peer's public key is invalid. */
  sharedSecret(publicKey: Uint8Array): Buffer | null {
    cachedDhGroup!.setPrivateKey(this.privateKey)
    try {
      return padToKeyLength(cachedDhGroup!.computeSecret(publicKey))
    } catch {
      return null
    }
  }
}

export function sha1WithPrefix(label: string, ...more: readonly Uint8Array[]): Buffer {
  return hash('sha1', Buffer.concat([Buffer.from(label), ...more]), 'buffer')
}

/** Returns HASH('req2', infohash), which identifies a torrent only to peers that know its infohash. */
export function obfuscatedInfoHash(infoHash: Uint8Array): Buffer {
  return sha1WithPrefix('req2', infoHash)
}

/** XORs an obfuscated infohash with HASH('req3', secret). Applying it twice restores the input. */
export function xorWithSecretHash(obfuscatedHash: Uint8Array, secret: Uint8Array): Buffer {
  const mask = sha1WithPrefix('req3', secret)
  return mask.map((byte, i) => byte ^ obfuscatedHash[i]!) as Buffer
}

/** Derives the two RC4 keystreams of an MSE connection: one for the data that each side sends. */
export function deriveRc4Streams(
  secret: Uint8Array,
  infoHash: Uint8Array,
): { initiator: Rc4; receiver: Rc4 } {
  return {
    initiator: new Rc4(sha1WithPrefix('keyA', secret, infoHash)),
    receiver: new Rc4(sha1WithPrefix('keyB', secret, infoHash)),
  }
}

// RC4 for Message Stream Encryption, implemented here because OpenSSL no longer provides it by default. It is
// insecure and exists only for compatibility with other clients. Do not use it for anything else.

/** MSE discards the start of the keystream, which leaks information about the key. */
const DISCARDED_KEYSTREAM_BYTES = 1024

export class Rc4 {
  private readonly sBox = new Uint8Array(256)
  private indexI = 0
  private indexJ = 0

  constructor(key: Uint8Array) {
    const { sBox } = this
    for (let i = 0; i < 256; i++) sBox[i] = i
    for (let i = 0, j = 0; i < 256; i++) {
      const one = sBox[i]!
      j = (j + one + key[i % key.length]!) & 255
      sBox[i] = sBox[j]!
      sBox[j] = one
    }
    this.xorWithKeystream(new Uint8Array(DISCARDED_KEYSTREAM_BYTES), 0, DISCARDED_KEYSTREAM_BYTES)
  }

  /** Encrypts or decrypts in place with the next bytes of the keystream. */
  xorWithKeystream(bytes: Uint8Array, from: number, to: number): void {
    const { sBox } = this
    let { indexI, indexJ } = this
    for (let at = from; at < to; at++) {
      indexI = (indexI + 1) & 255
      const one = sBox[indexI]!
      indexJ = (indexJ + one) & 255
      const other = sBox[indexJ]!
      sBox[indexI] = other
      sBox[indexJ] = one
      bytes[at]! ^= sBox[(one + other) & 255]!
    }
    this.indexI = indexI
    this.indexJ = indexJ
  }
}

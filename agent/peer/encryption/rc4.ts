// RC4 for Message Stream Encryption, implemented here because OpenSSL no longer provides it by default. It is
// insecure and exists only for compatibility with other clients. Do not use it for anything else.

/** MSE discards the start of the keystream, which leaks information about the key. */
const DISCARD_BYTES = 1024

export class Rc4 {
  private readonly state = new Uint8Array(256)
  private x = 0
  private y = 0

  constructor(key: Uint8Array) {
    const { state } = this
    for (let i = 0; i < 256; i++) state[i] = i
    for (let i = 0, j = 0; i < 256; i++) {
      const one = state[i]!
      j = (j + one + key[i % key.length]!) & 255
      state[i] = state[j]!
      state[j] = one
    }
    this.apply(new Uint8Array(DISCARD_BYTES), 0, DISCARD_BYTES)
  }

  /** Encrypts or decrypts in place with the next bytes of the keystream. */
  apply(bytes: Uint8Array, from: number, to: number): void {
    const { state } = this
    let { x, y } = this
    for (let at = from; at < to; at++) {
      x = (x + 1) & 255
      const one = state[x]!
      y = (y + one) & 255
      const other = state[y]!
      state[x] = other
      state[y] = one
      bytes[at]! ^= state[(one + other) & 255]!
    }
    this.x = x
    this.y = y
  }
}

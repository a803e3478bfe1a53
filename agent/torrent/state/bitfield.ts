// Piece bitfields in wire order: the high bit of the first byte is piece 0 (BEP 3). The accessors do no
// bounds checks, so validate a peer's bitfield with `isValidBitfield`.

export function bitfieldByteLength(count: number): number {
  return (count + 7) >> 3
}

export function hasBit(bits: Uint8Array, at: number): boolean {
  return (bits[at >> 3]! & (128 >> (at & 7))) !== 0
}

export function setBit(bits: Uint8Array, at: number): void {
  bits[at >> 3]! |= 128 >> (at & 7)
}

export function clearBit(bits: Uint8Array, at: number): void {
  bits[at >> 3]! &= ~(128 >> (at & 7))
}

/** Returns a bitfield in which all `count` bits are set. */
export function fullBitfield(count: number): Uint8Array {
  return new Uint8Array(bitfieldByteLength(count)).fill(0xff).fill(0xff00 >> (count & 7), count >> 3)
}

/** True if the length is correct and the spare bits of the last byte are zero (BEP 3). */
export function isValidBitfield(bits: Uint8Array, count: number): boolean {
  return (
    bits.length === bitfieldByteLength(count) &&
    ((count & 7) === 0 || (bits[bits.length - 1]! & (0xff >> (count & 7))) === 0)
  )
}

export function countSetBits(bits: Uint8Array): number {
  let count = 0
  for (let byte of bits) for (; byte !== 0; byte &= byte - 1) count++
  return count
}

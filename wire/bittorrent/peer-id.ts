// The client prefix of Skep's peer IDs.

/**
 * Returns the first 8 bytes of a peer ID in Azureus style (BEP 20): `-SK0400-` for version 0.4.0. Major,
 * minor and patch take one character each: 0 to 9, then A to Z for 10 to 35. Larger numbers become Z.
 */
export function peerIdPrefix(version: string): string {
  const numbers = version.split('.')
  const digit = (position: number): string =>
    Math.min(35, Number.parseInt(numbers[position] ?? '', 10) || 0).toString(36)
  return `-SK${digit(0)}${digit(1)}${digit(2)}0-`.toUpperCase()
}

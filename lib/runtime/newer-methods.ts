// Provides six methods of Node.js 26 on Node.js 24, without changing any global. The sources call the methods
// directly, and tools/release/runtimes.ts redirects those calls here in a release.

const HAS_NEWER_METHODS = 'fromHex' in Uint8Array && 'getOrInsert' in Map.prototype

const DECODERS = {
  fromHex(text: string) {
    const bytes = Buffer.from(text, 'hex')
    if (bytes.toString('hex') !== text.toLowerCase()) throw new SyntaxError('invalid hexadecimal text')
    return new Uint8Array(bytes)
  },
  // Unlike `Buffer`, `atob` rejects invalid text.
  fromBase64: (text: string, isUrl?: object) =>
    new Uint8Array(
      Buffer.from(atob(isUrl ? text.replaceAll('-', '+').replaceAll('_', '/') : text), 'latin1'),
    ),
}

/** Returns `value`, or an object with the methods that this version of Node.js lacks for it. */
export function withNewerMethods(value: unknown): unknown {
  if (HAS_NEWER_METHODS) return value
  if (value instanceof Uint8Array)
    return {
      toHex: () => Buffer.from(value).toString('hex'),
      toBase64: (isUrl?: object) => Buffer.from(value).toString(isUrl ? 'base64url' : 'base64'),
    }
  if (value instanceof Map || value instanceof WeakMap) {
    const getOrInsertComputed = (key: object, compute: (key: object) => unknown) =>
      (value.has(key) ? value : value.set(key, compute(key))).get(key)
    return {
      getOrInsertComputed,
      getOrInsert: (key: object, initial: unknown) => getOrInsertComputed(key, () => initial),
    }
  }
  return value === Uint8Array ? DECODERS : value
}

// The methods of Node.js 26 that Skep may use although Node.js 24 lacks them. runtimes.ts redirects them to
// lib/runtime/newer-methods.ts, so only the options that it implements are declared.

interface Uint8Array<TArrayBuffer extends ArrayBufferLike> {
  toHex(): string
  toBase64(options?: { alphabet: 'base64url'; omitPadding: true }): string
}

interface Uint8ArrayConstructor {
  fromHex(text: string): Uint8Array<ArrayBuffer>
  fromBase64(text: string, options?: { alphabet: 'base64url' }): Uint8Array<ArrayBuffer>
}

interface Map<K, V> {
  getOrInsert(key: K, value: V): V
  getOrInsertComputed(key: K, compute: (key: K) => V): V
}

interface WeakMap<K extends WeakKey, V> {
  getOrInsert(key: K, value: V): V
  getOrInsertComputed(key: K, compute: (key: K) => V): V
}

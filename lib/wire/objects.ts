// Helpers for objects that serve as tables.

/** Like `Object.keys`, for an object whose type lists all its keys. */
export const keysOf = Object.keys as <T>(table: T) => (keyof T & string)[]

/** Returns an object with the same keys, and the results of `map` as values. */
export function mapValues<T extends object, R>(table: T, map: (value: T[keyof T], key: keyof T) => R) {
  return Object.fromEntries(keysOf(table).map((key) => [key, map(table[key], key)])) as Record<keyof T, R>
}

/**
 * Deletes the oldest entry of a map or set that has more than `maxSize`, and returns true if it did. Call it
 * after each insertion.
 */
export function dropOldestBeyond(entries: Map<unknown, unknown> | Set<unknown>, maxSize: number): boolean {
  return entries.size > maxSize && entries.delete(entries.keys().next().value)
}

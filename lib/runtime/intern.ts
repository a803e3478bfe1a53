// Lets many long-lived objects share one copy of a common value, or one computation of it.

const MAX_VALUES = 1000
const valuesByJson = new Map<string, unknown>()

/** Returns a recent value with the same JSON text, or else `value`. The result must not be modified. */
export function intern<T>(value: T): T {
  if (valuesByJson.size >= MAX_VALUES) valuesByJson.clear()
  return valuesByJson.getOrInsert(JSON.stringify(value), value) as T
}

/** Returns `compute`, a pure function, with a cache of recent results. They must not be modified. */
export function memoize<T>(compute: (text: string) => T): typeof compute {
  const results = new Map<string, T>()
  return (text) => {
    if (results.size >= MAX_VALUES) results.clear()
    return results.getOrInsertComputed(text, compute)
  }
}

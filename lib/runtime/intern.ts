// Lets many long-lived objects share one copy of a value that most of them have in common.

const MAX_VALUES = 1000
const valuesByJson = new Map<string, unknown>()

/** Returns a recent value with the same JSON text, or else `value`. The result must not be modified. */
export function intern<T>(value: T): T {
  if (valuesByJson.size >= MAX_VALUES) valuesByJson.clear()
  return valuesByJson.getOrInsert(JSON.stringify(value), value) as T
}

// Saves memory in a long-lived map whose entries come and go quickly. Such a map replaces its table again and
// again. Once it is old, only a full garbage collection frees the discarded tables and what they refer to.

const MAX_RENEWED_ENTRIES = 100

/** Returns a copy to use in place of `map`, or `map` itself if a copy would be costly. */
export function renewIfSmall<K, V>(map: Map<K, V>): Map<K, V> {
  return map.size <= MAX_RENEWED_ENTRIES ? new Map(map) : map
}

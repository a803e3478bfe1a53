// Suggests the intended name for a typo.

/** Returns ` (did you mean x?)` if a known name is close, otherwise an empty string. */
export function formatSuggestion(name: string, known: readonly string[]): string {
  const closest = findClosestName(name, known)
  return closest === null ? '' : ` (did you mean ${closest}?)`
}

/** Returns the known name with the smallest edit distance to `name`, or null if none is close enough. */
export function findClosestName(name: string, known: readonly string[]): string | null {
  let best: string | null = null
  let bestEdits = Math.max(2, Math.floor(name.length / 3)) + 1
  const normalized = normalizeName(name)
  for (const candidate of known) {
    const other = normalizeName(candidate)
    // The length difference is a lower bound on the edit distance.
    if (Math.abs(normalized.length - other.length) >= bestEdits) continue
    const edits = editDistance(normalized, other)
    if (edits < bestEdits) [best, bestEdits] = [candidate, edits]
  }
  return best
}

function normalizeName(name: string): string {
  return name.toLowerCase().replaceAll(/[-_]/g, '')
}

/** Counts insertions, deletions, substitutions and adjacent transpositions. */
function editDistance(a: string, b: string): number {
  const rows = Array.from({ length: a.length + 1 }, (_, i) =>
    Array.from({ length: b.length + 1 }, (_, j) => (i === 0 ? j : j === 0 ? i : 0)),
  )
  for (let i = 1; i <= a.length; i++)
    for (let j = 1; j <= b.length; j++) {
      const same = a[i - 1] === b[j - 1] ? 0 : 1
      let distance = Math.min(rows[i - 1]![j]! + 1, rows[i]![j - 1]! + 1, rows[i - 1]![j - 1]! + same)
      if (i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1])
        distance = Math.min(distance, rows[i - 2]![j - 2]! + 1)
      rows[i]![j] = distance
    }
  return rows[a.length]![b.length]!
}

// Matches file names against the patterns of the files to skip.

/**
 * Returns a test for whole names that ignores case. `*` stands for any text, and `?` for one character. The
 * parts between the stars are found from left to right, so a hostile name cannot cause backtracking.
 */
export function nameMatcherOf(pattern: string): (name: string) => boolean {
  const parts = `^${RegExp.escape(pattern)}$`
    .replaceAll('\\?', '.')
    .split('\\*')
    .map((source) => new RegExp(source, 'gisu'))
  return (name) => {
    let at = 0
    return parts.every((part) => {
      part.lastIndex = at
      const isFound = part.test(name)
      at = part.lastIndex
      return isFound
    })
  }
}

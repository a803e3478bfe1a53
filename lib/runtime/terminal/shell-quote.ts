// Formats commands for pasting into a POSIX shell.

/** Words without shell metacharacters. */
const SAFE_UNQUOTED_WORD = /^[\w@%+=:,./-]+$/

/** Quotes one word if needed. */
export function quoteShellWord(word: string): string {
  return SAFE_UNQUOTED_WORD.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
}

export function quoteShellWords(words: readonly string[]): string {
  return words.map(quoteShellWord).join(' ')
}

/** Returns how the user invokes Skep: `npx skep` under npm or npx, otherwise `skep`. */
export function skepCommand(environment: NodeJS.ProcessEnv = process.env): string {
  return environment.npm_command === undefined ? 'skep' : 'npx skep'
}

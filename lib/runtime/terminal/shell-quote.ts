// Formats commands for pasting into a POSIX shell.

/** Words without shell metacharacters. */
const SAFE_UNQUOTED_WORD = /^[\w@%+=:,./-]+$/

/** Quotes one word if needed. */
export const quoteShellWord = (word: string): string =>
  SAFE_UNQUOTED_WORD.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`

export const quoteShellWords = (words: readonly string[]): string => words.map(quoteShellWord).join(' ')

/** Returns how the user invokes Skep: `npx skep` under npm or npx, otherwise `skep`. */
export const skepCommand = (environment: NodeJS.ProcessEnv = process.env): string =>
  environment.npm_command === undefined ? 'skep' : 'npx skep'

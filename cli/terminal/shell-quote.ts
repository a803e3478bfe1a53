// Formats commands for pasting into a POSIX shell.

/** Words without shell metacharacters. */
const PLAIN = /^[\w@%+=:,./-]+$/

/** Quotes one word if needed. */
export const shellWord = (word: string): string =>
  PLAIN.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`

export const shellWords = (words: readonly string[]): string => words.map(shellWord).join(' ')

/** Returns how the user invokes Skep: `npx skep` under npm or npx, otherwise `skep`. */
export const skepCommand = (environment: NodeJS.ProcessEnv = process.env): string =>
  environment.npm_command === undefined ? 'skep' : 'npx skep'

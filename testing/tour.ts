// Reads the tour of the code, for the tests that keep it true.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { ROOT } from './project-files.ts'

export const TOUR_PAGE = 'docs/getting-started/tour.md'

/** A shell command, and the lines that the tour shows of its output. */
export type TourCommand = { readonly command: string; readonly shownLines: readonly string[] }

/** Returns the commands of the tour's `console` blocks, in order. */
export function tourCommands(): TourCommand[] {
  return [...readFileSync(join(ROOT, TOUR_PAGE), 'utf8').matchAll(/^```console\n(.*?)\n```/gms)]
    .flatMap(([, block]) => block!.split(/^\$ /m).slice(1))
    .map((text) => {
      const [command, ...shownLines] = text.trim().split('\n')
      return { command: command!, shownLines }
    })
}

// Live terminal view of watched swarms.

import { OK } from '@skep/cli/exit-codes.ts'
import { LiveScreen } from '@skep/cli/terminal/live-screen.ts'
import { sanitizeForTerminal, truncateToColumns } from '@skep/cli/terminal/screen.ts'
import type { SwarmWatchEvent } from './watch.ts'
import { Watched } from './swarm-state.ts'

/**
 * Redraws the screen until the event stream ends. `lines` must not return lines wider than `columns`. The
 * last row shows the tracker's URL or the connection error.
 */
export async function drawSwarms(
  events: AsyncIterable<SwarmWatchEvent>,
  source: () => string,
  lines: (watched: Watched, columns: number, rows: number) => readonly string[],
): Promise<number> {
  const watched = new Watched()
  let lost = ''
  const screen = new LiveScreen(process.stdout, (columns, rows) => [
    ...lines(watched, columns, rows - 1).slice(0, rows - 1),
    truncateToColumns(
      sanitizeForTerminal(lost === '' ? `${source()}; press Ctrl-C to exit` : `${lost}; retrying`),
      columns,
    ),
  ])
  try {
    for await (const one of events) {
      lost = one.kind === 'lost' ? one.why : ''
      if (one.kind === 'lost' || watched.take(one.message)) screen.draw()
    }
  } finally {
    screen.close()
  }
  return OK
}

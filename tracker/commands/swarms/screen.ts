// Live terminal view of watched swarms.

import { OK } from '@skep/cli/exit-codes.ts'
import { LiveScreen } from '@skep/cli/terminal/live-screen.ts'
import { sanitizeForTerminal, truncateToColumns } from '@skep/cli/terminal/screen.ts'
import { WatchedSwarms } from './swarm-state.ts'
import type { SwarmWatchEvent } from './watch.ts'

/**
 * Redraws the screen until the event stream ends. `lines` must not return lines wider than `columns`. The
 * last row shows the tracker's URL or the connection error.
 */
export async function runLiveSwarmScreen(
  events: AsyncIterable<SwarmWatchEvent>,
  source: () => string,
  lines: (state: WatchedSwarms, columns: number, rows: number) => readonly string[],
): Promise<number> {
  const state = new WatchedSwarms()
  let connectionError = ''
  const screen = new LiveScreen(process.stdout, (columns, rows) => [
    ...lines(state, columns, rows - 1).slice(0, rows - 1),
    truncateToColumns(
      sanitizeForTerminal(
        connectionError === '' ? `${source()}; press Ctrl-C to exit` : `${connectionError}; retrying`,
      ),
      columns,
    ),
  ])
  try {
    for await (const event of events) {
      connectionError = event.kind === 'disconnected' ? event.reason : ''
      if (event.kind === 'disconnected' || state.applyAndCheckUpdateComplete(event.message)) screen.draw()
    }
  } finally {
    screen.close()
  }
  return OK
}

// Watching a running agent: its state again whenever it changed, drawn on a terminal or as plain lines.
// Refuses: to hold what a slow reader does not take; patches are merged, the newest state is shown.

import { FAILURE, OK } from '@skep/cli/exit-codes.ts'
import { LiveScreen } from '@skep/cli/live-screen.ts'
import { fitted, harmless } from '@skep/cli/screen.ts'
import type { Listed, TorrentRow } from '@skep/wire/control.ts'
import type { Asked } from './call.ts'
import type { AgentError, Link } from './link.ts'
import { progressLine, torrentTable } from './rows.ts'
import { Watched } from './watched.ts'

/** Between two plain lines about one torrent, milliseconds; a terminal is drawn on as often as it may. */
const PLAIN_MS = 5000

/** Until `seen` says that it is enough, or `signal` aborts. Rejects: AgentError, when the agent goes. */
export async function watch(
  link: Link,
  signal: AbortSignal,
  seen: (listed: Listed) => boolean,
): Promise<void> {
  const watched = new Watched()
  await new Promise<void>((resolve, reject: (error: AgentError) => void) => {
    signal.addEventListener('abort', () => resolve(), { once: true })
    if (signal.aborted) resolve()
    link.lost = reject
    link.heard = (message) => {
      if (!watched.take(message)) link.ask({ command: 'subscribe' }).catch(reject)
      else if (watched.listed !== null && seen(watched.listed)) resolve()
    }
    link.ask({ command: 'subscribe' }).catch(reject)
  })
  link.heard = () => {}
  link.lost = () => {}
}

/** All torrents, live; `lines` are cut to the terminal by the caller. */
export async function drawUntil(
  { link, signal }: Asked,
  lines: (listed: Listed, columns: number) => readonly string[],
  enough: (listed: Listed) => boolean = () => false,
): Promise<void> {
  let listed: Listed | null = null
  const screen = new LiveScreen(process.stdout, (columns, rows) =>
    listed === null
      ? []
      : [...lines(listed, columns).slice(0, rows - 1), fitted('Press Ctrl-C to exit', columns)],
  )
  try {
    await watch(link, signal, (now) => {
      listed = now
      screen.draw()
      return enough(now)
    })
  } finally {
    screen.close()
  }
}

/** Done when there is no more to fetch, or it cannot go on without somebody. */
const settled = ({ state }: TorrentRow): boolean =>
  state === 'seeding' || state === 'failed' || state === 'paused'

/** Tells the user about files that were saved under another name. */
async function noteConflicts({ link, note }: Asked, torrent: string): Promise<void> {
  const { log = [] } = await link.ask({ command: 'show', torrent, parts: ['log'] }).catch(() => ({ log: [] }))
  const conflicts = log.filter(({ what }) => what === 'conflict')
  for (const { about } of conflicts) note(harmless(about))
  if (conflicts.length > 0) note('to replace such files instead, add the torrent with --overwrite')
}

/** Shows how far torrents are until all are complete; the exit code says whether they are. */
export async function waitFor(asked: Asked, infoHashes: readonly string[]): Promise<number> {
  const mine = ({ torrents }: Listed): TorrentRow[] =>
    torrents.filter(({ infoHash }) => infoHashes.includes(infoHash))
  const enough = (listed: Listed): boolean => mine(listed).every(settled)
  let last: readonly TorrentRow[] = []
  const live = !asked.json && process.stdout.isTTY === true
  if (live)
    await drawUntil(
      asked,
      (listed, columns) => torrentTable(mine(listed), columns),
      (listed) => {
        last = mine(listed)
        return enough(listed)
      },
    )
  else {
    let said = 0
    await watch(asked.link, asked.signal, (listed) => {
      last = mine(listed)
      const now = performance.now()
      if (!asked.json && !enough(listed) && now - said >= PLAIN_MS) {
        said = now
        for (const torrent of last) asked.note(progressLine(torrent))
      }
      return enough(listed)
    })
  }
  if (!asked.json) for (const torrent of last) asked.print(progressLine(torrent))
  if (!asked.json) for (const { infoHash } of last) await noteConflicts(asked, infoHash)
  return last.length === infoHashes.length && last.every(({ state }) => state === 'seeding') ? OK : FAILURE
}

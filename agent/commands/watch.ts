// Subscribes to an agent's state and displays it as a live terminal view or as plain lines. Patches are
// merged, so only the latest state is kept.

import { FAILURE, OK } from '@skep/cli/exit-codes.ts'
import { LiveScreen } from '@skep/cli/terminal/live-screen.ts'
import { sanitizeForTerminal, truncateToColumns } from '@skep/cli/terminal/screen.ts'
import type { Listed, TorrentRow } from '@skep/wire/agent/control.ts'
import { WatchedState } from './agent-state.ts'
import type { AgentClient, AgentError } from './connection.ts'
import { progressLine, torrentTable } from './format.ts'
import type { CommandContext } from './subcommand.ts'

/** Minimum interval between progress lines when there is no live terminal view, in milliseconds. */
const PROGRESS_INTERVAL_MS = 5000

/**
 * Calls the callback on every state update until it returns true or `signal` aborts. Rejects with an
 * `AgentError` if the connection is lost.
 */
export async function watch(
  client: AgentClient,
  signal: AbortSignal,
  onUpdate: (listed: Listed) => boolean,
): Promise<void> {
  const watched = new WatchedState()
  await new Promise<void>((resolve, reject: (error: AgentError) => void) => {
    signal.addEventListener('abort', () => resolve(), { once: true })
    if (signal.aborted) resolve()
    client.onDisconnect = reject
    client.onMessage = (message) => {
      if (!watched.apply(message)) client.request({ command: 'subscribe' }).catch(reject)
      else if (watched.current !== null && onUpdate(watched.current)) resolve()
    }
    client.request({ command: 'subscribe' }).catch(reject)
  })
  client.onMessage = () => {}
  client.onDisconnect = () => {}
}

/**
 * Redraws the terminal on every state update until the stop condition holds or the user interrupts. `lines`
 * must truncate its output to the terminal width.
 */
export async function drawUntil(
  { client, signal }: CommandContext,
  lines: (listed: Listed, columns: number) => readonly string[],
  isDone: (listed: Listed) => boolean = () => false,
): Promise<void> {
  let listed: Listed | null = null
  const screen = new LiveScreen(process.stdout, (columns, rows) =>
    listed === null
      ? []
      : [...lines(listed, columns).slice(0, rows - 1), truncateToColumns('Press Ctrl-C to exit', columns)],
  )
  try {
    await watch(client, signal, (now) => {
      listed = now
      screen.draw()
      return isDone(now)
    })
  } finally {
    screen.close()
  }
}

/** True if the torrent is complete or cannot progress without user action. */
const settled = ({ state }: TorrentRow): boolean =>
  state === 'seeding' || state === 'failed' || state === 'paused'

/** Tells the user about files that were saved under another name. */
async function printConflicts({ client, printStatus }: CommandContext, torrent: string): Promise<void> {
  const { log = [] } = await client
    .request({ command: 'show', torrent, parts: ['log'] })
    .catch(() => ({ log: [] }))
  const conflicts = log.filter(({ kind }) => kind === 'conflict')
  for (const { detail } of conflicts) printStatus(sanitizeForTerminal(detail))
  if (conflicts.length > 0) printStatus('to replace such files instead, add the torrent with --overwrite')
}

/** Shows progress until every torrent is seeding, failed or paused. Returns `OK` only if all are seeding. */
export async function waitFor(context: CommandContext, infoHashes: readonly string[]): Promise<number> {
  const selected = ({ torrents }: Listed): TorrentRow[] =>
    torrents.filter(({ infoHash }) => infoHashes.includes(infoHash))
  const isDone = (listed: Listed): boolean => selected(listed).every(settled)
  let last: readonly TorrentRow[] = []
  const live = !context.json && process.stdout.isTTY === true
  if (live)
    await drawUntil(
      context,
      (listed, columns) => torrentTable(selected(listed), columns),
      (listed) => {
        last = selected(listed)
        return isDone(listed)
      },
    )
  else {
    let lastPrintedAt = 0
    await watch(context.client, context.signal, (listed) => {
      last = selected(listed)
      const now = performance.now()
      if (!context.json && !isDone(listed) && now - lastPrintedAt >= PROGRESS_INTERVAL_MS) {
        lastPrintedAt = now
        for (const torrent of last) context.printStatus(progressLine(torrent))
      }
      return isDone(listed)
    })
  }
  if (!context.json) for (const torrent of last) context.print(progressLine(torrent))
  if (!context.json) for (const { infoHash } of last) await printConflicts(context, infoHash)
  return last.length === infoHashes.length && last.every(({ state }) => state === 'seeding') ? OK : FAILURE
}

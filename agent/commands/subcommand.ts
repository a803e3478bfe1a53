// Types and helpers for declaring `skep agent` subcommands. The other files in this directory define the
// commands.

import { resolve } from 'node:path'
import type { Invocation, Subcommand } from '@skep/runtime/subcommand.ts'
import type { TorrentRow } from '@skep/wire/agent/control.ts'
import type { AgentClient } from './connection.ts'
import { selectTorrent, selectTorrents } from './selectors.ts'

export type CommandContext = Invocation & {
  readonly client: AgentClient
  /** This signal is aborted when the user interrupts the command. */
  readonly interruptSignal: AbortSignal
}

export type AgentSubcommand = Subcommand<CommandContext>

/**
 * Resolves `path` against the working directory if the agent is local. For a remote agent, returns it
 * unchanged.
 */
export function resolvePathForAgent({ client }: CommandContext, path: string): string {
  return client.isAgentLocal ? resolve(path) : path
}

export async function listTorrents({ client }: CommandContext): Promise<readonly TorrentRow[]> {
  return (await client.request({ command: 'list' })).torrents
}

/** Returns the agent's torrent that an argument selects. See `selectTorrent`. */
export async function findTorrent(context: CommandContext, arg: string): Promise<TorrentRow> {
  return selectTorrent(arg, await listTorrents(context))
}

export async function findTorrents(
  context: CommandContext,
  args: readonly string[],
): Promise<readonly TorrentRow[]> {
  return selectTorrents(args, await listTorrents(context))
}

export function infoHashesOf(torrents: readonly TorrentRow[]): string[] {
  return torrents.map(({ infoHash }) => infoHash)
}

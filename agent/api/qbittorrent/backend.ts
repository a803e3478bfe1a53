// The agent as the qBittorrent Web API uses it. Every change is a control command, which is validated like
// one from a WebSocket.

import type { Logger } from '@skep/runtime/log.ts'
import {
  type AgentRequest,
  type Details,
  type DetailsPart,
  type Result,
  readCommand,
  type SessionCommandName,
  type TorrentRow,
} from '@skep/wire/agent/control.ts'
import type { CommandHandler } from '../../handlers/handlers.ts'
import { ApiError, type Form } from './form.ts'
import type { ReportedOptions } from './preferences.ts'

type GroupedCommand = 'set-category' | 'set-goal' | 'label'
type GroupedRequest = { [N in GroupedCommand]: Omit<AgentRequest<N>, 'torrents'> }[GroupedCommand]

export class Backend {
  readonly agent: CommandHandler
  readonly options: ReportedOptions
  readonly log: Logger
  /** The tags from `createTags`. Skep stores a label only with its torrents, so a restart forgets these. */
  readonly createdTags = new Set<string>()

  constructor(agent: CommandHandler, options: ReportedOptions, log: Logger) {
    this.agent = agent
    this.options = options
    this.log = log
  }

  /** Runs a control command. One for an empty list of torrents does nothing, and resolves to null. */
  async run<R extends AgentRequest<SessionCommandName>>(
    request: R,
  ): Promise<Result<R['command']> | (R extends { torrents: unknown } ? null : never)> {
    if ('torrents' in request && request.torrents?.length === 0) return null as never
    const read = readCommand(JSON.stringify({ ...request, id: 0 }))
    if (!read.ok) throw new ApiError(400, read.reason)
    return (await this.agent.runCommand(read.command as never, {})) as never
  }

  /** Runs a command for each torrent. Torrents with equal commands share one, and so one transaction. */
  async runGrouped(
    rows: readonly TorrentRow[],
    commandFor: (row: TorrentRow) => GroupedRequest,
  ): Promise<void> {
    for (const group of Map.groupBy(rows, (row) => JSON.stringify(commandFor(row))).values())
      await this.run({ ...commandFor(group[0]!), torrents: group.map(({ infoHash }) => infoHash) })
  }

  /** Returns the torrents with these hashes, without unknown ones. */
  findRows(hashes: readonly string[]): TorrentRow[] {
    if (hashes.includes('all')) return [...this.agent.listTorrentRows()]
    const rows = hashes.flatMap((hash) => this.agent.findTorrentRow(hash.toLowerCase().slice(0, 40)) ?? [])
    return [...new Set(rows)]
  }

  /** Returns the torrents whose hashes a parameter lists. */
  rowsOf(form: Form, name = 'hashes'): TorrentRow[] {
    return this.findRows(form.required(name).split('|'))
  }

  hashesOf(form: Form): string[] {
    return this.rowsOf(form).map(({ infoHash }) => infoHash)
  }

  /** Returns the torrent of the parameter `hash`. Throws a 404 error if there is none. */
  rowOf(form: Form): TorrentRow {
    const hash = form.required('hash')
    const [row] = hash === 'all' ? [] : this.findRows([hash])
    if (row === undefined) throw new ApiError(404, 'Not Found')
    return row
  }

  /** Returns the metadata and the pieces of the torrent of the parameter `hash`, and further `parts`. */
  readDetails(form: Form, ...parts: DetailsPart[]): Promise<Details> {
    return this.run({
      command: 'show',
      torrent: this.rowOf(form).infoHash,
      parts: ['info', 'pieces', ...parts],
    })
  }

  listTags(): string[] {
    const tags = new Set(this.createdTags)
    for (const { labels } of this.agent.listTorrentRows()) for (const label of labels) tags.add(label)
    return [...tags].sort()
  }
}

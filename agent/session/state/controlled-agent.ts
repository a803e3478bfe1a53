// The interface through which the control port uses the agent. It is independent of sockets and
// authentication.

import type {
  AgentRow,
  Command,
  Details,
  DetailsPart,
  Results,
  TorrentRow,
} from '@skep/wire/agent/control.ts'

/** Commands that the control port handles itself instead of passing them to `runCommand`. */
export type ControlPortCommandName =
  | 'subscribe'
  | 'unsubscribe'
  | 'watch'
  | 'media'
  | 'pair'
  | 'devices'
  | 'revoke'
  | 'statistics'
  | 'push-key'
  | 'push'
  | 'push-end'
  | 'push-test'

export type SessionCommand = Exclude<Command, { command: ControlPortCommandName }>

export type CommandResult = Results[keyof Results] | null

export type ControlledAgent = {
  getAgentRow(): AgentRow
  /** Returns one row per torrent. An unchanged torrent yields the same object as on the previous call. */
  listTorrentRows(): Iterable<TorrentRow>
  /**
   * Returns the requested parts of a torrent's details, or null if the torrent does not exist. Unchanged file
   * rows keep their object identity between calls.
   */
  getTorrentDetails(infoHash: string, parts: readonly DetailsPart[]): Details | null
  /**
   * Executes a command, or rejects with a command error. Long-running commands call `progress` with a value
   * from 0 to 1. `signal` cancels the download and the hashing of `publish`.
   */
  runCommand(
    command: SessionCommand,
    progress: (part: number) => void,
    signal?: AbortSignal,
  ): Promise<CommandResult>
  /**
   * Returns a torrent's file for streaming, or null if the torrent or file does not exist. Throws a command
   * error if the file cannot be read at the moment.
   */
  openMediaFile(infoHash: string, file: number): MediaFile | null
}

export type MediaFile = {
  /** File name without its directory. */
  readonly name: string
  readonly sizeBytes: number
  /** Streams the byte range [from, to) as it is downloaded. The pieces in the range are prioritized. */
  read(from: number, to: number, signal: AbortSignal): AsyncIterable<Uint8Array>
}

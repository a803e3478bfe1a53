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
import type { PushSubscriptionJson } from '@skep/wire/agent/control-fields.ts'

/** Commands that the control port handles itself instead of passing them to `runCommand`. */
export type ControlPortCommandName =
  | ('subscribe' | 'unsubscribe' | 'watch' | 'media' | 'pair' | 'devices' | 'revoke' | 'statistics')
  | ('push-key' | 'push' | 'push-end' | 'push-test')

/** Web Push operations. All methods reject with a command error on failure. */
export type PushApi = {
  /** Returns the agent's VAPID public key. */
  getVapidPublicKey(): Promise<string>
  /** Adds a Web Push subscription. `device` is the paired device that owns it, or null for the local user. */
  subscribe(subscription: PushSubscriptionJson, device: string | null): Promise<void>
  unsubscribe(endpoint: string): Promise<void>
  /** Sends a test notification. Resolves once the push service has accepted it. */
  sendTestNotification(endpoint: string): Promise<void>
}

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
   * from 0 to 1.
   */
  runCommand(
    command: Exclude<Command, { command: ControlPortCommandName }>,
    progress: (part: number) => void,
  ): Promise<Results[keyof Results] | null>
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

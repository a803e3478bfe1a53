// One control connection from the CLI or the web UI. It runs commands, sends replies and manages
// subscriptions. It rejects malformed commands, limits concurrent commands and withholds updates from a
// client that is not reading.

import {
  type Command,
  type Details,
  type DetailsPart,
  type DeviceRow,
  type FileChunk,
  type FileRow,
  type Media,
  type MessageFromAgent,
  type PairingOffer,
  type Reply,
  type Results,
  readCommand,
} from '@skep/wire/agent/control.ts'
import { CLOSE } from '@skep/wire/agent/control-socket.ts'
import type { ControlledAgent, PushApi } from './agent.ts'
import { CommandError } from './auth/command-error.ts'
import { DATA_SAVER_INTERVAL_MS, type Feed, type FeedSubscriber } from './feed.ts'
import type { MediaReadRequest } from './media.ts'
import type { IdempotencyCache } from './result-cache.ts'

/** Maximum number of commands in flight per connection. */
const MAX_COMMANDS_IN_FLIGHT = 64
/** State updates are withheld while more than this many bytes are buffered for the client. */
const BACKPRESSURE_BYTES = 1024 * 1024
/** Polling interval for the watched torrent's details, in milliseconds. */
const DETAILS_POLL_INTERVAL_MS = 1000
/** The WebSocket close code for an internal server error (RFC 6455, section 7.4.1). */
const CLOSE_INTERNAL_ERROR = 1011

const DATA_SAVER_PARTS: readonly DetailsPart[] = ['files', 'peers', 'trackers', 'log']
const ALL_DETAILS_PARTS: readonly DetailsPart[] = [...DATA_SAVER_PARTS, 'pieces']

/** Commands that bypass the idempotency cache. Repeating them is harmless and returns current data. */
const READ_ONLY_COMMANDS: readonly Command['command'][] = [
  ...(['subscribe', 'unsubscribe', 'watch', 'media', 'read'] as const),
  ...(['list', 'show', 'export', 'browse', 'devices', 'push-key'] as const),
]

export type CommandResult = Results[keyof Results] | null

export type Socket = {
  send(text: string): void
  /** Number of buffered bytes that the client has not read yet. */
  readonly bufferedAmount: number
  close(code: number, reason: string): void
}

export type DeviceApi = {
  offer(): PairingOffer
  rows(): readonly DeviceRow[]
  /** Returns the names of the revoked devices, or rejects with a command error. */
  revoke(device: string): Promise<readonly string[]>
}

export type ControlConnectionOptions = {
  readonly socket: Socket
  readonly agent: ControlledAgent
  readonly feed: Feed
  /** Slower feed for clients in data-saver mode. */
  readonly dataSaverFeed: Feed
  readonly resultCache: IdempotencyCache<CommandResult>
  readonly media: (infoHash: string, file: number) => Media
  readonly read: (wanted: MediaReadRequest, signal: AbortSignal) => Promise<FileChunk>
  /** Device management on behalf of this connection. Its own device is marked in the rows. */
  readonly devices: DeviceApi
  readonly push: PushApi
  /** The connection's device name, or null for the local user. */
  readonly device: string | null
  readonly now: () => number
  /** Reports an unexpected exception thrown by a command. */
  readonly onInternalError: (error: unknown, command: string) => void
}

export class ControlConnection implements FeedSubscriber {
  private readonly options: ControlConnectionOptions
  private commandsInFlight = 0
  private watchedTorrent: WatchedTorrent | null = null
  private isClosed = false
  private readonly closeController = new AbortController()

  constructor(options: ControlConnectionOptions) {
    this.options = options
    this.sendMessage({ kind: 'welcome', agent: options.agent.agentRow() })
  }

  /**
   * Handles a client message. A bug in parsing it or in replying does not throw, but closes this connection.
   */
  receive(text: string): void {
    this.handleMessage(text).catch((error: unknown) => this.abort(error, 'message'))
  }

  private abort(error: unknown, operation: string): void {
    this.options.onInternalError(error, operation)
    this.options.socket.close(CLOSE_INTERNAL_ERROR, 'internal error; see the agent log')
  }

  private async handleMessage(text: string): Promise<void> {
    const read = readCommand(text)
    if (read.ok) await this.respond(read.command)
    else if (read.id !== null)
      this.sendMessage({ kind: 'reply', id: read.id, error: { code: 'malformed', message: read.reason } })
    else this.options.socket.close(CLOSE.malformed, read.reason)
  }

  send(message: string): void {
    if (!this.isClosed) this.options.socket.send(message)
  }

  isBehind(): boolean {
    return this.options.socket.bufferedAmount > BACKPRESSURE_BYTES
  }

  onClose(): void {
    this.isClosed = true
    this.closeController.abort()
    this.unsubscribe()
    this.watchTorrent(null, [], false)
  }

  private sendMessage(message: MessageFromAgent): void {
    this.send(JSON.stringify(message))
  }

  private async respond(command: Command): Promise<void> {
    const { id } = command
    let reply: Reply
    this.commandsInFlight++
    try {
      if (this.commandsInFlight > MAX_COMMANDS_IN_FLIGHT)
        throw new CommandError(
          'busy',
          `${MAX_COMMANDS_IN_FLIGHT} commands are in progress, which is the limit; wait for a response`,
        )
      reply = { kind: 'reply', id, result: await this.runIdempotent(command) }
    } catch (error) {
      if (!(error instanceof CommandError)) this.options.onInternalError(error, command.command)
      reply = {
        kind: 'reply',
        id,
        error:
          error instanceof CommandError
            ? { code: error.code, message: error.message }
            : { code: 'internal', message: 'internal error; see the agent log' },
      }
    } finally {
      this.commandsInFlight--
    }
    this.sendMessage(reply)
    // Send the first snapshot after the reply, so that the client can associate it with this subscription.
    if (command.command !== 'subscribe' || this.isClosed) return
    this.unsubscribe()
    const { feed, dataSaverFeed } = this.options
    const selectedFeed = command.dataSaver ? dataSaverFeed : feed
    selectedFeed.subscribe(this)
  }

  private unsubscribe(): void {
    this.options.feed.unsubscribe(this)
    this.options.dataSaverFeed.unsubscribe(this)
  }

  private runIdempotent(command: Command): Promise<CommandResult> {
    const { id, key, ...request } = command
    if (key === undefined || READ_ONLY_COMMANDS.includes(command.command)) return this.runCommand(command)
    const { resultCache, now } = this.options
    return resultCache.runOnce(key, JSON.stringify(request), now(), () => this.runCommand(command))
  }

  private async runCommand(command: Command): Promise<CommandResult> {
    const { agent, media, read, devices, push, device } = this.options
    switch (command.command) {
      case 'subscribe':
        return null
      case 'unsubscribe':
        this.unsubscribe()
        return null
      case 'watch':
        this.watchTorrent(
          command.torrent,
          command.parts ?? (command.dataSaver ? DATA_SAVER_PARTS : ALL_DETAILS_PARTS),
          command.dataSaver,
        )
        return null
      case 'media':
        return media(command.torrent, command.file)
      case 'read':
        return await read(command, this.closeController.signal)
      case 'pair':
        return devices.offer()
      case 'devices':
        return { devices: devices.rows() }
      case 'revoke':
        return { revoked: await devices.revoke(command.device) }
      case 'push-key':
        return { publicKey: await push.publicKey() }
      case 'push':
        await push.subscribe(command.subscription, device)
        return null
      case 'push-end':
        await push.unsubscribe(command.endpoint)
        return null
      case 'push-test':
        await push.test(command.endpoint)
        return null
      default:
        return await agent.run(command, (progress) =>
          this.sendMessage({ kind: 'progress', id: command.id, progress }),
        )
    }
  }

  private watchTorrent(infoHash: string | null, parts: readonly DetailsPart[], dataSaver: boolean): void {
    clearInterval(this.watchedTorrent?.timer)
    this.watchedTorrent = null
    if (infoHash === null || this.isClosed) return
    if (this.options.agent.details(infoHash, []) === null)
      throw new CommandError('unknown', `unknown torrent ${infoHash}`)
    const watched: WatchedTorrent = { infoHash, parts, files: [], lastSent: new Map(), timer: undefined }
    this.watchedTorrent = watched
    this.pollDetails(watched)
    watched.timer = setInterval(
      () => {
        try {
          this.pollDetails(watched)
        } catch (error) {
          this.abort(error, 'watch')
        }
      },
      dataSaver ? DATA_SAVER_INTERVAL_MS : DETAILS_POLL_INTERVAL_MS,
    )
  }

  /** Sends the watched torrent's details that have changed since the last poll. */
  private pollDetails(watched: WatchedTorrent): void {
    if (this.isBehind()) return
    const found = this.options.agent.details(watched.infoHash, watched.parts)
    if (found === null) return
    const { infoHash, files, ...others } = found
    const changed: Record<string, unknown> = {}
    for (const [part, value] of Object.entries(others)) {
      const text = JSON.stringify(value)
      if (watched.lastSent.get(part) === text) continue
      watched.lastSent.set(part, text)
      changed[part] = value
    }
    if (files !== undefined) {
      const rows = files.filter((row, i) => row !== watched.files[i])
      watched.files = files
      if (rows.length > 0) changed.files = rows
    }
    if (Object.keys(changed).length > 0)
      this.sendMessage({ kind: 'details', infoHash, ...(changed as Omit<Details, 'infoHash'>) })
  }
}

type WatchedTorrent = {
  readonly infoHash: string
  readonly parts: readonly DetailsPart[]
  /** The file rows that were last sent. */
  files: readonly FileRow[]
  readonly lastSent: Map<string, string>
  timer: NodeJS.Timeout | undefined
}

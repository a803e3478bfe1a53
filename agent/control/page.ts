// One connection of a program or page: commands in, answers out, and what it follows. Refuses: more commands
// at once than a limit, what is no command, and to hold more than a limit for who does not read.

import {
  type Command,
  type Details,
  type DetailsPart,
  type DeviceRow,
  type FileRow,
  type FromAgent,
  type Media,
  type PairingOffer,
  type Reply,
  type Results,
  readCommand,
  type Stretch,
} from '@skep/wire/control.ts'
import { CLOSE } from '@skep/wire/control-socket.ts'
import type { Controlled, Pushing } from './agent.ts'
import type { Answers } from './answers.ts'
import { type Feed, type Follower, SPARING_MS } from './feed.ts'
import type { Wanted } from './media.ts'
import { Refusal } from './refusal.ts'

/** Commands of one page that are not answered yet. */
const COMMANDS_MOST = 64
/** Who has more to read than this gets no patches until it has read it, bytes. */
const BEHIND_BYTES = 1024 * 1024
/** Between two looks at what it watches, milliseconds. */
const WATCH_MS = 1000
/** RFC 6455, section 7.4.1. */
const CLOSE_INTERNAL_ERROR = 1011

const FEW: readonly DetailsPart[] = ['files', 'peers', 'trackers', 'log']
const ALL: readonly DetailsPart[] = [...FEW, 'pieces']

/** They change nothing: done again, they are answered as things stand now. */
const READS: readonly Command['command'][] = [
  ...(['subscribe', 'unsubscribe', 'watch', 'media', 'read'] as const),
  ...(['list', 'show', 'export', 'browse', 'devices', 'push-key'] as const),
]

export type Result = Results[keyof Results] | null

export type Socket = {
  send(text: string): void
  /** Not read by the other side yet, bytes. */
  readonly unread: number
  close(code: number, reason: string): void
}

export type DeviceDesk = {
  offer(): PairingOffer
  rows(): readonly DeviceRow[]
  /** Rejects with `Refusal`. */
  revoke(device: string): Promise<readonly string[]>
}

export type PageOptions = {
  readonly socket: Socket
  readonly agent: Controlled
  readonly feed: Feed
  /** The same for who wants to save data. */
  readonly sparingFeed: Feed
  readonly answers: Answers<Result>
  readonly media: (infoHash: string, file: number) => Media
  readonly read: (wanted: Wanted, signal: AbortSignal) => Promise<Stretch>
  /** As far as this connection may: its own is marked. */
  readonly devices: DeviceDesk
  readonly push: Pushing
  /** Whose connection it is, as `Holder.device`. */
  readonly device: string | null
  readonly now: () => number
  /** A bug: what a command met that is no refusal. */
  readonly bug: (error: unknown, command: string) => void
}

export class Page implements Follower {
  private readonly o: PageOptions
  private running = 0
  private watched: Watched | null = null
  private gone = false
  private readonly ending = new AbortController()

  constructor(options: PageOptions) {
    this.o = options
    this.tell({ kind: 'welcome', agent: options.agent.agentRow() })
  }

  /** Never throws: a bug in parsing a command or in sending its reply closes only this connection. */
  hear(text: string): void {
    this.handle(text).catch((error: unknown) => this.abort(error, 'message'))
  }

  private abort(error: unknown, operation: string): void {
    this.o.bug(error, operation)
    this.o.socket.close(CLOSE_INTERNAL_ERROR, 'internal error; see the agent log')
  }

  private async handle(text: string): Promise<void> {
    const read = readCommand(text)
    if (read.ok) await this.answer(read.command)
    else if (read.id !== null)
      this.tell({ kind: 'reply', id: read.id, error: { code: 'malformed', message: read.reason } })
    else this.o.socket.close(CLOSE.malformed, read.reason)
  }

  send(message: string): void {
    if (!this.gone) this.o.socket.send(message)
  }

  isBehind(): boolean {
    return this.o.socket.unread > BEHIND_BYTES
  }

  closed(): void {
    this.gone = true
    this.ending.abort()
    this.leave()
    this.watch(null, [], false)
  }

  private tell(message: FromAgent): void {
    this.send(JSON.stringify(message))
  }

  private async answer(command: Command): Promise<void> {
    const { id } = command
    let reply: Reply
    this.running++
    try {
      if (this.running > COMMANDS_MOST)
        throw new Refusal(
          'busy',
          `${COMMANDS_MOST} commands are in progress, which is the limit; wait for a response`,
        )
      reply = { kind: 'reply', id, result: await this.once(command) }
    } catch (error) {
      if (!(error instanceof Refusal)) this.o.bug(error, command.command)
      reply = {
        kind: 'reply',
        id,
        error:
          error instanceof Refusal
            ? { code: error.code, message: error.message }
            : { code: 'internal', message: 'internal error; see the agent log' },
      }
    } finally {
      this.running--
    }
    this.tell(reply)
    // After its answer, so that a program knows which state it is.
    if (command.command !== 'subscribe' || this.gone) return
    this.leave()
    const { feed, sparingFeed } = this.o
    const followed = command.sparing ? sparingFeed : feed
    followed.follow(this)
  }

  private leave(): void {
    this.o.feed.leave(this)
    this.o.sparingFeed.leave(this)
  }

  private once(command: Command): Promise<Result> {
    const { id, key, ...asked } = command
    if (key === undefined || READS.includes(command.command)) return this.run(command)
    const { answers, now } = this.o
    return answers.once(key, JSON.stringify(asked), now(), () => this.run(command))
  }

  private async run(command: Command): Promise<Result> {
    const { agent, media, read, devices, push, device } = this.o
    switch (command.command) {
      case 'subscribe':
        return null
      case 'unsubscribe':
        this.leave()
        return null
      case 'watch':
        this.watch(command.torrent, command.parts ?? (command.sparing ? FEW : ALL), command.sparing)
        return null
      case 'media':
        return media(command.torrent, command.file)
      case 'read':
        return await read(command, this.ending.signal)
      case 'pair':
        return devices.offer()
      case 'devices':
        return { devices: devices.rows() }
      case 'revoke':
        return { revoked: await devices.revoke(command.device) }
      case 'push-key':
        return { publicKey: await push.key() }
      case 'push':
        await push.begin(command.subscription, device)
        return null
      case 'push-end':
        await push.end(command.endpoint)
        return null
      case 'push-test':
        await push.test(command.endpoint)
        return null
      default:
        return await agent.run(command, (progress) =>
          this.tell({ kind: 'progress', id: command.id, progress }),
        )
    }
  }

  private watch(infoHash: string | null, parts: readonly DetailsPart[], sparing: boolean): void {
    clearInterval(this.watched?.timer)
    this.watched = null
    if (infoHash === null || this.gone) return
    if (this.o.agent.details(infoHash, []) === null)
      throw new Refusal('unknown', `unknown torrent ${infoHash}`)
    const watched: Watched = { infoHash, parts, files: [], told: new Map(), timer: undefined }
    this.watched = watched
    this.look(watched)
    watched.timer = setInterval(
      () => {
        try {
          this.look(watched)
        } catch (error) {
          this.abort(error, 'watch')
        }
      },
      sparing ? SPARING_MS : WATCH_MS,
    )
  }

  /** Tells what is otherwise than a second ago. */
  private look(watched: Watched): void {
    if (this.isBehind()) return
    const found = this.o.agent.details(watched.infoHash, watched.parts)
    if (found === null) return
    const { infoHash, files, ...others } = found
    const changed: Record<string, unknown> = {}
    for (const [part, value] of Object.entries(others)) {
      const text = JSON.stringify(value)
      if (watched.told.get(part) === text) continue
      watched.told.set(part, text)
      changed[part] = value
    }
    if (files !== undefined) {
      const rows = files.filter((row, i) => row !== watched.files[i])
      watched.files = files
      if (rows.length > 0) changed.files = rows
    }
    if (Object.keys(changed).length > 0)
      this.tell({ kind: 'details', infoHash, ...(changed as Omit<Details, 'infoHash'>) })
  }
}

type Watched = {
  readonly infoHash: string
  readonly parts: readonly DetailsPart[]
  /** As they were told last. */
  files: readonly FileRow[]
  readonly told: Map<string, string>
  timer: NodeJS.Timeout | undefined
}

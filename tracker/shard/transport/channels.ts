// Channels and calls between shards. A channel is an ordered, two-way stream of messages to a named service
// on another replica, and a call is a channel with one request and one response. Every thread has the same
// interface: a `Multiplexer` carries channels over a message port to the replica thread, and from there over
// a link (links.ts). A message is lost only if its channel closes.

import type { MessagePort } from 'node:worker_threads'
import { count, decodeJson, encodeJson, type Message, text } from '@skep/wire/json.ts'
import * as v from 'valibot'
import {
  CHANNEL_MESSAGE_FRAME,
  CLOSE_CHANNEL_FRAME,
  MAX_BODY_BYTES,
  OPEN_CHANNEL_FRAME,
} from '../../consensus/transport/frames/frame.ts'

const addressSchema = v.object({
  /** A shard number selects any of its replicas that serves requests. `host:port` selects one replica. */
  target: v.union([count, text]),
  service: text,
  /** A lower bound on the target's monotonic clock minus the caller's, in milliseconds modulo 2^32. */
  clockOffsetMs: v.exactOptional(v.number()),
})
export type ChannelAddress = Message<typeof addressSchema>
export type ChannelTarget = ChannelAddress['target']

/** A kind of call with a JSON request and response. */
export type JsonService = {
  readonly name: string
  readonly request: v.GenericSchema
  readonly response: v.GenericSchema
}

export type ChannelHandlers = {
  readonly onMessage: (message: Uint8Array) => void
  /** Called once if the other end closes the channel or becomes unreachable, or if the channel fails. */
  readonly onClose: (reason: string) => void
}

export const CHANNEL_ID_BYTES = 4
export const MAX_MESSAGE_BYTES = MAX_BODY_BYTES - CHANNEL_ID_BYTES
const DEFAULT_CALL_TIMEOUT_MS = 5000
/** Maximum number of messages that wait for a channel to be connected. */
const MAX_WAITING_MESSAGES = 256

/** One end of a channel. Incoming messages wait until `receive` is called. */
export class Channel {
  private otherEnd!: Channel
  private handlers: ChannelHandlers | null = null
  private waitingMessages: Uint8Array[] = []
  private closeReason: string | null = null

  static createPair(): [Channel, Channel] {
    const [first, second] = [new Channel(), new Channel()]
    first.otherEnd = second
    second.otherEnd = first
    return [first, second]
  }

  get isClosed(): boolean {
    return this.closeReason !== null
  }

  receive(handlers: ChannelHandlers): void {
    const { closeReason } = this
    this.handlers = handlers
    for (const message of this.waitingMessages.splice(0))
      if (this.closeReason === closeReason) handlers.onMessage(message)
    if (closeReason !== null) handlers.onClose(closeReason)
  }

  /** Sends a message, which the caller must not modify afterwards. Does nothing on a closed channel. */
  send(message: Uint8Array): void {
    const { otherEnd } = this
    if (this.isClosed) return
    if (message.length > MAX_MESSAGE_BYTES)
      this.fail(`a message of ${message.length} bytes exceeds the maximum of ${MAX_MESSAGE_BYTES} bytes`)
    else if (otherEnd.handlers !== null) otherEnd.handlers.onMessage(message)
    else if (otherEnd.waitingMessages.push(message) > MAX_WAITING_MESSAGES)
      this.fail(`more than ${MAX_WAITING_MESSAGES} messages wait for a connection`)
  }

  close(reason = 'the channel was closed'): void {
    if (this.isClosed) return
    this.closeReason = this.otherEnd.closeReason = reason
    this.otherEnd.handlers?.onClose(reason)
  }

  /** Decodes a received message. If it is malformed, closes both ends with the reason and returns null. */
  decode<S extends v.GenericSchema>(schema: S, message: Uint8Array): v.InferOutput<S> | null {
    try {
      return decodeJson(schema, message)
    } catch (error) {
      this.fail((error as Error).message)
      return null
    }
  }

  private fail(reason: string): void {
    if (this.isClosed) return
    this.close(reason)
    this.handlers?.onClose(reason)
  }
}

/** Takes one end of a new channel and passes it on toward its address. */
export type ChannelRouter = (address: ChannelAddress, channel: Channel) => void

/** The body is a JSON address to open a channel, a message, or the reason to close the channel. */
type SendFrame = (kind: number, channelId: number, body: Uint8Array) => void

/** Carries many channels over one connection. A channel's ID is positive on the side that opened it. */
export class Multiplexer {
  private readonly channelsById = new Map<number, Channel>()
  private readonly sendFrame: SendFrame
  private readonly accept: ChannelRouter
  private lastChannelId = 0

  constructor(sendFrame: SendFrame, accept: ChannelRouter) {
    this.sendFrame = sendFrame
    this.accept = accept
  }

  static overPort(port: MessagePort, accept: ChannelRouter): Multiplexer {
    // A view of a larger buffer is copied, because the port would otherwise clone the whole buffer.
    const multiplexer = new Multiplexer(
      (kind, id, body) =>
        port.postMessage([kind, id, body.length === body.buffer.byteLength ? body : new Uint8Array(body)]),
      accept,
    )
    port.on('message', (frame: Parameters<SendFrame>) => multiplexer.receiveFrame(...frame))
    port.on('close', () => multiplexer.closeAll('the replica is stopping'))
    port.unref()
    return multiplexer
  }

  get channelCount(): number {
    return this.channelsById.size
  }

  readonly route: ChannelRouter = (address, channel) => {
    do this.lastChannelId = (this.lastChannelId % 0x7fffffff) + 1
    while (this.channelsById.has(this.lastChannelId))
    this.sendFrame(OPEN_CHANNEL_FRAME, this.lastChannelId, encodeJson(address))
    this.attach(this.lastChannelId, channel)
  }

  /** Handles a frame from the other side. Throws if an address is malformed. */
  receiveFrame(kind: number, sendersChannelId: number, body: Uint8Array): void {
    const id = -sendersChannelId
    if (kind === OPEN_CHANNEL_FRAME) {
      const address = decodeJson(addressSchema, body)
      const [near, far] = Channel.createPair()
      this.attach(id, near)
      this.accept(address, far)
    } else if (kind === CHANNEL_MESSAGE_FRAME) this.channelsById.get(id)?.send(body)
    else {
      const channel = this.channelsById.get(id)
      this.channelsById.delete(id)
      channel?.close(new TextDecoder().decode(body))
    }
  }

  closeAll(reason: string): void {
    const channels = [...this.channelsById.values()]
    this.channelsById.clear()
    for (const channel of channels) channel.close(reason)
  }

  private attach(id: number, channel: Channel): void {
    this.channelsById.set(id, channel)
    channel.receive({
      onMessage: (message) => this.sendFrame(CHANNEL_MESSAGE_FRAME, id, message),
      onClose: (reason) => {
        this.channelsById.delete(id)
        this.sendFrame(CLOSE_CHANNEL_FRAME, id, new TextEncoder().encode(reason))
      },
    })
  }
}

/** A thread's interface for opening channels and for offering services. */
export class ShardChannels {
  readonly route: ChannelRouter
  private readonly routersByService = new Map<string, ChannelRouter>()
  private readonly routeUnknownService: ChannelRouter

  /** `route` takes outgoing channels. By default, an incoming channel for an unknown service is closed. */
  constructor(route: ChannelRouter, routeUnknownService: ChannelRouter = rejectUnknownService) {
    this.route = route
    this.routeUnknownService = routeUnknownService
  }

  /** Returns the interface of a thread whose port leads toward the replica thread. */
  static overPort(port: MessagePort): ShardChannels {
    const multiplexer = Multiplexer.overPort(port, (address, channel) => channels.accept(address, channel))
    const channels: ShardChannels = new ShardChannels(multiplexer.route)
    return channels
  }

  /** Passes an incoming channel to its service. */
  readonly accept: ChannelRouter = (address, channel) =>
    (this.routersByService.get(address.service) ?? this.routeUnknownService)(address, channel)

  open(target: ChannelTarget, service: string): Channel {
    const [near, far] = Channel.createPair()
    this.route({ target, service }, far)
    return near
  }

  listen(service: string, onChannel: (channel: Channel, address: ChannelAddress) => void): void {
    this.routersByService.set(service, (address, channel) => onChannel(channel, address))
  }

  /**
   * Resolves with the response. Rejects if the handler throws, the target is unreachable or time runs out.
   */
  call(
    target: ChannelTarget,
    service: string,
    request: Uint8Array,
    timeoutMs = DEFAULT_CALL_TIMEOUT_MS,
  ): Promise<Uint8Array> {
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>()
    const name = typeof target === 'number' ? `shard ${target}` : target
    const fail = (reason: string): void => reject(new ShardCallFailed(`${name} is unavailable: ${reason}`))
    const timer = setTimeout(fail, timeoutMs, `no response within ${timeoutMs} ms`)
    const channel = this.open(target, service)
    channel.receive({ onMessage: resolve, onClose: fail })
    channel.send(request)
    return promise.finally(() => {
      clearTimeout(timer)
      channel.close()
    })
  }

  handleCalls(service: string, handle: (request: Uint8Array) => Promise<Uint8Array> | Uint8Array): void {
    this.listen(service, (channel) => {
      const respond = async (request: Uint8Array): Promise<void> => channel.send(await handle(request))
      channel.receive({
        onMessage: (request) => void respond(request).catch((error: Error) => channel.close(error.message)),
        onClose: () => {},
      })
    })
  }

  /** Like `call`, with a JSON request and response. It also rejects if either is malformed. */
  async callJson<S extends JsonService>(
    target: ChannelTarget,
    { name, response }: S,
    request: Message<S['request']>,
    timeoutMs?: number,
  ): Promise<v.InferOutput<S['response']>> {
    return decodeJson(response, await this.call(target, name, encodeJson(request), timeoutMs))
  }

  handleJsonCalls<S extends JsonService>(
    { name, request }: S,
    handle: (
      request: v.InferOutput<S['request']>,
    ) => Message<S['response']> | Promise<Message<S['response']>>,
  ): void {
    this.handleCalls(name, async (bytes) => encodeJson(await handle(decodeJson(request, bytes))))
  }
}

/** A call got no response. The message names the target and the reason. */
export class ShardCallFailed extends Error {
  override readonly name = 'ShardCallFailed'
}

const rejectUnknownService: ChannelRouter = ({ service }, channel) =>
  channel.close(`the replica does not offer the service ${service} yet`)

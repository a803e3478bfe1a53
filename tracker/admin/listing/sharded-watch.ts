// WatchSwarms over several shards. This replica opens a channel to each shard that owns a watched swarm, and
// merges their messages. A shard sends its next message only on request, so nothing queues up for a slow
// client. When a slot moves, the watch starts again with `reset`.

import { create, toJson } from '@bufbuild/protobuf'
import { Code, ConnectError } from '@connectrpc/connect'
import { sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import { decodeJson, encodeJson } from '@skep/wire/json.ts'
import {
  type WatchSwarmsRequest,
  WatchSwarmsRequestSchema,
  type WatchSwarmsResponse,
  WatchSwarmsResponseSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import * as v from 'valibot'
import { servedSlotsOf } from '../../shard/forward/fan-out.ts'
import type { Channel, ShardChannels } from '../../shard/transport/channels.ts'
import { protobufJson } from '../../shard/transport/protobuf.ts'
import { toWords } from '../../swarm/records/record.ts'
import { ALL_SLOTS } from '../../swarm/slots/ring/ring.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { slotList } from '../../swarm/slots/ring/schemas.ts'
import { monotonicMs } from '../../threads/state.ts'
import { WATCH_SERVICE } from './messages.ts'
import { periodMsOf, type ShardedWatcher, type SwarmWatchStreams } from './watchers.ts'

/** Maximum number of watches that this replica serves for the replicas of all shards together. */
const MAX_PARTS = 512
const RESTART_DELAY_MS = 500

/** `slots` is present in a shard's first message. `update` is null if the shard's slots have changed. */
const partMessageSchema = v.object({
  slots: v.optional(slotList, []),
  update: v.nullable(protobufJson(WatchSwarmsResponseSchema)),
})

/** The watch of one shard, as the merging replica sees it. */
type Part = {
  readonly channel: Channel
  /** The slots that the shard watches, or null until its first message. */
  slots: readonly number[] | null
  unsent: WatchSwarmsResponse | null
  /** True until the shard has sent the last message of its current update. */
  isIncomplete: boolean
}

export class ShardedWatch {
  private readonly routes: ShardRoutes
  private readonly channels: ShardChannels
  private readonly watchers: SwarmWatchStreams
  private partCount = 0

  constructor(routes: ShardRoutes, channels: ShardChannels, watchers: SwarmWatchStreams) {
    this.routes = routes
    this.channels = channels
    this.watchers = watchers
    channels.listen(WATCH_SERVICE, (channel) => this.servePart(channel))
  }

  readonly watchAllShards: ShardedWatcher = (request, endMs, signal) =>
    this.watchUntil(request, endMs, signal)

  private async *watchUntil(request: WatchSwarmsRequest, endMs: number, signal: AbortSignal) {
    const { routes } = this
    do {
      const slotOf = (hash: Uint8Array): number => routes.slotOf(toWords(hash), 0)
      const slots = new Set(request.infoHashes.length === 0 ? ALL_SLOTS : request.infoHashes.map(slotOf))
      const shards = new Set([...slots].map((slot) => routes.ownerOf(slot)))
      const merger = new WatchMerger(this.channels, request, [...shards], signal)
      try {
        yield* merger.updates(slots, periodMsOf(request), endMs)
      } finally {
        merger.close()
      }
    } while (monotonicMs() < endMs && (await sleepUnlessAborted(RESTART_DELAY_MS, signal)))
  }

  /** Serves this shard's part. The first message is the request, and every message asks for one update. */
  private servePart(channel: Channel): void {
    if (this.partCount >= MAX_PARTS) return void channel.close(`it already serves ${MAX_PARTS} watches`)
    this.partCount++
    const closed = new AbortController()
    let updates: ReturnType<SwarmWatchStreams['watchThisShard']> | null = null
    const sendNextUpdate = async (message: Uint8Array): Promise<void> => {
      const first = updates === null ? { slots: servedSlotsOf(this.routes) } : {}
      updates ??= this.watchers.watchThisShard(
        decodeJson(protobufJson(WatchSwarmsRequestSchema), message),
        closed.signal,
      )
      const { value, done } = await updates.next()
      const update =
        done === true ? null : toJson(WatchSwarmsResponseSchema, create(WatchSwarmsResponseSchema, value))
      channel.send(encodeJson({ ...first, update }))
    }
    channel.receive({
      onMessage: (message) =>
        void sendNextUpdate(message).catch(() => channel.send(encodeJson({ update: null }))),
      onClose: () => {
        this.partCount--
        closed.abort()
        void updates?.return(undefined)
      },
    })
  }
}

/** One attempt to watch a fixed set of shards. */
class WatchMerger {
  private readonly parts: Part[] = []
  private readonly signal: AbortSignal
  private failure: ConnectError | null = null
  private mustRestart = false
  private wake = (): void => {}
  private readonly onAbort = (): void => this.wake()

  constructor(channels: ShardChannels, request: WatchSwarmsRequest, shards: number[], signal: AbortSignal) {
    this.signal = signal
    signal.addEventListener('abort', this.onAbort)
    for (const shard of shards) {
      const part: Part = {
        channel: channels.open(shard, WATCH_SERVICE),
        slots: null,
        unsent: null,
        isIncomplete: true,
      }
      this.parts.push(part)
      part.channel.send(encodeJson(toJson(WatchSwarmsRequestSchema, request)))
      part.channel.receive({
        onMessage: (message) => this.receive(part, message),
        onClose: (reason) => {
          // After a lost connection, another replica of the shard may serve the watch.
          if (part.slots !== null) this.mustRestart = true
          else
            this.failure = new ConnectError(
              `cannot watch: shard ${shard} is unavailable: ${reason}`,
              Code.Unavailable,
            )
          this.wake()
        },
      })
    }
  }

  private receive(part: Part, message: Uint8Array): void {
    const decoded = part.channel.decode(partMessageSchema, message)
    if (decoded === null) return
    part.unsent = decoded.update
    if (part.unsent === null || (part.unsent.reset && part.slots !== null)) this.mustRestart = true
    part.slots ??= decoded.slots
    this.wake()
  }

  /** Yields merged messages until the watch must start again. `slots` must each be watched by one shard. */
  async *updates(slots: ReadonlySet<number>, periodMs: number, endMs: number) {
    const { parts } = this
    if (!(await this.waitUntil(() => parts.every((part) => part.slots !== null)))) return
    const watched = parts.flatMap((part) => part.slots!).filter((slot) => slots.has(slot))
    if (watched.length !== slots.size || new Set(watched).size !== slots.size) return
    for (let reset = true; monotonicMs() < endMs; reset = false) {
      if (!(await this.waitUntil(() => parts.some((part) => part.unsent !== null)))) return
      const ready = parts.filter((part) => part.unsent !== null)
      const updates = ready.map((part) => part.unsent!)
      for (const part of ready) Object.assign(part, { isIncomplete: part.unsent!.more, unsent: null })
      const more = parts.some((part) => part.isIncomplete)
      const [swarms, gone] = [updates.flatMap((each) => each.swarms), updates.flatMap((each) => each.gone)]
      yield { reset, more, swarms, gone, peers: updates.flatMap((each) => each.peers) }
      for (const { channel } of ready) channel.send(new Uint8Array(0))
      if (!more && !(await sleepUnlessAborted(periodMs, this.signal))) return
    }
  }

  /** Resolves with false if the watch has ended first. Throws if a shard is unavailable. */
  private async waitUntil(condition: () => boolean): Promise<boolean> {
    for (;;) {
      if (this.failure !== null) throw this.failure
      if (this.mustRestart || this.signal.aborted) return false
      if (condition()) return true
      await new Promise<void>((resolve) => {
        this.wake = resolve
      })
    }
  }

  close(): void {
    this.signal.removeEventListener('abort', this.onAbort)
    for (const { channel } of this.parts) channel.close()
  }
}

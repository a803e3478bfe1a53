// The main thread's handle to the listing thread. It starts the thread on the first call, forwards calls, and
// pulls stream chunks on demand. The thread is read-only, so its failure does not stop the replica; the next
// call starts a new one.

import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { FairSlots, type SlotOwner } from '@skep/runtime/limits/fair-slots.ts'
import { WORKER_FLAGS } from '@skep/runtime/worker-flags.ts'
import {
  type CallResponse,
  connectErrorResponse,
  type RpcRequest,
} from '../../frontend/http/request/messages.ts'
import { Multiplexer, ShardChannels } from '../../shard/transport/channels.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { monotonicMs } from '../../threads/state.ts'
import {
  LIST_SERVICE,
  type ListingCommand,
  type ListingEvent,
  type ListingWorkerData,
  WATCH_SERVICE,
} from './messages.ts'

/** Maximum number of concurrent calls, including streams. A call over its client's share gets Unavailable. */
const MAX_CONCURRENT_CALLS = 128
/** Time allowed for WatchSwarms streams to end gracefully at shutdown. */
const STREAM_SHUTDOWN_TIMEOUT_MS = 1000
/** Heap limits of the listing thread, in MiB. Sorting a million torrent names takes about 200 MiB. */
const WORKER_HEAP_LIMITS = { maxYoungGenerationSizeMb: 16, maxOldGenerationSizeMb: 1024 }

type RunningWorker = {
  readonly worker: Worker
  readonly exited: Promise<void>
  readonly multiplexer: Multiplexer
}
type EventCallback = (event: ListingEvent | null) => void
type ChunkEvent = Extract<ListingEvent, { kind: 'chunk' }>

/**
 * Handle to the listing thread, which starts on first use. `onEnd` is called with the error if the thread
 * crashes. `channels` leads to the other shards.
 */
export class ListingThread {
  private readonly store: StoreBuffers
  private readonly channels: ShardChannels
  private readonly onThreadError: (error: unknown) => void
  /**
   * Callbacks that wait for the thread's next event, by call ID. They get null if the thread exits or the
   * client disconnects.
   */
  private readonly eventCallbacksByCallId = new Map<number, EventCallback>()
  /** Each slot is held by the function that cancels its call. */
  private readonly callSlots = new FairSlots<() => void>(MAX_CONCURRENT_CALLS, (cancel) => cancel())
  private runningWorker: RunningWorker | null = null
  private isStopping = false
  private lastCallId = 0

  constructor(
    store: StoreBuffers,
    onEnd: (error: unknown) => void,
    channels = new ShardChannels((_, channel) => channel.close()),
  ) {
    this.store = store
    this.onThreadError = onEnd
    this.channels = channels
    for (const service of [LIST_SERVICE, WATCH_SERVICE])
      channels.listen(service, (channel, address) => {
        if (this.isStopping) return channel.close('its replica is stopping')
        this.runningWorker ??= this.spawn()
        this.runningWorker.multiplexer.route(address, channel)
      })
  }

  /** Handles a ListSwarms or WatchSwarms call, which is charged to `owner`. Never rejects. */
  async call({ signal, client: _, ...request }: RpcRequest, owner: SlotOwner): Promise<CallResponse> {
    if (this.isStopping) return connectErrorResponse(503, 'unavailable', 'tracker is stopping')
    this.runningWorker ??= this.spawn()
    const { worker } = this.runningWorker
    const callId = ++this.lastCallId
    const onDisconnect = (): void => {
      this.callSlots.release(onDisconnect)
      worker.postMessage({ kind: 'disconnected', callId } satisfies ListingCommand)
      this.eventCallbacksByCallId.get(callId)?.(null)
    }
    if (!this.callSlots.tryAcquire(onDisconnect, owner))
      return connectErrorResponse(503, 'unavailable', 'too many concurrent listing requests; try again')
    const end = (): void => {
      this.callSlots.release(onDisconnect)
      signal.removeEventListener('abort', onDisconnect)
      this.eventCallbacksByCallId.delete(callId)
    }
    signal.addEventListener('abort', onDisconnect)
    const event = await this.sendAndAwaitEvent(worker, { kind: 'call', callId, owner, ...request })
    if (event?.kind !== 'response') {
      end()
      return connectErrorResponse(503, 'unavailable', 'listing the swarms failed; try again')
    }
    const trailer = event.trailer === null ? null : new Headers(event.trailer)
    const response = { status: event.status, header: new Headers(event.header), trailer }
    if (event.body === null) return { ...response, body: this.streamChunks(worker, callId, trailer, end) }
    end()
    return { ...response, body: event.body }
  }

  /** Sends a command and resolves with the thread's next event for that call. */
  private sendAndAwaitEvent(
    worker: Worker,
    command: Extract<ListingCommand, { callId: number }>,
  ): Promise<ListingEvent | null> {
    return new Promise((resolve) => {
      this.eventCallbacksByCallId.set(command.callId, resolve)
      worker.postMessage(command)
    })
  }

  /** Yields a stream's chunks. If the thread exits, it ends early and the client sees a truncated stream. */
  private async *streamChunks(
    worker: Worker,
    callId: number,
    trailer: Headers | null,
    end: () => void,
  ): AsyncGenerator<Uint8Array<ArrayBuffer>> {
    try {
      for (;;) {
        const chunk = (await this.sendAndAwaitEvent(worker, { kind: 'next', callId })) as ChunkEvent | null
        for (const [name, value] of chunk?.trailer ?? []) trailer?.set(name, value)
        if (chunk === null || chunk.bytes === null) return
        yield chunk.bytes
      }
    } finally {
      worker.postMessage({ kind: 'disconnected', callId } satisfies ListingCommand)
      end()
    }
  }

  private spawn(): RunningWorker {
    const { port1, port2: channelPort } = new MessageChannel()
    const workerData: ListingWorkerData = { store: this.store, channelPort }
    const options = {
      workerData,
      transferList: [channelPort],
      name: 'listing',
      resourceLimits: WORKER_HEAP_LIMITS,
    }
    const worker = new Worker(new URL('./thread.ts', import.meta.url), { ...WORKER_FLAGS, ...options })
    worker.on('message', (event: ListingEvent) => this.eventCallbacksByCallId.get(event.callId)?.(event))
    const exited = new Promise<void>((resolve) => {
      worker.on('error', this.onThreadError)
      worker.on('exit', () => {
        this.runningWorker = null
        for (const callback of [...this.eventCallbacksByCallId.values()]) callback(null)
        resolve()
      })
    })
    return { worker, exited, multiplexer: Multiplexer.overPort(port1, this.channels.route) }
  }

  /** Ends all streams gracefully, so that their clients reconnect to another replica. */
  async endWatchStreams(): Promise<void> {
    this.isStopping = true
    this.runningWorker?.worker.postMessage({ kind: 'finish' } satisfies ListingCommand)
    for (
      const until = monotonicMs() + STREAM_SHUTDOWN_TIMEOUT_MS;
      this.eventCallbacksByCallId.size > 0 && monotonicMs() < until;
    )
      await sleep(STREAM_SHUTDOWN_TIMEOUT_MS / 100)
  }

  async stop(): Promise<void> {
    this.isStopping = true
    this.runningWorker?.worker.postMessage({ kind: 'stop' } satisfies ListingCommand)
    await this.runningWorker?.exited
  }
}

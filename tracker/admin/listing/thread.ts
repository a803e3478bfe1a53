// The worker thread that serves ListSwarms and WatchSwarms, so that announces never wait for a listing. It
// reads the shared swarm table concurrently with the writer and handles whole calls, including serialization.
// A stream's next chunk is produced only after the previous one was consumed.

import { randomBytes } from 'node:crypto'
import { parentPort, workerData } from 'node:worker_threads'
import { createContextKey, createContextValues } from '@connectrpc/connect'
import type { SlotOwner } from '@skep/runtime/limits/fair-slots.ts'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { RpcDispatcher } from '../../frontend/rpc/service.ts'
import { ShardChannels } from '../../shard/transport/channels.ts'
import { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import { Store } from '../../swarm/table/store.ts'
import { listSwarms } from './list.ts'
import type { ListingCommand, ListingEvent, ListingWorkerData } from './messages.ts'
import { Paginator } from './pages.ts'
import { ShardedList } from './sharded-list.ts'
import { ShardedWatch } from './sharded-watch.ts'
import { SwarmWatchStreams } from './watchers.ts'

type ResponseChunkStream = AsyncIterator<Uint8Array<ArrayBuffer>>
/** State of a call in progress. */
type Call = {
  readonly abortController: AbortController
  stream: ResponseChunkStream | null
  trailer: Headers | null
}

const CLIENT_CONTEXT_KEY = createContextKey<SlotOwner>({ identity: '', network: '', isAdmin: false })
const store = new Store((workerData as ListingWorkerData).store)
const paginator = new Paginator(store, randomBytes(6).toString('hex'))
const watchers = new SwarmWatchStreams(store)
const routes = new ShardRoutes(store)
const channels = ShardChannels.overPort((workerData as ListingWorkerData).channelPort)
const shardedList = new ShardedList(store, routes, channels)
const shardedWatch = new ShardedWatch(routes, channels, watchers)
const activeCallsById = new Map<number, Call>()
const service = new RpcDispatcher((router) => {
  router.rpc(Tracker.method.listSwarms, (request) =>
    routes.isSharded ? shardedList.listSwarms(request) : listSwarms(store, paginator, request),
  )
  router.rpc(Tracker.method.watchSwarms, (request, { signal, values }) =>
    watchers.watch(request, values.get(CLIENT_CONTEXT_KEY), signal, shardedWatch.watchAllShards),
  )
})

async function handleCall({
  callId,
  owner,
  ...request
}: Extract<ListingCommand, { kind: 'call' }>): Promise<void> {
  const call: Call = { abortController: new AbortController(), stream: null, trailer: null }
  activeCallsById.set(callId, call)
  const context = createContextValues().set(CLIENT_CONTEXT_KEY, owner)
  const callRequest = { ...request, client: null, signal: call.abortController.signal }
  const { status, header, body, trailer } = await service.handle(callRequest, context)
  const unaryBody = body instanceof Uint8Array ? body : null
  if (unaryBody !== null) activeCallsById.delete(callId)
  else if (!activeCallsById.has(callId)) return
  else {
    call.stream = (body as AsyncIterable<Uint8Array<ArrayBuffer>>)[Symbol.asyncIterator]()
    call.trailer = trailer
  }
  postToMainThread({
    kind: 'response',
    callId,
    status,
    header: [...header],
    body: unaryBody,
    trailer: headerEntriesOf(trailer),
  })
}

async function sendNextChunk(callId: number): Promise<void> {
  const call = activeCallsById.get(callId)
  // A call that was evicted between two chunks no longer exists, so end its stream.
  if (call === undefined || call.stream === null)
    return postToMainThread({ kind: 'chunk', callId, bytes: null, trailer: null })
  const { value, done } = await call.stream.next()
  if (done === true) activeCallsById.delete(callId)
  const trailer = done === true ? headerEntriesOf(call.trailer) : null
  postToMainThread({ kind: 'chunk', callId, bytes: done === true ? null : value, trailer })
}

function cancelCall(id: number): void {
  const call = activeCallsById.get(id)
  activeCallsById.delete(id)
  call?.abortController.abort()
  void call?.stream?.return?.()
}

function headerEntriesOf(headers: Headers | null) {
  return headers === null ? null : [...headers]
}

function postToMainThread(event: ListingEvent): void {
  parentPort!.postMessage(event)
}

parentPort!.on('message', (command: ListingCommand) => {
  if (command.kind === 'call') void handleCall(command)
  else if (command.kind === 'next') void sendNextChunk(command.callId)
  else if (command.kind === 'disconnected') cancelCall(command.callId)
  else if (command.kind === 'finish') watchers.endAllStreams()
  else {
    for (const id of activeCallsById.keys()) cancelCall(id)
    parentPort!.close()
  }
})

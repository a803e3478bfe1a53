// The worker thread that serves ListSwarms and WatchSwarms, so that announces never wait for a listing. It
// reads the shared swarm table concurrently with the writer and handles whole calls, including serialization.
// A stream's next chunk is produced only after the previous one was consumed.

import { randomBytes } from 'node:crypto'
import { parentPort, workerData } from 'node:worker_threads'
import { createContextKey, createContextValues } from '@connectrpc/connect'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { Store } from '../../swarm/table/store.ts'
import { RpcDispatcher } from '../rpc/service.ts'
import { listSwarms } from './list.ts'
import type { ListingCommand, ListingData, ListingEvent } from './messages.ts'
import { Paginator } from './pages.ts'
import { Watchers } from './watchers.ts'

type Stream = AsyncIterator<Uint8Array<ArrayBuffer>>
/** State of a call in progress. */
type Call = { readonly abortController: AbortController; stream: Stream | null; trailer: Headers | null }

const CLIENT_CONTEXT_KEY = createContextKey('')
const store = new Store((workerData as ListingData).store)
const pages = new Paginator(store, randomBytes(6).toString('hex'))
const watchers = new Watchers(store)
const calls = new Map<number, Call>()
const service = new RpcDispatcher((router) => {
  router.rpc(Tracker.method.listSwarms, (request) => listSwarms(store, pages, request))
  router.rpc(Tracker.method.watchSwarms, (request, { signal, values }) =>
    watchers.watch(request, values.get(CLIENT_CONTEXT_KEY), signal),
  )
})

async function handleCall({
  id,
  client,
  ...request
}: Extract<ListingCommand, { kind: 'call' }>): Promise<void> {
  const call: Call = { abortController: new AbortController(), stream: null, trailer: null }
  calls.set(id, call)
  const context = createContextValues().set(CLIENT_CONTEXT_KEY, client)
  const callRequest = { ...request, client: null, signal: call.abortController.signal }
  const { status, header, body, trailer } = await service.handle(callRequest, context)
  const unaryBody = body instanceof Uint8Array ? body : null
  if (unaryBody !== null) calls.delete(id)
  else if (!calls.has(id)) return
  else {
    call.stream = (body as AsyncIterable<Uint8Array<ArrayBuffer>>)[Symbol.asyncIterator]()
    call.trailer = trailer
  }
  postToMainThread({
    kind: 'response',
    id,
    status,
    header: [...header],
    body: unaryBody,
    trailer: fieldsOf(trailer),
  })
}

async function sendNextChunk(id: number): Promise<void> {
  const call = calls.get(id)
  if (call === undefined || call.stream === null) return
  const { value, done } = await call.stream.next()
  if (done === true) calls.delete(id)
  const trailer = done === true ? fieldsOf(call.trailer) : null
  postToMainThread({ kind: 'chunk', id, bytes: done === true ? null : value, trailer })
}

function cancelCall(id: number): void {
  const call = calls.get(id)
  calls.delete(id)
  call?.abortController.abort()
  void call?.stream?.return?.()
}

const fieldsOf = (headers: Headers | null) => (headers === null ? null : [...headers])

function postToMainThread(event: ListingEvent): void {
  parentPort!.postMessage(event)
}

parentPort!.on('message', (command: ListingCommand) => {
  if (command.kind === 'call') void handleCall(command)
  else if (command.kind === 'next') void sendNextChunk(command.id)
  else if (command.kind === 'disconnected') cancelCall(command.id)
  else if (command.kind === 'finish') watchers.finish()
  else {
    for (const id of calls.keys()) cancelCall(id)
    parentPort!.close()
  }
})

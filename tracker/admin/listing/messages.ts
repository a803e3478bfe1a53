// Messages between the main thread and the listing thread.

import type { MessagePort } from 'node:worker_threads'
import type { SlotOwner } from '@skep/runtime/limits/fair-slots.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'

type HeaderFields = [string, string][]

/** The services through which a listing thread reads the swarms of other shards. */
export const LIST_SERVICE = 'list-swarms'
export const WATCH_SERVICE = 'watch-swarms'

export type ListingWorkerData = {
  readonly store: StoreBuffers
  /** Carries the thread's channels to and from other shards. */
  readonly channelPort: MessagePort
}

/** A command from the main thread. `callId` identifies a call and is assigned by the main thread. */
export type ListingCommand =
  | {
      readonly kind: 'call'
      readonly callId: number
      readonly httpVersion: string
      readonly method: string
      readonly path: string
      readonly headerFields: readonly (readonly [string, string])[]
      readonly body: Uint8Array<ArrayBuffer>
      /** The client that the call's stream is charged to. */
      readonly owner: SlotOwner
    }
  /** Requests a stream's next chunk after the previous one was consumed. */
  | { readonly kind: 'next'; readonly callId: number }
  /** Cancels a call because its client has disconnected. */
  | { readonly kind: 'disconnected'; readonly callId: number }
  /** Ends all WatchSwarms streams gracefully, as if their lifetime had expired. */
  | { readonly kind: 'finish' }
  | { readonly kind: 'stop' }

export type ListingEvent =
  | {
      readonly kind: 'response'
      readonly callId: number
      readonly status: number
      readonly header: HeaderFields
      /** The response body. Null for a stream, whose chunks are requested with `next` commands. */
      readonly body: Uint8Array<ArrayBuffer> | null
      readonly trailer: HeaderFields | null
    }
  /** A chunk of a stream. Null `bytes` marks the end. */
  | {
      readonly kind: 'chunk'
      readonly callId: number
      readonly bytes: Uint8Array<ArrayBuffer> | null
      readonly trailer: HeaderFields | null
    }

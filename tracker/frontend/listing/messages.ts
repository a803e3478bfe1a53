// Messages between the main thread and the listing thread.

import type { StoreBuffers } from '../../swarm/table/layout.ts'

type Fields = readonly (readonly [string, string])[]

export type ListingData = { readonly store: StoreBuffers }

/** A command from the main thread. `id` identifies a call and is assigned by the main thread. */
export type ListingCommand =
  | {
      readonly kind: 'call'
      readonly id: number
      readonly httpVersion: string
      readonly method: string
      readonly path: string
      readonly fields: Fields
      readonly body: Uint8Array<ArrayBuffer>
      /** A key derived from the client's IP address, used to limit its streams. */
      readonly client: string
    }
  /** Requests a stream's next chunk after the previous one was consumed. */
  | { readonly kind: 'next'; readonly id: number }
  /** Cancels a call because its client has disconnected. */
  | { readonly kind: 'disconnected'; readonly id: number }
  /** Ends all WatchSwarms streams gracefully, as if their lifetime had expired. */
  | { readonly kind: 'finish' }
  | { readonly kind: 'stop' }

export type ListingEvent =
  | {
      readonly kind: 'response'
      readonly id: number
      readonly status: number
      readonly header: Fields
      /** The response body. Null for a stream, whose chunks are requested with `next` commands. */
      readonly body: Uint8Array<ArrayBuffer> | null
      readonly trailer: Fields | null
    }
  /** A chunk of a stream. Null `bytes` marks the end. */
  | {
      readonly kind: 'chunk'
      readonly id: number
      readonly bytes: Uint8Array<ArrayBuffer> | null
      readonly trailer: Fields | null
    }

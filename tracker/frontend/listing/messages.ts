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
      /** The client's key for per-client limits. */
      readonly client: string
    }
  /** Requests a stream's next chunk after the previous one was consumed. */
  | { readonly kind: 'next'; readonly id: number }
  /** The client has disconnected. */
  | { readonly kind: 'disconnected'; readonly id: number }
  /** Ends all streams as if their lifetime had expired. */
  | { readonly kind: 'finish' }
  | { readonly kind: 'stop' }

export type ListingEvent =
  | {
      readonly kind: 'response'
      readonly id: number
      readonly status: number
      readonly header: Fields
      /** Null for a stream, whose chunks are requested with `next`. */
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

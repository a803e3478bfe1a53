// Requests and responses that are independent of the HTTP version, and the interface to the gRPC/Connect API.

import type { ClientAddress } from './address.ts'

/** Maximum size of an RPC request body, in bytes. A scrape of 256 hex info_hashes takes 11 KiB of JSON. */
export const MAX_CALL_BYTES = 16 * 1024

/** Request header fields in order, with lowercase names. */
export type HeaderFields = readonly (readonly [string, string])[]

/** The request line and header fields of an HTTP request. */
export type RequestHead = {
  readonly httpVersion: '1.1' | '2.0'
  readonly method: string
  /** The percent-decoded path, without the query. */
  readonly path: string
  /** The query, without the question mark. */
  readonly query: string
  /** The authority of an absolute target or of HTTP/2, otherwise the Host header. */
  readonly host: string
  readonly fields: HeaderFields
}

/** Returns all values of a header field joined by commas, or '' if there are none. */
export const headerValue = (fields: HeaderFields, name: string): string =>
  fields
    .filter((field) => field[0] === name)
    .map((field) => field[1])
    .join(',')

type Bytes = Uint8Array<ArrayBuffer>

export type HttpResponse = {
  readonly status: number
  readonly headers: { readonly [name: string]: string }
  /** The whole body, or a stream whose chunks are produced on demand. */
  readonly body: Bytes | AsyncIterable<Bytes>
  /** The gRPC trailers, which are complete once the body has ended. */
  readonly trailer?: Headers | null
  /** If true, an HTTP/1.1 connection closes after this response. */
  readonly close?: true
}

export type CallRequest = {
  readonly httpVersion: string
  readonly method: string
  /** The URL path of the RPC, without the query. */
  readonly path: string
  readonly fields: HeaderFields
  readonly body: Bytes
  /** The client's address. Null if a trusted proxy did not report it. */
  readonly client: ClientAddress | null
  /** True if the request used TLS, directly or according to a trusted proxy. */
  readonly secure?: boolean
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal
}

type RpcResponse<Body> = {
  readonly status: number
  readonly header: Headers
  readonly body: Body
  /** The trailers, which are complete once the body has ended. Null for every protocol except gRPC. */
  readonly trailer: Headers | null
}
/** A streaming response. Each chunk is produced on demand. */
export type StreamCallResponse = RpcResponse<AsyncIterable<Bytes>>
export type CallResponse = RpcResponse<Bytes> | StreamCallResponse

export const isStream = (response: CallResponse): response is StreamCallResponse =>
  !(response.body instanceof Uint8Array)

/**
 * Returns an error response in Connect's JSON format, for errors that occur before a protocol is selected.
 */
export const errorCallResponse = (status: number, code: string, message: string): RpcResponse<Bytes> => ({
  status,
  header: new Headers({ 'content-type': 'application/json' }),
  body: Buffer.from(JSON.stringify({ code, message })),
  trailer: null,
})

export const toHttpResponse = ({ status, header, body, trailer }: CallResponse): HttpResponse => ({
  status,
  headers: Object.fromEntries(header),
  body,
  trailer,
})

/** The gRPC/Connect API, as the HTTP server sees it. ../../rpc/ implements it. */
export type RpcHandler = {
  /** Number of calls in progress. */
  readonly inFlight: number
  /** True if `path` belongs to the API. */
  matches(path: string): boolean
  handle(request: CallRequest): Promise<CallResponse>
  /**
   * Runs slow first-use initialization, so that no client has to wait for it. Called once, before the server
   * listens.
   */
  warmUp(): Promise<void>
}

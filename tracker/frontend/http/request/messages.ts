// Requests and responses that are independent of the HTTP version, and the interface to the gRPC/Connect API.

import { addressText, type ClientAddress } from '@skep/wire/net/client-address.ts'

/** Maximum size of an RPC request body, in bytes. A scrape of 256 hex info_hashes takes 11 KiB of JSON. */
export const MAX_RPC_BODY_BYTES = 16 * 1024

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
  readonly headerFields: HeaderFields
}

/** Returns all values of a header field joined by commas, or '' if there are none. */
export function headerValue(fields: HeaderFields, name: string): string {
  return fields
    .filter((field) => field[0] === name)
    .map((field) => field[1])
    .join(',')
}

type Bytes = Uint8Array<ArrayBuffer>

export type HttpResponse = {
  readonly status: number
  readonly headers: { readonly [name: string]: string }
  /** The whole body, or a stream whose chunks are produced on demand. */
  readonly body: Bytes | AsyncIterable<Bytes>
  /** The gRPC trailers, which are complete once the body has ended. */
  readonly trailer?: Headers | null
  /** If true, an HTTP/1.1 connection closes after this response. */
  readonly closeConnection?: true
}

export type RpcRequest = {
  readonly httpVersion: string
  readonly method: string
  /** The URL path of the RPC, without the query. */
  readonly path: string
  readonly headerFields: HeaderFields
  readonly body: Bytes
  /** The client's address. Null if a trusted proxy did not report it. */
  readonly client: ClientAddress | null
  /** True if the request used TLS, directly or according to a trusted proxy. */
  readonly usesTls?: boolean
  /** The monotonic time from which the request's deadline counts, in milliseconds. By default, now. */
  readonly arrivedAtMs?: number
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
/** A streaming RPC response. Each chunk of its body is produced on demand. */
export type StreamCallResponse = RpcResponse<AsyncIterable<Bytes>>
export type CallResponse = RpcResponse<Bytes> | StreamCallResponse

export function isStreamingResponse(response: CallResponse): response is StreamCallResponse {
  return !(response.body instanceof Uint8Array)
}

/**
 * Returns an error response in Connect's JSON format, for errors that occur before a protocol is selected.
 */
export function connectErrorResponse(status: number, code: string, message: string): RpcResponse<Bytes> {
  return {
    status,
    header: new Headers({ 'content-type': 'application/json' }),
    body: Buffer.from(JSON.stringify({ code, message })),
    trailer: null,
  }
}

export function toHttpResponse({ status, header, body, trailer }: CallResponse): HttpResponse {
  return {
    status,
    headers: Object.fromEntries(header),
    body,
    trailer,
  }
}

/** The gRPC/Connect API, as the HTTP server sees it. ../../rpc/ implements it. */
export type RpcHandler = {
  /** Number of calls in progress. */
  readonly callsInFlight: number
  /** True if `path` is that of a method. */
  handlesPath(path: string): boolean
  handle(request: RpcRequest): Promise<CallResponse>
}

/** Returns the value of the first field with this lowercase name, or '' if there is none. */
export function firstHeaderValue({ headerFields }: RpcRequest, name: string): string {
  return headerFields.find((field) => field[0] === name)?.[1] ?? ''
}

/** Returns the client's address, or '' if it is unknown. */
export function clientAddressText({ client }: RpcRequest): string {
  return client === null ? '' : addressText(client)
}

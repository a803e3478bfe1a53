// Runs RPCs through ConnectRPC, from request bytes to response bytes, for the gRPC, gRPC-Web and Connect
// protocols over any HTTP version. Rejects requests that violate the schema, and unknown fields in JSON. The
// handlers are in tracker-service.ts.

import { type DescMessage, fromBinary, type Message } from '@bufbuild/protobuf'
import { ViolationsSchema } from '@bufbuild/protovalidate/gen/buf/validate/validate_pb.js'
import {
  Code,
  ConnectError,
  type ConnectRouter,
  type ContextValues,
  createConnectRouter,
  createContextValues,
  type Interceptor,
} from '@connectrpc/connect'
import type { UniversalHandler } from '@connectrpc/connect/protocol'
import { Cluster } from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { ISSUE_SIGN_IN_CODES_PATH, REDEEM_SIGN_IN_CODE_PATH } from '@skep/wire/tracker/sign-in.ts'
import {
  type CallResponse,
  connectErrorResponse,
  MAX_RPC_BODY_BYTES,
  type RpcRequest,
} from '../http/request/messages.ts'
import { compileValidator, formatViolation } from './validation.ts'

/** Path prefix of the Tracker service's RPCs. */
export const TRACKER_RPC_PREFIX = `/${Tracker.typeName}/`
/** Path prefix of the control API's RPCs, which are forwarded to it. */
export const CLUSTER_RPC_PREFIX = `/${Cluster.typeName}/`
/** The methods of the HTTP port. It reads a request whole, so none of them takes a stream. */
export const RPC_PATHS: ReadonlySet<string> = new Set([
  ...[...Tracker.methods, ...Cluster.methods]
    .filter(({ methodKind }) => methodKind === 'unary' || methodKind === 'server_streaming')
    .map(({ parent, name }) => `/${parent.typeName}/${name}`),
  ISSUE_SIGN_IN_CODES_PATH,
  REDEEM_SIGN_IN_CODE_PATH,
])

export class RpcDispatcher {
  private readonly handlersByPath = new Map<string, UniversalHandler>()

  constructor(routes: (router: ConnectRouter) => void) {
    const router = createConnectRouter({
      interceptors: [validationInterceptor()],
      readMaxBytes: MAX_RPC_BODY_BYTES,
      jsonOptions: { ignoreUnknownFields: false, alwaysEmitImplicit: true },
    })
    routes(router)
    for (const handler of router.handlers) this.handlersByPath.set(handler.requestPath, handler)
  }

  async handle(request: RpcRequest, context: ContextValues = createContextValues()): Promise<CallResponse> {
    const { httpVersion, method, path, headerFields, body, signal } = request
    const handler = this.handlersByPath.get(path)!
    const header = new Headers()
    try {
      for (const [name, value] of headerFields) if (!name.startsWith(':')) header.append(name, value)
    } catch {
      return connectErrorResponse(400, 'invalid_argument', 'invalid request header')
    }
    const type = header.get('content-type') ?? ''
    if (httpVersion === '1.1' && /^application\/grpc(?!-web)/i.test(type))
      return connectErrorResponse(
        505,
        'unimplemented',
        'gRPC requires HTTP/2; over HTTP/1.1, use gRPC-Web or Connect',
      )
    const { status, ...rest } = await handler({
      httpVersion,
      method,
      header,
      signal,
      url: `http://tracker${path}`,
      body: singleChunkStream(body),
      contextValues: context,
    })
    const [responseHeader, trailer] = [rest.header ?? new Headers(), rest.trailer ?? null]
    if (handler.method.methodKind === 'server_streaming' && rest.body !== undefined)
      return {
        status,
        header: responseHeader,
        body: rest.body as AsyncIterable<Uint8Array<ArrayBuffer>>,
        trailer,
      }
    const responseBody = Buffer.concat(await Array.fromAsync(rest.body ?? []))
    // Connect reports malformed protobuf as an internal error, so convert it to a client error. In gRPC,
    // INTERNAL is the standard status for it.
    if (status === 500 && type === 'application/proto' && !isValidProtobuf(handler.method.input, body))
      return connectErrorResponse(
        400,
        'invalid_argument',
        `the request body is not a valid ${handler.method.input.name}`,
      )
    return { status, header: responseHeader, body: responseBody, trailer }
  }
}

function isValidProtobuf(schema: DescMessage, body: Uint8Array): boolean {
  try {
    fromBinary(schema, body)
    return true
  } catch {
    return false
  }
}

async function* singleChunkStream(body: Uint8Array<ArrayBuffer>): AsyncGenerator<Uint8Array<ArrayBuffer>> {
  yield body
}

type HexDecodableIdFields = {
  infoHash?: Uint8Array<ArrayBuffer>
  peerId?: Uint8Array<ArrayBuffer>
  infoHashes?: Uint8Array<ArrayBuffer>[]
}

/**
 * Lets JSON clients send IDs in hex. JSON decodes bytes as base64, so 40 hex digits arrive as 30 bytes, and
 * these are converted to the 20 bytes that the digits spell. Any other 30-byte value is rejected by schema
 * validation.
 */
function decodeHexIds(message: HexDecodableIdFields): void {
  if (message.infoHash !== undefined) message.infoHash = decodeHexId(message.infoHash)
  if (message.peerId !== undefined) message.peerId = decodeHexId(message.peerId)
  if (message.infoHashes !== undefined) message.infoHashes = message.infoHashes.map(decodeHexId)
}

function decodeHexId(bytes: Uint8Array<ArrayBuffer>): Uint8Array<ArrayBuffer> {
  if (bytes.length !== 30) return bytes
  const digits = Buffer.from(bytes).toString('base64')
  // Copy into a separate array, as a decoder would. A small Buffer is a view of a shared pool.
  return /^[0-9a-f]{40}$/i.test(digits) ? new Uint8Array(Buffer.from(digits, 'hex')) : bytes
}

/**
 * Returns an interceptor that validates requests against the schema's rules. The error lists each violation
 * with its field path.
 */
function validationInterceptor(): Interceptor {
  const validators = new Map(Tracker.methods.map(({ input }) => [input, compileValidator(input)]))
  return (next) => (request) => {
    const { input } = request.method
    const json = /json/i.test(request.header.get('content-type') ?? '')
    const validate = (message: Message): void => {
      if (json) decodeHexIds(message as HexDecodableIdFields)
      const violations = validators.get(input)?.(message) ?? []
      if (violations.length === 0) return
      const more = violations.length === 1 ? '' : ` and ${violations.length - 1} more`
      const details = [{ desc: ViolationsSchema, value: { violations } }]
      throw new ConnectError(formatViolation(violations[0]!) + more, Code.InvalidArgument, undefined, details)
    }
    if (request.stream) return next({ ...request, message: validateEachMessage(request.message, validate) })
    validate(request.message)
    return next(request)
  }
}

/** Yields each message after passing it to `validate`. */
async function* validateEachMessage(
  messages: AsyncIterable<Message>,
  validate: (message: Message) => void,
): AsyncGenerator<Message> {
  for await (const message of messages) {
    validate(message)
    yield message
  }
}

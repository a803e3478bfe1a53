// Implements the Tracker gRPC/Connect service for the HTTP front end. Announces, scrapes and publications
// follow the same rules as on the other transports. Swarm listings are authorized here and delegated to
// another thread. Protocol handling is in service.ts.

import { ConnectError, createContextKey, createContextValues, type HandlerContext } from '@connectrpc/connect'
import { KEY_HEADER, NONCE_HEADER, SIGNATURE_HEADER, TIME_HEADER } from '@skep/wire/crypto/signing.ts'
import {
  type AnnounceRequest,
  AnnounceRequest_Event as Event,
  Tracker,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { monotonicMs } from '../../threads/state.ts'
import type { SignedCall } from '../auth/presented-credential.ts'
import { ANNOUNCE, SCRAPE } from '../http/announce/tracker.ts'
import { addressText, type ClientAddress } from '../http/common/address.ts'
import type { RpcHandler } from '../http/common/messages.ts'
import {
  type CallRequest,
  type CallResponse,
  isStream,
  type StreamCallResponse,
} from '../http/common/messages.ts'
import type { RpcContext } from '../http/server.ts'
import { type Credential, MessageCodec, type RpcAnnounce } from './message-codec.ts'
import type { NamedPeers } from './peer-names.ts'
import { mayRead, type RpcPermission, throwReadDenied } from './permissions.ts'
import { type Publish, Publisher } from './publisher.ts'
import { CLUSTER_RPC_PREFIX, RpcDispatcher, TRACKER_RPC_PREFIX } from './service.ts'

const CLIENT_ADDRESS = createContextKey<ClientAddress | null>(null)
const PERMISSION = createContextKey<RpcPermission>('anonymous')
const SIGNED_CALL_KEY = createContextKey<SignedCall | null>(null)
const EVENTS = {
  [Event.EVENT_UNSPECIFIED]: 'none',
  [Event.EVENT_STARTED]: 'started',
  [Event.EVENT_STOPPED]: 'stopped',
  [Event.EVENT_COMPLETED]: 'completed',
} as const
/** Paths of the RPCs that the swarm listing thread serves. */
const LIST_PATHS: readonly string[] = [Tracker.method.listSwarms.name, Tracker.method.watchSwarms.name].map(
  (name) => TRACKER_RPC_PREFIX + name,
)

export type TrackerServiceOptions = {
  /** Proposes a torrent's published metadata to the Raft log. */
  readonly publish: Publish
  /** Records the peer names from successful announces. If absent, names are not recorded. */
  readonly peerNames?: NamedPeers
  /** Serves the RPCs in `LIST_PATHS`, which are already authorized. Never rejects. */
  readonly list: (request: CallRequest) => Promise<CallResponse>
  /** Serves control API calls and authorizes them itself. Never rejects. */
  readonly controlApi: (request: CallRequest) => Promise<CallResponse>
  /**
   * Returns the permission of a call, given its `authorization` header ('' if absent) and its source address.
   */
  readonly permissionOf: (authorization: string, address: string) => RpcPermission
}

/** Returns a factory for the gRPC/Connect API handler, to pass as the HTTP server's `rpc` option. */
export const trackerRpc =
  (options: TrackerServiceOptions) =>
  (context: RpcContext): RpcHandler =>
    new TrackerService({ ...options, ...context })

class TrackerService implements RpcHandler {
  inFlight = 0
  private readonly options: TrackerServiceOptions & RpcContext
  private readonly service: RpcDispatcher

  constructor(options: TrackerServiceOptions & RpcContext) {
    this.options = options
    const publisher = new Publisher(options)
    const announce = async (fields: RpcAnnounce, passkey: string, context: HandlerContext) =>
      (
        await this.dispatch(ANNOUNCE, new MessageCodec(fields, [], credentialOf(passkey, context)), context)
      ).announce()
    this.service = new RpcDispatcher((router) => {
      router.rpc(Tracker.method.announce, async (request, context) => {
        const response = await announce(announceOf(request), request.passkey, context)
        if (request.peerName !== '')
          options.peerNames?.record(request.peerName, response.externalAddress!, monotonicMs())
        return response
      })
      router.rpc(Tracker.method.scrape, async ({ infoHashes, passkey }, context) => {
        const credential = credentialOf(passkey, context)
        const codec = new MessageCodec(null, infoHashes as Uint8Array<ArrayBuffer>[], credential)
        return (await this.dispatch(SCRAPE, codec, context)).scrape()
      })
      router.rpc(Tracker.method.publish, (request, context) => {
        const { values } = context
        return publisher.handle(request, values.get(CLIENT_ADDRESS), values.get(PERMISSION), (fields) =>
          announce(fields, request.passkey, context),
        )
      })
      // Only unauthorized calls reach these handlers. Another thread serves the authorized ones.
      router.rpc(Tracker.method.listSwarms, (_, { values }) => throwReadDenied(values.get(PERMISSION)))
      // biome-ignore lint/correctness/useYield: it only throws
      router.rpc(Tracker.method.watchSwarms, async function* (_, { values }) {
        throwReadDenied(values.get(PERMISSION))
      })
    })
  }

  private dispatch(
    kind: number,
    codec: MessageCodec,
    { signal, values }: HandlerContext,
  ): Promise<MessageCodec> {
    const { tracker, scheduleFlush } = this.options
    return new Promise((resolve, reject) => {
      codec.onDeferredResponse(() => resolve(codec))
      signal.addEventListener('abort', () => {
        codec.disconnected = true
        reject(ConnectError.from(signal.reason))
      })
      if (tracker.request(kind, '', 0, 0, values.get(CLIENT_ADDRESS), codec, monotonicMs())) resolve(codec)
      scheduleFlush()
    })
  }

  matches(path: string): boolean {
    return path.startsWith(TRACKER_RPC_PREFIX) || path.startsWith(CLUSTER_RPC_PREFIX)
  }

  async handle(request: CallRequest): Promise<CallResponse> {
    this.inFlight++
    try {
      if (request.path.startsWith(CLUSTER_RPC_PREFIX)) return await this.options.controlApi(request)
      const permission = this.permissionOf(request)
      if (LIST_PATHS.includes(request.path) && mayRead(permission)) {
        this.options.counts.lists++
        const response = await this.options.list(request)
        return isStream(response)
          ? { ...response, body: this.streamWhileAuthorized(request, response.body) }
          : response
      }
      const context = createContextValues().set(CLIENT_ADDRESS, request.client).set(PERMISSION, permission)
      context.set(SIGNED_CALL_KEY, signedCall(request))
      return await this.service.handle(request, context)
    } finally {
      this.inFlight--
    }
  }

  /** Ends a stream once its token is no longer valid, which happens when network keys are rotated. */
  private async *streamWhileAuthorized(
    request: CallRequest,
    body: StreamCallResponse['body'],
  ): StreamCallResponse['body'] {
    for await (const chunk of body) {
      if (!mayRead(this.permissionOf(request))) return
      yield chunk
    }
  }

  private permissionOf({ fields, client }: CallRequest): RpcPermission {
    const credential = fields.find(([name]) => name === 'authorization')?.[1] ?? ''
    if (credential === '') return 'anonymous'
    const permission = this.options.permissionOf(credential, client === null ? '' : addressText(client))
    if (permission === 'invalid' || permission === 'rateLimited') this.options.counts.wrongTokens++
    return permission
  }

  /**
   * Runs the validation rules once before the first client arrives, because their first use takes about 50
   * ms.
   */
  async warmUp(): Promise<void> {
    const body = JSON.stringify({ infoHash: '', peerId: '', port: 70_000 })
    for (const name of ['Announce', 'Scrape', 'Publish'])
      await this.handle({
        httpVersion: '1.1',
        method: 'POST',
        path: TRACKER_RPC_PREFIX + name,
        fields: [['content-type', 'application/json']],
        body: Buffer.from(body),
        client: null,
        signal: new AbortController().signal,
      })
  }
}

const credentialOf = (passkey: string, { values }: HandlerContext): Credential => ({
  passkey,
  signed: values.get(SIGNED_CALL_KEY),
})

/** Returns the signature fields of a call, or null if it is not signed. */
function signedCall({ fields, path, body }: CallRequest): SignedCall | null {
  const field = (name: string): string => fields.find((each) => each[0] === name)?.[1] ?? ''
  const mac = field(SIGNATURE_HEADER)
  if (mac === '') return null
  return { number: field(KEY_HEADER), at: field(TIME_HEADER), nonce: field(NONCE_HEADER), mac, path, body }
}

function announceOf(request: AnnounceRequest): RpcAnnounce {
  const { infoHash, peerId, port, key, numwant, leftBytes, downloadedBytes, uploadedBytes, event } = request
  const fields = {
    port,
    key,
    numwant: numwant ?? null,
    left: leftBytes ?? null,
    downloaded: downloadedBytes,
    uploaded: uploadedBytes,
    event: EVENTS[event as keyof typeof EVENTS],
  }
  return { infoHash, peerId, fields }
}

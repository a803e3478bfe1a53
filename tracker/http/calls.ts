// The typed Tracker service as this front end answers it: announces, scrapes and publications by the rules of
// the tracker; lists of swarms are made by another thread. Refuses: protocols (service.ts), sockets
// (connection.ts, session.ts), callers whose token does not allow it.

import { ConnectError, createContextKey, createContextValues, type HandlerContext } from '@connectrpc/connect'
import {
  type AnnounceRequest,
  AnnounceRequest_Event as Event,
  Tracker,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { KEY_HEADER, NONCE_HEADER, SIGNATURE_HEADER, TIME_HEADER } from '@skep/wire/signing.ts'
import type { SignedCall } from '../credentials/shown.ts'
import { monotonicMs } from '../threads/state.ts'
import { type Asker, addressText } from './address.ts'
import type { HttpCounts } from './counters.ts'
import { type AnnounceSaid, type Credential, MessageForm } from './message.ts'
import type { NamedPeers } from './named.ts'
import type { Publisher } from './publisher.ts'
import { mayRead, mustRead, type Right } from './rights.ts'
import {
  CALLS,
  type CallAnswer,
  type CallRequest,
  CLUSTER_CALLS,
  isStream,
  Service,
  type StreamAnswer,
} from './service.ts'
import { ANNOUNCE, type HttpTracker, SCRAPE } from './tracker.ts'

const ASKER = createContextKey<Asker | null>(null)
const RIGHT = createContextKey<Right>('anybody')
const SIGNED = createContextKey<SignedCall | null>(null)
const EVENTS = {
  [Event.EVENT_UNSPECIFIED]: 'none',
  [Event.EVENT_STARTED]: 'started',
  [Event.EVENT_STOPPED]: 'stopped',
  [Event.EVENT_COMPLETED]: 'completed',
} as const
/** Answered by the thread that lists swarms. */
const LISTS: readonly string[] = [Tracker.method.listSwarms.name, Tracker.method.watchSwarms.name].map(
  (name) => CALLS + name,
)

export type CallsOptions = {
  readonly tracker: HttpTracker
  readonly publisher: Publisher
  readonly counts: HttpCounts
  /** Where the names of those who were answered are noted. Absent: nowhere. */
  readonly named?: NamedPeers
  /** Answers calls of `LISTS`, whose token was looked at. Never rejects. */
  readonly list: (request: CallRequest) => Promise<CallAnswer>
  /** Answers calls of the control API, and looks at their token itself. Never rejects. */
  readonly cluster: (request: CallRequest) => Promise<CallAnswer>
  /** By the `authorization` header of a call, '' where there is none, and the address it comes from. */
  readonly rightOf: (authorization: string, address: string) => Right
  /** A request came to the tracker. */
  readonly worked: () => void
}

export class Calls {
  /** Calls between request and answer. */
  now = 0
  private readonly o: CallsOptions
  private readonly service: Service

  constructor(options: CallsOptions) {
    this.o = options
    const announce = async (said: AnnounceSaid, ticket: string, context: HandlerContext) =>
      (await this.ask(ANNOUNCE, new MessageForm(said, [], shownBy(ticket, context)), context)).announce()
    this.service = new Service((router) => {
      router.rpc(Tracker.method.announce, async (request, context) => {
        const answer = await announce(announceOf(request), request.ticket, context)
        if (request.peerName !== '')
          options.named?.note(request.peerName, answer.externalAddress!, monotonicMs())
        return answer
      })
      router.rpc(Tracker.method.scrape, async ({ infoHashes, ticket }, context) => {
        const shown = shownBy(ticket, context)
        const form = new MessageForm(null, infoHashes as Uint8Array<ArrayBuffer>[], shown)
        return (await this.ask(SCRAPE, form, context)).scrape()
      })
      router.rpc(Tracker.method.publish, (request, context) => {
        const { values } = context
        return options.publisher.answer(request, values.get(ASKER), values.get(RIGHT), (said) =>
          announce(said, request.ticket, context),
        )
      })
      // Who may is answered by another thread.
      router.rpc(Tracker.method.listSwarms, (_, { values }) => mustRead(values.get(RIGHT)))
      // biome-ignore lint/correctness/useYield: it only throws
      router.rpc(Tracker.method.watchSwarms, async function* (_, { values }) {
        mustRead(values.get(RIGHT))
      })
    })
  }

  private ask(kind: number, form: MessageForm, { signal, values }: HandlerContext): Promise<MessageForm> {
    const { tracker, worked } = this.o
    return new Promise((resolve, reject) => {
      form.begin(() => resolve(form))
      signal.addEventListener('abort', () => {
        form.gone = true
        reject(ConnectError.from(signal.reason))
      })
      if (tracker.request(kind, '', 0, 0, values.get(ASKER), form, monotonicMs())) resolve(form)
      worked()
    })
  }

  async answer(request: CallRequest): Promise<CallAnswer> {
    this.now++
    try {
      if (request.path.startsWith(CLUSTER_CALLS)) return await this.o.cluster(request)
      const right = this.rightOf(request)
      if (LISTS.includes(request.path) && mayRead(right)) {
        this.o.counts.lists++
        const answer = await this.o.list(request)
        return isStream(answer) ? { ...answer, body: this.whileMayRead(request, answer.body) } : answer
      }
      const context = createContextValues().set(ASKER, request.asker).set(RIGHT, right)
      context.set(SIGNED, signedCall(request))
      return await this.service.answer(request, context)
    } finally {
      this.now--
    }
  }

  /** Network keys are replaced: a stream ends with the token that began it. */
  private async *whileMayRead(request: CallRequest, body: StreamAnswer['body']): StreamAnswer['body'] {
    for await (const piece of body) {
      if (!mayRead(this.rightOf(request))) return
      yield piece
    }
  }

  private rightOf({ fields, asker }: CallRequest): Right {
    const shown = fields.find(([name]) => name === 'authorization')?.[1] ?? ''
    if (shown === '') return 'anybody'
    const right = this.o.rightOf(shown, asker === null ? '' : addressText(asker))
    if (right === 'wrong' || right === 'wrong again') this.o.counts.wrongTokens++
    return right
  }

  /** The first look at a rule takes a twentieth of a second: before the first client comes. */
  async warmUp(): Promise<void> {
    const body = JSON.stringify({ infoHash: '', peerId: '', port: 70_000 })
    for (const name of ['Announce', 'Scrape', 'Publish'])
      await this.answer({
        ...{ httpVersion: '1.1', method: 'POST', path: CALLS + name },
        ...{ fields: [['content-type', 'application/json']], body: Buffer.from(body), asker: null },
        signal: new AbortController().signal,
      })
  }
}

const shownBy = (ticket: string, { values }: HandlerContext): Credential => ({
  ...{ ticket, signed: values.get(SIGNED) },
})

/** Null: it has no signature. */
function signedCall({ fields, path, body }: CallRequest): SignedCall | null {
  const field = (name: string): string => fields.find((each) => each[0] === name)?.[1] ?? ''
  const mac = field(SIGNATURE_HEADER)
  if (mac === '') return null
  return { number: field(KEY_HEADER), at: field(TIME_HEADER), nonce: field(NONCE_HEADER), mac, path, body }
}

function announceOf(request: AnnounceRequest): AnnounceSaid {
  const { infoHash, peerId, port, key, numwant, leftBytes, downloadedBytes, uploadedBytes, event } = request
  const said = {
    ...{ port, key, numwant: numwant ?? null, left: leftBytes ?? null },
    ...{ downloaded: downloadedBytes, uploaded: uploadedBytes, event: EVENTS[event as keyof typeof EVENTS] },
  }
  return { infoHash, peerId, said }
}

// Fuzz targets for the gRPC/Connect API: HTTP/1.1 bodies (with Content-Length and chunked), JSON and binary
// messages with their validation rules, and page tokens. A decoder that rejects its input is not a failure.

import { create, fromBinary, fromJsonString, toBinary } from '@bufbuild/protobuf'
import type { Random } from '@skep/testing/sim/random.ts'
import { formatSwarmRow, SwarmModel } from '@skep/tracker/admin/listing/fixtures/swarm-model.ts'
import { InvalidPageTokenError, Paginator } from '@skep/tracker/admin/listing/pages.ts'
import { Http1Exchange } from '@skep/tracker/frontend/http/http1-exchange.ts'
import { MAX_RPC_BODY_BYTES } from '@skep/tracker/frontend/http/request/messages.ts'
import { compileValidator } from '@skep/tracker/frontend/rpc/validation.ts'
import {
  AnnounceRequestSchema,
  ListSwarmsRequestSchema,
  PublishRequestSchema,
  ScrapeRequestSchema,
  WatchSwarmsRequestSchema,
} from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { mutateBytes, mutateLatin1, mutateText, randomBytes } from './mutate.ts'
import { defineTarget, type FuzzTarget } from './parsers.ts'

const MAX_TEXT_LENGTH = 2000

function randomAnnounceJson(random: Random): string {
  return JSON.stringify({
    infoHash: Buffer.from(randomBytes(random, 20)).toString(random.below(2) === 0 ? 'hex' : 'base64'),
    peerId: Buffer.from(randomBytes(random, 20)).toString('base64'),
    port: random.below(70_000),
    leftBytes: String(random.nextUint32()),
    event: 'started',
  })
}

/** Returns a Publish, ListSwarms or WatchSwarms request as JSON. */
function otherRequestJson(random: Random): string {
  const infoHash = Buffer.from(randomBytes(random, 20)).toString(random.below(2) === 0 ? 'hex' : 'base64')
  const name = SAMPLE_TORRENT_NAMES[random.below(SAMPLE_TORRENT_NAMES.length)]!
  const peerId = Buffer.from(randomBytes(random, 20)).toString('base64')
  switch (random.below(3)) {
    case 0:
      return JSON.stringify({
        infoHash,
        name,
        sizeBytes: String(random.nextUint32()),
        peerId,
        port: 6881,
        private: true,
      })
    case 1:
      return JSON.stringify({
        pageSize: random.below(2000),
        pageToken: 'aGVsbG8',
        filter: name,
        order: 'name',
      })
    default:
      return JSON.stringify({ infoHashes: [infoHash, infoHash], peers: true, periodMs: random.below(70_000) })
  }
}
const UNFILTERED_LISTING = { order: 'name', reverse: false, filter: '' } as const
const SAMPLE_TORRENT_NAMES = ['A film', 'שלום', '\u202e', '👩‍🚀', '\ud800', 'a\nb', 'x'.repeat(300)]

function randomRequest(random: Random): string {
  const body = randomAnnounceJson(random)
  const cut = 1 + random.below(body.length - 1)
  const chunks = [body.slice(0, cut), body.slice(cut), '']
    .map((chunk) => `${chunk.length.toString(16)}\r\n${chunk}${chunk === '' ? '' : '\r\n'}`)
    .join('')
  const rest =
    random.below(2) === 0
      ? `Content-Length: ${body.length}\r\n\r\n${body}`
      : `Transfer-Encoding: chunked\r\n\r\n${chunks}\r\n`
  return `POST /skep.tracker.v1.Tracker/Announce HTTP/1.1\r\nHost: t\r\n${rest}`
}

export function rpcTargets(): FuzzTarget[] {
  const context = new SwarmModel()
  for (let n = 0; n < 5; n++) context.announcePeer(n, 1, 'seeder')
  const pages = new Paginator(context.store, 'fuzz')
  const schemas = [
    AnnounceRequestSchema,
    ScrapeRequestSchema,
    PublishRequestSchema,
    ListSwarmsRequestSchema,
    WatchSwarmsRequestSchema,
  ]
  const validators = new Map(schemas.map((schema) => [schema, compileValidator(schema)]))
  /** Checks that the validator can evaluate every message that the decoder accepts. */
  const validateAll = (decode: (schema: (typeof schemas)[number]) => ReturnType<typeof fromBinary>): void => {
    for (const schema of schemas) {
      let message: ReturnType<typeof fromBinary>
      try {
        message = decode(schema)
      } catch {
        continue
      }
      validators.get(schema)!(message)
    }
  }
  return [
    defineTarget('HTTP/1.1 bodies', (random, keep) => {
      const text = mutateLatin1(random, randomRequest(random), MAX_TEXT_LENGTH)
      keep(text)
      const exchange = new Http1Exchange((_bytes, done) => done())
      const headEnd = exchange.readHead(text, 0)
      const end = exchange.head === null ? headEnd : exchange.readBody(text, headEnd)
      const bodyBytes =
        exchange.isRequestComplete && !exchange.bodyTooLarge ? exchange.takeParsedBody().length : 0
      exchange.abort()
      if (end > text.length || end < headEnd) throw new Error(`the next request is at ${end}`)
      if (bodyBytes > Math.min(MAX_RPC_BODY_BYTES, end - headEnd))
        throw new Error(`${bodyBytes} bytes of body`)
    }),
    defineTarget('RPC messages, JSON', (random, keep) => {
      const text = mutateText(
        random,
        random.below(2) === 0 ? randomAnnounceJson(random) : otherRequestJson(random),
        MAX_TEXT_LENGTH,
      )
      keep(text)
      validateAll((schema) => fromJsonString(schema, text, { ignoreUnknownFields: false }))
    }),
    defineTarget('RPC messages, binary', (random, keep) => {
      const good = { infoHash: new Uint8Array(20), peerId: new Uint8Array(20), port: random.below(70_000) }
      const publication = { ...good, name: SAMPLE_TORRENT_NAMES[random.below(3)]!, sizeBytes: 5n }
      const binary =
        random.below(2) === 0
          ? toBinary(AnnounceRequestSchema, create(AnnounceRequestSchema, good))
          : toBinary(PublishRequestSchema, create(PublishRequestSchema, publication))
      const bytes = mutateBytes(random, binary, MAX_TEXT_LENGTH)
      keep(bytes)
      validateAll((schema) => fromBinary(schema, bytes))
    }),
    defineTarget('page tokens', (random, keep) => {
      const first = pages.readPage(UNFILTERED_LISTING, 1, '', formatSwarmRow).nextPageToken
      const plain = mutateText(random, Buffer.from(first, 'base64url').toString(), MAX_TEXT_LENGTH)
      const token =
        random.below(2) === 0 ? Buffer.from(plain).toString('base64url') : mutateText(random, first, 512)
      keep(token)
      try {
        const { rows, totalRows } = pages.readPage(UNFILTERED_LISTING, 2, token, formatSwarmRow)
        if (rows.length > 2 || totalRows !== 5) throw new Error(`${rows.length} rows of ${totalRows}`)
      } catch (error) {
        if (!(error instanceof InvalidPageTokenError)) throw error
      }
    }),
  ]
}

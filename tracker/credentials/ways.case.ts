// Every way into the tracker, alike: who announces or scrapes by it with a ticket or without one hears '' if
// served, or why not. Refuses: to know what is right (ways.test.ts).

import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { TestContext } from 'node:test'
import { MessageChannel } from 'node:worker_threads'
import { ConnectError, createClient } from '@connectrpc/connect'
import { createGrpcTransport } from '@connectrpc/connect-node'
import { percentEncode, strictAnnounceReply, strictScrapeReply } from '@skep/wire/http-tracker.ts'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { decodeAnswer, encodeRequest, type Request } from '@skep/wire/udp-tracker.ts'
import { WebSocket } from 'ws'
import { get, setUp } from '../http/client.case.ts'
import { LocalReplica, MEMBER } from '../http/local.case.ts'
import { settingsEntry } from '../swarm/entry.ts'
import type { Settings } from '../swarm/settings.ts'
import { APPLIED } from '../threads/outcome.ts'
import { producerBuffers } from '../threads/producer.ts'
import { packetBench } from '../udp/fuzz.ts'
import { startWebFrontEnd } from '../ws/front-end.ts'

export type Asker = {
  /** Of the client, who is another one for each number. */
  readonly n: number
  readonly infoHash: Uint8Array<ArrayBuffer>
  /** Null: none. */
  readonly ticket: string | null
  readonly event?: 'stopped'
}
export type Door = {
  readonly replica: LocalReplica
  set(settings: Partial<Settings>): void
  announce(asker: Asker): Promise<string>
  scrape(asker: Asker): Promise<string>
}
export type Way = (t: TestContext) => Promise<Door>

const peerId = (n: number): Uint8Array<ArrayBuffer> => new Uint8Array(20).fill(64 + n)
const from = (n: number) => ({ 'x-forwarded-for': `8.8.8.${n}` })
const front = (t: TestContext) => setUp(t, { trustedProxies: ['127.0.0.1'] })
const setting = (replica: LocalReplica) => ({
  replica,
  set: (settings: Partial<Settings>) => replica.propose(settingsEntry(settings)),
})

/** `place`: path and first parameters of a request. */
const byHttp =
  (place: (name: string, ticket: string | null) => string, headers: Record<string, string> = {}): Way =>
  async (t) => {
    const { replica, port } = await front(t)
    const ask = (name: string, { n, ticket }: Asker, query: string) =>
      get(port, `${place(name, ticket)}${query}`, { headers: { ...from(n), ...headers } })
    return {
      ...setting(replica),
      async announce(asker) {
        const { n, infoHash, event } = asker
        const ids = `info_hash=${percentEncode(infoHash)}&peer_id=${percentEncode(peerId(n))}`
        const query = `${ids}&port=${7000 + n}&left=1${event === undefined ? '' : `&event=${event}`}`
        const reply = strictAnnounceReply((await ask('announce', asker, query)).body)
        return reply.kind === 'announce' ? '' : reply.kind === 'failure' ? reply.reason : reply.kind
      },
      async scrape(asker) {
        const { body } = await ask('scrape', asker, `info_hash=${percentEncode(asker.infoHash)}`)
        const reply = strictScrapeReply(body)
        return reply.kind === 'scrape' ? '' : reply.kind === 'failure' ? reply.reason : reply.kind
      },
    }
  }

const inQuery = (name: string, ticket: string | null): string =>
  ticket === null ? `/${name}?` : `/${name}?t=${ticket}&`
const inPath = (name: string, ticket: string | null): string =>
  ticket === null ? `/${name}?` : `/t/${ticket}/${name}?`

/** `spell`: the message as JSON. */
const byJson =
  (spell: (message: object) => string): Way =>
  async (t) => {
    const { replica, port } = await front(t)
    const call = async (method: string, n: number, message: object): Promise<string> => {
      const headers = { 'Content-Type': 'application/json', ...from(n) }
      const path = `/skep.tracker.v1.Tracker/${method}`
      const { status, body } = await get(port, path, { method: 'POST', headers, body: spell(message) })
      const answer = JSON.parse(body.toString())
      if (status === 200) return ''
      assert.deepEqual([status, answer.code], [401, 'unauthenticated'], body.toString())
      return answer.message
    }
    const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
    const shown = (ticket: string | null) => (ticket === null ? {} : { ticket })
    return {
      ...setting(replica),
      announce: ({ n, infoHash, ticket, event = 'none' }) => {
        const who = { infoHash: hex(infoHash), peerId: hex(peerId(n)), port: 7000 + n, event }
        return call('Announce', n, { ...who, ...shown(ticket) })
      },
      scrape: ({ n, infoHash, ticket }) =>
        call('Scrape', n, { infoHashes: [hex(infoHash)], ...shown(ticket) }),
    }
  }

const byGrpc: Way = async (t) => {
  const { replica, port } = await front(t)
  const client = createClient(Tracker, createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}` }))
  const told = (answer: Promise<unknown>): Promise<string> =>
    answer.then(
      () => '',
      (error) => ConnectError.from(error).rawMessage,
    )
  return {
    ...setting(replica),
    announce: ({ n, infoHash, ticket, event }) => {
      const who = { infoHash, peerId: peerId(n), port: 7000 + n, event: event === undefined ? 0 : 2 }
      return told(client.announce({ ...who, ticket: ticket ?? '' }, { headers: from(n) }))
    },
    scrape: ({ n, infoHash, ticket }) =>
      told(client.scrape({ infoHashes: [infoHash], ticket: ticket ?? '' }, { headers: from(n) })),
  }
}

/** Publishes a torrent of its own, which makes the caller a seeder. */
const byPublish: Way = async (t) => {
  const { replica, port } = await front(t)
  const client = createClient(Tracker, createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}` }))
  const announce: Door['announce'] = async ({ n, infoHash, ticket, event }) => {
    if (event !== undefined) {
      const who = { infoHash, peerId: peerId(n), port: 7000 + n, event: 2, leftBytes: 0n }
      return client.announce({ ...who, ticket: ticket ?? '' }, { headers: from(n) }).then(() => '')
    }
    const torrent = { infoHash, name: 'a film', sizeBytes: 1n, peerId: peerId(n), port: 7000 + n }
    return client.publish({ ...torrent, ticket: ticket ?? '' }, { headers: from(n) }).then(
      () => '',
      (error) => ConnectError.from(error).rawMessage,
    )
  }
  const scrape: Door['scrape'] = ({ n, infoHash, ticket }) =>
    client.scrape({ infoHashes: [infoHash], ticket: ticket ?? '' }, { headers: from(n) }).then(
      () => '',
      (error) => ConnectError.from(error).rawMessage,
    )
  return { ...setting(replica), announce, scrape }
}

/** `url`: what the client appends of its tracker's URL (BEP 41). */
const byUdp =
  (url: (ticket: string) => string): Way =>
  async (t) => {
    const replica = new LocalReplica()
    t.after(() => replica.stop())
    const bench = packetBench(replica.buffers, { producer: replica.producer })
    const ask = (request: Request, n: number): string => {
      bench.packets.readSettings()
      const address = Uint8Array.of(8, 8, 8, n)
      let answer = bench.handle(encodeRequest(request), address, 7000 + n)
      if (answer === null) {
        bench.ring.publish()
        replica.turn()
        answer = bench.resolve(APPLIED)
      }
      const told = decodeAnswer(answer!, 4)
      return told.kind === 'error' ? told.message : told.kind === request.kind ? '' : told.kind
    }
    const connected = (n: number): bigint => {
      const connect = encodeRequest({ kind: 'connect', transactionId: 1 })
      const answer = decodeAnswer(bench.handle(connect, Uint8Array.of(8, 8, 8, n), 7000 + n)!, 4)
      return answer.kind === 'connect' ? answer.connectionId : 0n
    }
    return {
      ...setting(replica),
      async announce({ n, infoHash, ticket, event }) {
        const who = { infoHash, peerId: peerId(n), port: 7000 + n, key: n, ip: 0, numWant: -1 }
        const amounts = { downloaded: 0n, left: 1n, uploaded: 0n, event: event === undefined ? 0 : 3 }
        const urlData = Buffer.from(ticket === null ? '/announce' : url(ticket))
        const ids = { kind: 'announce', connectionId: connected(n), transactionId: 2 } as const
        return ask({ ...ids, ...who, ...amounts, urlData }, n)
      },
      async scrape({ n, infoHash }) {
        return ask(
          { kind: 'scrape', connectionId: connected(n), transactionId: 2, infoHashes: [infoHash] },
          n,
        )
      },
    }
  }

const byWebSocket =
  (place: (name: string, ticket: string | null) => string): Way =>
  async (t) => {
    const replica = new LocalReplica()
    const { port1, port2 } = new MessageChannel()
    port2.postMessage({ kind: 'self', id: MEMBER, incarnation: 1 })
    const { controlBuffer: control, producer } = replica
    const parts = { store: replica.buffers, control, producer, relays: port1, parkForMs: 3000, maxWaiting: 9 }
    const web = await startWebFrontEnd({ ...parts, relayAgents: 'nobody' })
    const http = { trustedProxies: ['127.0.0.1'], webSockets: web.take, producer: producerBuffers(64, 64) }
    const { port } = await setUp(t, { ...http, store: replica.buffers, control })
    t.after(async () => {
      await web.stop()
      await replica.stop()
    })
    /** One for each client. */
    const sockets = new Map<number, WebSocket>()
    const say = async ({ n, ticket }: Asker, message: object): Promise<string> => {
      let socket = sockets.get(n)
      if (socket === undefined) {
        socket = new WebSocket(`ws://127.0.0.1:${port}${place('announce', ticket)}`, { headers: from(n) })
        sockets.set(n, socket)
        t.after(() => socket?.terminate())
        await once(socket, 'open')
      }
      socket.send(JSON.stringify(message))
      const [answer] = await once(socket, 'message')
      return JSON.parse(String(answer))['failure reason'] ?? ''
    }
    const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')
    return {
      ...setting(replica),
      announce: (asker) => {
        const ids = { info_hash: text(asker.infoHash), peer_id: text(peerId(asker.n)) }
        return say(asker, { action: 'announce', ...ids, left: 1, event: asker.event ?? 'started' })
      },
      scrape: (asker) => say(asker, { action: 'scrape', info_hash: text(asker.infoHash) }),
    }
  }

export const WAYS: { readonly [name: string]: Way } = {
  'HTTP, in the query': byHttp(inQuery),
  'HTTP, in the path': byHttp(inPath),
  'HTTP, in the path, by the general parser': byHttp(inPath, { 'odd!name': 'x' }),
  'typed, in JSON': byJson((message) => JSON.stringify(message)),
  'typed, in JSON with escapes': byJson((message) => JSON.stringify(message).replace('"info', '"\\u0069nfo')),
  'typed, by gRPC': byGrpc,
  'typed, as a publication': byPublish,
  'UDP, in the query': byUdp((ticket) => `/announce?x=1&t=${ticket}`),
  'UDP, in the path': byUdp((ticket) => `/t/${ticket}/announce`),
  'WebSocket, in the query': byWebSocket(inQuery),
  'WebSocket, in the path': byWebSocket(inPath),
}
/** BEP 41 has no place for a ticket in a scrape. */
export const scrapesWithTickets = (way: string): boolean => !way.startsWith('UDP')

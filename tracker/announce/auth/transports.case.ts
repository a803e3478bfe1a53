// Test clients for every transport, behind one interface. Each announces or scrapes with or without a
// passkey, and returns '' on success or the failure message. The expected results are in transports.test.ts.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { TestContext } from 'node:test'
import { MessageChannel } from 'node:worker_threads'
import { ConnectError, createClient } from '@connectrpc/connect'
import { createGrpcTransport } from '@connectrpc/connect-node'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { percentEncode, strictAnnounceReply, strictScrapeReply } from '@skep/wire/tracker/http-tracker.ts'
import { decodeUdpResponse, encodeRequest, type Request } from '@skep/wire/tracker/udp-tracker.ts'
import { WebSocket } from 'ws'
import { get, setUp } from '../../frontend/http/client.case.ts'
import { LocalReplica, MEMBER_ID } from '../../frontend/http/local-replica.case.ts'
import { createPacketFixture } from '../../frontend/udp/packet-bench.case.ts'
import { startWebFrontEnd } from '../../frontend/ws/front-end.ts'
import { settingsEntry } from '../../swarm/entries/entry.ts'
import type { Settings } from '../../swarm/table/settings.ts'
import { APPLIED } from '../../threads/outcome.ts'
import { allocateFrontEndRings } from '../../threads/producer.ts'

export type TestClientRequest = {
  /** Number of the simulated client, from which its IP address, port and peer ID are derived. */
  readonly clientNumber: number
  readonly infoHash: Uint8Array<ArrayBuffer>
  /** The passkey, or null to send none. */
  readonly passkey: string | null
  readonly event?: 'stopped'
  /** If set, the client announces port 0 and this many uploaded bytes. HTTP and UDP only. */
  readonly uploadedWithoutPort?: number
}
export type TransportFixture = {
  readonly replica: LocalReplica
  applySettings(settings: Partial<Settings>): void
  announce(caller: TestClientRequest): Promise<string>
  scrape(caller: TestClientRequest): Promise<string>
}
export type TransportFixtureFactory = (t: TestContext) => Promise<TransportFixture>

const peerId = (n: number): Uint8Array<ArrayBuffer> => new Uint8Array(20).fill(64 + n)
const forwardedForHeader = (n: number) => ({ 'x-forwarded-for': `8.8.8.${n}` })
const setUpBehindProxy = (t: TestContext) => setUp(t, { trustedProxies: ['127.0.0.1'] })
const replicaWithSettingsSetter = (replica: LocalReplica) => ({
  replica,
  applySettings: (settings: Partial<Settings>) => replica.applyEntry(settingsEntry(settings)),
})

/** Creates an HTTP test transport. `urlPrefix` returns a request's path and leading query parameters. */
const httpTransport =
  (
    urlPrefix: (name: string, passkey: string | null) => string,
    headers: Record<string, string> = {},
  ): TransportFixtureFactory =>
  async (t) => {
    const { replica, port } = await setUpBehindProxy(t)
    const send = (name: string, { clientNumber, passkey }: TestClientRequest, query: string) =>
      get(port, `${urlPrefix(name, passkey)}${query}`, {
        headers: { ...forwardedForHeader(clientNumber), ...headers },
      })
    return {
      ...replicaWithSettingsSetter(replica),
      async announce(caller) {
        const { clientNumber, infoHash, event, uploadedWithoutPort } = caller
        const port =
          uploadedWithoutPort === undefined ? 7000 + clientNumber : `0&uploaded=${uploadedWithoutPort}`
        const ids = `info_hash=${percentEncode(infoHash)}&peer_id=${percentEncode(peerId(clientNumber))}`
        const query = `${ids}&port=${port}&left=1${event === undefined ? '' : `&event=${event}`}`
        const reply = strictAnnounceReply((await send('announce', caller, query)).body)
        return reply.kind === 'announce' ? '' : reply.kind === 'failure' ? reply.reason : reply.kind
      },
      async scrape(caller) {
        const { body } = await send('scrape', caller, `info_hash=${percentEncode(caller.infoHash)}`)
        const reply = strictScrapeReply(body)
        return reply.kind === 'scrape' ? '' : reply.kind === 'failure' ? reply.reason : reply.kind
      },
    }
  }

const passkeyInQuery = (name: string, passkey: string | null): string =>
  passkey === null ? `/${name}?` : `/${name}?t=${passkey}&`
const passkeyInPath = (name: string, passkey: string | null): string =>
  passkey === null ? `/${name}?` : `/t/${passkey}/${name}?`

/** Returns the request prefix for a URL form in which NAME is `announce` or `scrape`, and KEY the passkey. */
const urlForm =
  (form: string) =>
  (name: string, passkey: string | null): string =>
    passkey === null
      ? `/${name}?`
      : `${form.replace('NAME', name).replace('KEY', passkey)}${form.includes('?') ? '&' : '?'}`

/** Creates a test transport that posts RPCs as JSON. `serialize` encodes each message. */
const jsonTransport =
  (serialize: (message: object) => string): TransportFixtureFactory =>
  async (t) => {
    const { replica, port } = await setUpBehindProxy(t)
    const call = async (method: string, n: number, message: object): Promise<string> => {
      const headers = { 'Content-Type': 'application/json', ...forwardedForHeader(n) }
      const path = `/skep.tracker.v1.Tracker/${method}`
      const { status, body } = await get(port, path, { method: 'POST', headers, body: serialize(message) })
      const response = JSON.parse(body.toString())
      if (status === 200) return ''
      assert.deepEqual([status, response.code], [401, 'unauthenticated'], body.toString())
      return response.message
    }
    const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex')
    const passkeyField = (passkey: string | null) => (passkey === null ? {} : { passkey })
    return {
      ...replicaWithSettingsSetter(replica),
      announce: ({ clientNumber, infoHash, passkey, event = 'none' }) => {
        const peer = {
          infoHash: hex(infoHash),
          peerId: hex(peerId(clientNumber)),
          port: 7000 + clientNumber,
          event,
        }
        return call('Announce', clientNumber, { ...peer, ...passkeyField(passkey) })
      },
      scrape: ({ clientNumber, infoHash, passkey }) =>
        call('Scrape', clientNumber, { infoHashes: [hex(infoHash)], ...passkeyField(passkey) }),
    }
  }

const grpcTransport: TransportFixtureFactory = async (t) => {
  const { replica, port } = await setUpBehindProxy(t)
  const client = createClient(Tracker, createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}` }))
  const result = (response: Promise<unknown>): Promise<string> =>
    response.then(
      () => '',
      (error) => ConnectError.from(error).rawMessage,
    )
  return {
    ...replicaWithSettingsSetter(replica),
    announce: ({ clientNumber, infoHash, passkey, event }) => {
      const peer = {
        infoHash,
        peerId: peerId(clientNumber),
        port: 7000 + clientNumber,
        event: event === undefined ? 0 : 2,
      }
      return result(
        client.announce({ ...peer, passkey: passkey ?? '' }, { headers: forwardedForHeader(clientNumber) }),
      )
    },
    scrape: ({ clientNumber, infoHash, passkey }) =>
      result(
        client.scrape(
          { infoHashes: [infoHash], passkey: passkey ?? '' },
          { headers: forwardedForHeader(clientNumber) },
        ),
      ),
  }
}

/** Announces through the Publish RPC, which makes the caller a seeder. */
const publishRpcTransport: TransportFixtureFactory = async (t) => {
  const { replica, port } = await setUpBehindProxy(t)
  const client = createClient(Tracker, createGrpcTransport({ baseUrl: `http://127.0.0.1:${port}` }))
  const announce: TransportFixture['announce'] = async ({ clientNumber, infoHash, passkey, event }) => {
    if (event !== undefined) {
      const peer = {
        infoHash,
        peerId: peerId(clientNumber),
        port: 7000 + clientNumber,
        event: 2,
        leftBytes: 0n,
      }
      return client
        .announce({ ...peer, passkey: passkey ?? '' }, { headers: forwardedForHeader(clientNumber) })
        .then(() => '')
    }
    const torrent = {
      infoHash,
      name: 'a film',
      sizeBytes: 1n,
      peerId: peerId(clientNumber),
      port: 7000 + clientNumber,
    }
    return client
      .publish({ ...torrent, passkey: passkey ?? '' }, { headers: forwardedForHeader(clientNumber) })
      .then(
        () => '',
        (error) => ConnectError.from(error).rawMessage,
      )
  }
  const scrape: TransportFixture['scrape'] = ({ clientNumber, infoHash, passkey }) =>
    client
      .scrape(
        { infoHashes: [infoHash], passkey: passkey ?? '' },
        { headers: forwardedForHeader(clientNumber) },
      )
      .then(
        () => '',
        (error) => ConnectError.from(error).rawMessage,
      )
  return { ...replicaWithSettingsSetter(replica), announce, scrape }
}

/** Creates a UDP test transport. `url` returns the path and query that an announce carries (BEP 41). */
const udpTransport =
  (url: (passkey: string) => string): TransportFixtureFactory =>
  async (t) => {
    const replica = new LocalReplica()
    t.after(() => replica.stop())
    const bench = createPacketFixture(replica.storeBuffers, { changeRingBuffers: replica.changeRingBuffers })
    const send = (request: Request, n: number): string => {
      bench.beginBatch(0, 1800)
      const address = Uint8Array.of(8, 8, 8, n)
      let response = bench.handle(encodeRequest(request), address, 7000 + n)
      if (response === null) {
        bench.changeRing.publishToConsumer()
        replica.applyQueuedChanges()
        response = bench.completeOldestPendingCommit(APPLIED)
      }
      const result = decodeUdpResponse(response!, 4)
      return result.kind === 'error' ? result.message : result.kind === request.kind ? '' : result.kind
    }
    const connected = (n: number): bigint => {
      const connect = encodeRequest({ kind: 'connect', transactionId: 1 })
      const response = decodeUdpResponse(bench.handle(connect, Uint8Array.of(8, 8, 8, n), 7000 + n)!, 4)
      return response.kind === 'connect' ? response.connectionId : 0n
    }
    return {
      ...replicaWithSettingsSetter(replica),
      async announce({ clientNumber, infoHash, passkey, event, uploadedWithoutPort }) {
        const peer = {
          infoHash,
          peerId: peerId(clientNumber),
          port: uploadedWithoutPort === undefined ? 7000 + clientNumber : 0,
          key: clientNumber,
          ip: 0,
          numWant: -1,
        }
        const amounts = {
          downloaded: 0n,
          left: 1n,
          uploaded: BigInt(uploadedWithoutPort ?? 0),
          event: event === undefined ? 0 : 3,
        }
        const urlData = Buffer.from(passkey === null ? '/announce' : url(passkey))
        const ids = { kind: 'announce', connectionId: connected(clientNumber), transactionId: 2 } as const
        return send({ ...ids, ...peer, ...amounts, urlData }, clientNumber)
      },
      async scrape({ clientNumber, infoHash }) {
        return send(
          { kind: 'scrape', connectionId: connected(clientNumber), transactionId: 2, infoHashes: [infoHash] },
          clientNumber,
        )
      },
    }
  }

const webSocketTransport =
  (urlPrefix: (name: string, passkey: string | null) => string): TransportFixtureFactory =>
  async (t) => {
    const replica = new LocalReplica()
    const { port1, port2 } = new MessageChannel()
    port2.postMessage({ kind: 'self', id: MEMBER_ID, incarnation: 1 })
    const { sharedStateBuffer: servingState, changeRingBuffers } = replica
    const parts = {
      store: replica.storeBuffers,
      servingState,
      changeRingBuffers,
      replicaRelayPort: port1,
      requestTimeoutMs: 3000,
      maxAwaitingLeader: 9,
    }
    const web = await startWebFrontEnd(parts)
    const http = {
      trustedProxies: ['127.0.0.1'],
      webSockets: web.upgrade,
      changeRingBuffers: allocateFrontEndRings(64, 64),
    }
    const { port } = await setUp(t, { ...http, store: replica.storeBuffers, servingState })
    t.after(async () => {
      await web.stop()
      await replica.stop()
    })
    /** The open WebSocket of each test client, by client number. */
    const sockets = new Map<number, WebSocket>()
    const exchange = async (
      { clientNumber, passkey }: TestClientRequest,
      message: object,
    ): Promise<string> => {
      let socket = sockets.get(clientNumber)
      if (socket === undefined) {
        socket = new WebSocket(`ws://127.0.0.1:${port}${urlPrefix('announce', passkey)}`, {
          headers: forwardedForHeader(clientNumber),
        })
        sockets.set(clientNumber, socket)
        t.after(() => socket?.terminate())
        await once(socket, 'open')
      }
      socket.send(JSON.stringify(message))
      const [response] = await once(socket, 'message')
      return JSON.parse(String(response))['failure reason'] ?? ''
    }
    const text = (bytes: Uint8Array): string => Buffer.from(bytes).toString('latin1')
    return {
      ...replicaWithSettingsSetter(replica),
      announce: (caller) => {
        const ids = { info_hash: text(caller.infoHash), peer_id: text(peerId(caller.clientNumber)) }
        return exchange(caller, { action: 'announce', ...ids, left: 1, event: caller.event ?? 'started' })
      },
      scrape: (caller) => exchange(caller, { action: 'scrape', info_hash: text(caller.infoHash) }),
    }
  }

export const TEST_TRANSPORTS: { readonly [name: string]: TransportFixtureFactory } = {
  'HTTP, in the query': httpTransport(passkeyInQuery),
  'HTTP, in the path': httpTransport(passkeyInPath),
  'HTTP, in the path, on the slow path': httpTransport(passkeyInPath, { 'odd!name': 'x' }),
  'RPC, in JSON': jsonTransport((message) => JSON.stringify(message)),
  'RPC, in JSON with escapes': jsonTransport((message) =>
    JSON.stringify(message).replace('"info', '"\\u0069nfo'),
  ),
  'RPC, by gRPC': grpcTransport,
  'RPC, by Publish': publishRpcTransport,
  'UDP, in the query': udpTransport((passkey) => `/announce?x=1&t=${passkey}`),
  'UDP, in the path': udpTransport((passkey) => `/t/${passkey}/announce`),
  'WebSocket, in the query': webSocketTransport(passkeyInQuery),
  'WebSocket, in the path': webSocketTransport(passkeyInPath),
}
/** HTTP, UDP and WebSocket transports for each URL form of other private trackers. */
export const FOREIGN_URL_TRANSPORTS: { readonly [name: string]: TransportFixtureFactory } =
  Object.fromEntries(
    ['/KEY/NAME', '/NAME/KEY', '/NAME.php?passkey=KEY', '/KEY/NAME.php', '/NAME?passkey=KEY'].flatMap(
      (form) => [
        [`HTTP, ${form}`, httpTransport(urlForm(form))],
        [`HTTP on the slow path, ${form}`, httpTransport(urlForm(form), { 'odd!name': 'x' })],
        [`UDP, ${form}`, udpTransport((passkey) => urlForm(form)('announce', passkey).slice(0, -1))],
        [`WebSocket, ${form}`, webSocketTransport(urlForm(form))],
      ],
    ),
  )
/** True if the transport can send a passkey with a scrape. BEP 41 covers only announces, so UDP cannot. */
export const canSendPasskeyInScrape = (transport: string): boolean => !transport.startsWith('UDP')

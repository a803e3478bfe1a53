// Test helpers that call the Tracker RPC service over each protocol, from chosen addresses and with chosen
// tokens. Listing swarms works only if the test supplies a `serveSwarmListing` handler.

import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { Code, ConnectError, createClient, type Transport } from '@connectrpc/connect'
import { createConnectTransport, createGrpcTransport, createGrpcWebTransport } from '@connectrpc/connect-node'
import { Tracker } from '@skep/wire/proto/gen/skep/tracker/v1/tracker_pb.js'
import { type HttpTestOptions, setUp, twentyBytesFilledWith } from '../http/client.case.ts'
import type { LocalReplicaOptions } from '../http/local-replica.case.ts'

export const RPC_TRANSPORTS: { readonly [transport: string]: (baseUrl: string) => Transport } = {
  'Connect in JSON over HTTP/1.1': (baseUrl) =>
    createConnectTransport({ baseUrl, httpVersion: '1.1', useBinaryFormat: false }),
  'Connect in binary over HTTP/2': (baseUrl) => createConnectTransport({ baseUrl, httpVersion: '2' }),
  'gRPC-Web over HTTP/1.1': (baseUrl) => createGrpcWebTransport({ baseUrl, httpVersion: '1.1' }),
  gRPC: (baseUrl) => createGrpcTransport({ baseUrl }),
}

export const READ_TOKEN_HEADERS = { authorization: 'Bearer reads' }
export const WRITE_TOKEN_HEADERS = { authorization: 'Bearer writes' }
type Headers = Record<string, string>

export async function setUpService(
  t: TestContext,
  transport: string,
  local: LocalReplicaOptions = {},
  http: HttpTestOptions = {},
) {
  const setup = await setUp(t, { trustedProxies: ['127.0.0.1'], ...http }, local)
  const client = createClient(Tracker, RPC_TRANSPORTS[transport]!(`http://127.0.0.1:${setup.port}`))
  const from = (n: number) => ({ 'x-forwarded-for': `8.8.8.${n}` })
  const publish = (n: number, name: string, headers: Headers = {}, infoHash = twentyBytesFilledWith(n)) =>
    client.publish(
      { infoHash, name, sizeBytes: 2n ** 40n, peerId: twentyBytesFilledWith(64 + n), port: 7000 + n },
      { headers: { ...from(n), ...headers } },
    )
  return { ...setup, client, publish, from }
}

/** Awaits a call that must fail and returns its error as "Code: message". */
export async function rpcErrorOf(call: Promise<unknown>): Promise<string> {
  const error = await call.then(
    () => assert.fail('the call succeeded'),
    (cause) => ConnectError.from(cause),
  )
  return `${Code[error.code]}: ${error.rawMessage}`
}

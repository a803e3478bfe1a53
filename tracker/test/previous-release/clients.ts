// The requests that the scenarios send to the public ports of a deployment.

import { createHash, createHmac, randomBytes } from 'node:crypto'
import { until } from '@skep/testing/harness/wait.ts'
import { readClientKey, signedTarget } from '@skep/wire/crypto/signing.ts'
import { announcePath } from '../fixtures/process.ts'
import { type Deployment, type ReplicaName, WAIT_MS } from './deployment.ts'

/** Returns an info-hash in hex. */
export function hashOf(name: string): string {
  return createHash('sha1').update(name).digest('hex')
}

export function peerIdOf(port: number): string {
  return `-TS0000-${String(port).padStart(12, '0')}`
}

/** The port also determines the client's peer ID and `key`. `up` and `down` are its byte totals. */
export type Announce = {
  port: number
  passkey?: string
  clientKey?: string
  event?: string
  left?: number
  up?: number
  down?: number
  from?: string
}

/**
 * Announces over HTTP until the tracker accepts it or rejects it for good. Returns a summary of the response.
 */
export function announce(
  d: Deployment,
  name: ReplicaName,
  infoHash: string,
  peer: Announce,
): Promise<string> {
  const { port, passkey, clientKey, event = '', left = 0, up = 0, down = 0, from = '8.8.8.8' } = peer
  const query = `left=${left}&event=${event}&compact=0&numwant=200&key=${port}&downloaded=${down}&uploaded=${up}`
  const prefix = passkey === undefined ? '' : `/t/${passkey}`
  const path = prefix + announcePath(port, '', infoHash).replace(/left=.*/, query)
  return until(`a response to ${path}`, WAIT_MS, async () => {
    const url = d.url(name, clientKey === undefined ? path : sign(path, clientKey))
    const response = await fetch(url, { headers: { 'x-forwarded-for': from } })
    const text = Buffer.from(await response.arrayBuffer()).toString('latin1')
    if (response.status === 503) return false
    const fields = text.match(/(complete|incomplete|downloaded|port)i\d+|-TS0000-\d{12}|failure reason.*/g)
    return (fields ?? [String(response.status)]).sort().join(' ')
  })
}

export async function callTrackerApi<T>(
  d: Deployment,
  name: ReplicaName,
  method: string,
  request: object,
): Promise<T> {
  const response = await post(d, name, method, 'json', Buffer.from(JSON.stringify(request)))
  return (await response.json()) as T
}

/** Returns the first message of WatchSwarms. A Connect envelope has a flag byte and the message's length. */
export async function watchSwarms<T>(d: Deployment, name: ReplicaName, request = {}): Promise<T> {
  const envelope = Buffer.concat([Buffer.alloc(5), Buffer.from(JSON.stringify(request))])
  envelope.writeUInt32BE(envelope.length - 5, 1)
  let received = Buffer.alloc(0)
  for await (const chunk of (await post(d, name, 'WatchSwarms', 'connect+json', envelope)).body!) {
    received = Buffer.concat([received, chunk])
    if (received.length >= 5 && received.length >= 5 + received.readUInt32BE(1)) break
  }
  return JSON.parse(received.toString('utf8', 5, 5 + received.readUInt32BE(1)))
}

async function post(
  d: Deployment,
  name: ReplicaName,
  method: string,
  type: string,
  body: Buffer<ArrayBuffer>,
) {
  const response = await fetch(d.url(name, `/skep.tracker.v1.Tracker/${method}`), {
    method: 'POST',
    headers: {
      'content-type': `application/${type}`,
      authorization: `Bearer ${d.token}`,
      'x-forwarded-for': '8.8.8.8',
    },
    body,
  })
  if (!response.ok) throw new Error(`${method}: ${await response.text()}`)
  return response
}

function sign(path: string, clientKey: string): string {
  return signedTarget(readClientKey(clientKey)!, path, {
    hmac: (key, data) => createHmac('sha256', key).update(data).digest(),
    atSeconds: Math.floor(Date.now() / 1000),
    nonce: randomBytes(12).toString('base64url'),
  })
}

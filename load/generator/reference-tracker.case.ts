// A simple, slow BEP 15 tracker in a worker thread, for testing the load generators. It either behaves
// correctly or misbehaves in one chosen way. It never expires peers and validates little.

import { createSocket, type RemoteInfo } from 'node:dgram'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'
import { decodeRequest } from '@skep/wire/tracker/udp-tracker.case.ts'
import { type AnnounceRequest, encodeUdpResponse } from '@skep/wire/tracker/udp-tracker.ts'

export type Misbehavior =
  | 'none'
  | 'foreign peer'
  | 'duplicate peer'
  | 'self'
  | 'count'
  | 'scrape'
  | 'transaction'
  | 'action'
  | 'short'
  | 'error'
  | 'silence'
  | 'stale id'

/** Starts the tracker on a free port of `host`. */
export async function openTracker(
  misbehavior: Misbehavior,
  host: string,
): Promise<{ port: number; close(): Promise<void> }> {
  const worker = new Worker(new URL(import.meta.url), { workerData: { misbehavior, host } })
  const port = await new Promise<number>((done, fail) => {
    worker.once('message', done)
    worker.once('error', fail)
  })
  return {
    port,
    close: async () => {
      await worker.terminate()
    },
  }
}

type Peer = { address: string; port: number; left: bigint }

function serveTracker({ misbehavior, host }: { misbehavior: Misbehavior; host: string }): void {
  const family = host.includes(':') ? 6 : 4
  const swarms = new Map<string, Map<string, Peer>>()
  const socket = createSocket(family === 6 ? 'udp6' : 'udp4')
  let announces = 0
  const swarmOf = (infoHash: Uint8Array): Map<string, Peer> => {
    const key = Buffer.from(infoHash).toString('hex')
    let swarm = swarms.get(key)
    if (swarm === undefined) swarms.set(key, (swarm = new Map()))
    return swarm
  }
  const counts = (swarm: Map<string, Peer>, off: number) => {
    const seeders = [...swarm.values()].filter(({ left }) => left === 0n).length
    return { seeders, completed: 0, leechers: swarm.size - seeders + off }
  }
  const announce = (request: AnnounceRequest, from: RemoteInfo): Uint8Array => {
    const swarm = swarmOf(request.infoHash)
    const self = `${from.address} ${request.port}`
    swarm.set(self, { address: from.address, port: request.port, left: request.left })
    const peers = [...swarm].filter(([key]) => key !== self || misbehavior === 'self').map(([, peer]) => peer)
    const first = (announces * 7) % Math.max(1, peers.length)
    const given = [...peers.slice(first), ...peers.slice(0, first)].slice(0, request.numWant)
    if (misbehavior === 'foreign peer') given[0] = { address: from.address, port: 1000, left: 0n }
    if (misbehavior === 'duplicate peer' && given.length > 1) given[1] = given[0]!
    const { seeders, leechers } = counts(swarm, misbehavior === 'count' ? 5 : 0)
    const { transactionId } = request
    return encodeUdpResponse(
      { kind: 'announce', transactionId, intervalSeconds: 1800, leechers, seeders, peers: given },
      family,
    )
  }
  const respond = (bytes: Uint8Array, from: RemoteInfo): Uint8Array | undefined => {
    const request = decodeRequest(bytes)
    if (request.kind === 'refused') return undefined
    const { transactionId } = request
    if (request.kind === 'connect')
      return encodeUdpResponse({ kind: 'connect', transactionId, connectionId: 77n }, family)
    announces++
    if (misbehavior === 'error')
      return encodeUdpResponse({ kind: 'error', transactionId, message: 'go away' }, family)
    if (misbehavior === 'stale id' && announces % 50 === 0)
      return encodeUdpResponse({ kind: 'error', transactionId, message: 'bad connection id' }, family)
    if (request.kind === 'announce') return announce(request, from)
    const found = request.infoHashes.map((infoHash) =>
      counts(swarmOf(infoHash), misbehavior === 'scrape' ? 3 : 0),
    )
    return encodeUdpResponse({ kind: 'scrape', transactionId, counts: found }, family)
  }
  socket.on('message', (bytes, from) => {
    const response = misbehavior === 'silence' ? undefined : respond(bytes, from)
    if (response === undefined) return
    // Change the transaction ID to a future one, so that it counts as unknown and not as late.
    if (response[3] === 1 && misbehavior === 'transaction') response[4] = (response[4]! + 0x20) & 0xff
    if (response[3] === 1 && misbehavior === 'action') response[3] = 2
    socket.send(
      misbehavior === 'short' && response[3] === 1 ? response.subarray(0, response.length - 1) : response,
      from.port,
      from.address,
    )
  })
  socket.bind(0, host, () => parentPort!.postMessage(socket.address().port))
}

if (!isMainThread && parentPort !== null)
  serveTracker(workerData as { misbehavior: Misbehavior; host: string })

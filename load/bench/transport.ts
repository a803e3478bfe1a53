// Benchmarks the replica transport. Measures the CPU cost of a frame round trip (both ends in this process),
// in plaintext and with the network key. Also measures the bytes on the wire per change and per refresh,
// including headers, acknowledgments, commit notifications and TLS. Run it on an idle machine, and compare
// only figures from the same run.

import { connect, createServer, type Socket } from 'node:net'
import { loadCore } from '@skep/raft'
import { MSG_APP, MSG_APP_RESP } from '@skep/raft/message.ts'
import { parseNetworkKeyFile } from '@skep/tracker/replica/transport/auth/psk.ts'
import type { TransportSecurity } from '@skep/tracker/replica/transport/auth/security.ts'
import type { Address, TransportCallbacks } from '@skep/tracker/replica/transport/frames/types.ts'
import { TcpTransport } from '@skep/tracker/replica/transport/tcp.ts'
import { median } from '../stats/statistics.ts'

const MESSAGE_PAIRS = 10_000
const ROUNDS = 5
/**
 * Sizes in the log (IPv4, without peer details): a change, a refresh, and the overhead of an entry with one
 * member's batch.
 */
const CHANGE_BYTES = 32
const REFRESH_BYTES = 4
const BATCH_BYTES = 16 + 24 + 16
const REPLICATION_CYCLES = 200

type TransportEndpoint = {
  transport: TcpTransport
  onFrameArrived: (() => void) | null
  connectedChannelCount: number
  onAllChannelsConnected: () => void
}

const openEndpoint = async (
  id: number,
  security: TransportSecurity,
): Promise<TransportEndpoint & { address: Address }> => {
  const end: TransportEndpoint = {
    transport: null as never,
    onFrameArrived: null,
    connectedChannelCount: 0,
    onAllChannelsConnected: () => {},
  }
  const callbacks: TransportCallbacks = {
    onFrame: () => end.onFrameArrived?.(),
    onReadFinished: () => {},
    fillRaftHeaderFields: () => {},
    rejectionForHello: () => null,
    onChannelUp: () => {
      if (++end.connectedChannelCount === 3) end.onAllChannelsConnected()
    },
    onChannelDown: () => {},
    onMemberStarted: () => {},
    onRejectedByMember: (member, refusal) => console.error(`rejected by ${member}: ${refusal.message}`),
    onConnectionStateChanged: () => {},
    onIncomingRejected: (from, reason) => console.error(`rejected a connection from ${from}: ${reason}`),
    onStreamBegin: () => ({ code: 'malformed', message: 'not supported by this benchmark' }),
    onQuery: async (q) => q,
  }
  end.transport = new TcpTransport({
    localIdentity: {
      clusterId: '0'.repeat(31).concat('1'),
      id,
      name: `r${id}`,
      maxClusterVersion: 1,
      incarnation: 1,
    },
    listen: { host: '127.0.0.1', port: 0 },
    security,
    callbacks,
    now: () => performance.now(),
    random: Math.random,
    // Effectively disables pings, which would distort the byte counts.
    keepaliveMs: 600_000,
    maxMissedKeepalives: 2,
  })
  return Object.assign(end, { address: await end.transport.listen() })
}

/** Connects two members. `through` may insert a proxy between them. */
const connectPair = async (
  security: TransportSecurity,
  through: (a: Address) => Promise<Address>,
): Promise<[TransportEndpoint, TransportEndpoint, () => Promise<void>]> => {
  const [a, b] = [await openEndpoint(1, security), await openEndpoint(2, security)]
  const up = [a, b].map((e) => new Promise<void>((resolve) => (e.onAllChannelsConnected = resolve)))
  a.transport.setPeers([{ id: 2, name: 'r2', address: await through(b.address) }])
  b.transport.setPeers([{ id: 1, name: 'r1', address: await through(a.address) }])
  await Promise.all(up)
  return [a, b, async () => void (await Promise.all([a.transport.close(), b.transport.close()]))]
}

const fakeRaftMessage = (type: number, bytes: number): Uint8Array => {
  const message = new Uint8Array(bytes)
  message.set([8, type, 16, 2, 24, 1, 32, 1])
  return message
}

/** Returns the CPU microseconds for one request frame and one response frame of the given sizes. */
const measureMessagePairCpu = async (
  security: TransportSecurity,
  there: number,
  back: number,
): Promise<number> => {
  const [a, b, close] = await connectPair(security, async (x) => x)
  const [question, response] = [fakeRaftMessage(MSG_APP, there), fakeRaftMessage(MSG_APP_RESP, back)]
  b.onFrameArrived = () => {
    b.transport.send(0, 1, response)
    b.transport.flush()
  }
  const run = (pairs: number): Promise<void> =>
    new Promise((resolve) => {
      let left = pairs
      const next = (): void => {
        if (left-- === 0) {
          resolve()
          return
        }
        a.transport.send(0, 2, question)
        a.transport.flush()
      }
      a.onFrameArrived = next
      next()
    })
  await run(MESSAGE_PAIRS / 5)
  const before = process.cpuUsage()
  await run(MESSAGE_PAIRS)
  const { user, system } = process.cpuUsage(before)
  await close()
  return (user + system) / MESSAGE_PAIRS
}

/** Returns a TCP proxy that counts the payload bytes that pass through it. */
const createCountingProxy = (): {
  startProxyTo: (to: Address) => Promise<Address>
  forwardedBytes: () => number
  close: () => void
} => {
  let bytes = 0
  const servers: ReturnType<typeof createServer>[] = []
  const pass = (from: Socket, to: Socket): void => {
    from.on('data', (piece) => {
      bytes += piece.length
      to.write(piece)
    })
    from.on('close', () => to.destroy())
    from.on('error', () => to.destroy())
  }
  const startProxyTo = async (to: Address): Promise<Address> => {
    const server = createServer({ noDelay: true }, (client) => {
      const inner = connect({ ...to, noDelay: true })
      pass(client, inner)
      pass(inner, client)
    })
    servers.push(server)
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    return { host: '127.0.0.1', port: (server.address() as { port: number }).port }
  }
  return { startProxyTo, forwardedBytes: () => bytes, close: () => servers.forEach((s) => void s.close()) }
}

/**
 * Returns the messages of one replication cycle between a leader and a follower, produced by the real Raft
 * core: append, response, commit notification, response.
 */
const replicationCycleMessages = async (
  entryBytes: number,
): Promise<{ from: number; data: Uint8Array }[]> => {
  const core = await loadCore()
  const confState = { voters: [1, 2], learners: [], votersOutgoing: [], learnersNext: [], autoLeave: false }
  const groups = [1, 2].map((id) =>
    core.create({
      id,
      electionTicks: 20,
      heartbeatTicks: 10,
      maxSizePerMessageBytes: 256 * 1024,
      maxUncommittedBytes: 4 * 1024 * 1024,
      maxInflightMessages: 64,
      maxInflightBytes: 8 * 1024 * 1024,
      hardState: { term: 7, vote: 0, commit: 1_000_000 },
      snapshot: { index: 1_000_000, term: 7, confState, data: new Uint8Array(0) },
      entries: [],
      applied: 1_000_000,
    }),
  )
  const sent: { from: number; data: Uint8Array }[] = []
  const runUntilIdle = (): void => {
    for (let more = true; more; ) {
      more = false
      for (const [i, group] of groups.entries()) {
        const ready = core.ready(group)
        if (ready === null) continue
        more = true
        const messages = ready.messages.map((m) => Uint8Array.from(m.data))
        core.advance(group)
        for (const data of messages) {
          sent.push({ from: i + 1, data })
          core.step(groups[1 - i]!, data)
        }
      }
    }
  }
  core.campaign(groups[0]!)
  runUntilIdle()
  // Record the second proposal. The first one moves the follower out of the probe state.
  for (let i = 0; i < 2; i++) {
    sent.length = 0
    core.propose(groups[0]!, new Uint8Array(entryBytes))
    runUntilIdle()
  }
  return sent.slice()
}

/**
 * Returns the wire bytes per item for a batch of `count` items, over a full replication cycle on one link.
 */
const measureWireBytes = async (
  security: TransportSecurity,
  count: number,
  itemBytes: number,
  forwarded: boolean,
): Promise<number> => {
  const line = createCountingProxy()
  const [a, b, close] = await connectPair(security, line.startProxyTo)
  const sectionBytes = BATCH_BYTES - 16 + count * itemBytes
  const cycle = await replicationCycleMessages(BATCH_BYTES + count * itemBytes)
  const arrival = (e: TransportEndpoint): Promise<void> =>
    new Promise((resolve) => (e.onFrameArrived = resolve))
  const before = line.forwardedBytes()
  for (let i = 0; i < REPLICATION_CYCLES; i++) {
    if (forwarded) {
      const there = arrival(a)
      b.transport.sendBatch(0, 1, 1, i, new Uint8Array(sectionBytes))
      await there
    }
    for (const { from, data } of cycle) {
      const there = arrival(from === 1 ? b : a)
      ;(from === 1 ? a : b).transport.send(0, 3 - from, data)
      await there
    }
  }
  const bytes = line.forwardedBytes() - before
  await close()
  line.close()
  return bytes / REPLICATION_CYCLES / count
}

const main = async (): Promise<void> => {
  const keys = parseNetworkKeyFile('only for measuring, thirty-two characters')
  const secured: TransportSecurity = { keys: () => keys }
  console.log(`CPU time of one round trip, both ends, median of ${ROUNDS} x ${MESSAGE_PAIRS}`)
  console.log('request / reply bytes    plain us   with key us   ratio')
  for (const [there, back] of [
    [60, 60],
    [3300, 60],
    [12_900, 60],
  ] as const) {
    const plain: number[] = []
    const withKey: number[] = []
    for (let i = 0; i < ROUNDS; i++) {
      plain.push(await measureMessagePairCpu('plain', there, back))
      withKey.push(await measureMessagePairCpu(secured, there, back))
    }
    const [p, k] = [median(plain), median(withKey)]
    const name = `${there} / ${back}`.padEnd(20)
    console.log(
      `${name} ${p.toFixed(1).padStart(11)} ${k.toFixed(1).padStart(13)} ${(k / p).toFixed(2).padStart(7)}`,
    )
  }
  console.log(
    '\nencrypted bytes per change on one link, for a whole cycle (append, response, commit notification, response)',
  )
  for (const [count, what, size] of [
    [100, 'changes', CHANGE_BYTES],
    [400, 'changes', CHANGE_BYTES],
    [1000, 'refreshes', REFRESH_BYTES],
    [10_000, 'refreshes', REFRESH_BYTES],
  ] as const) {
    const leader = await measureWireBytes(secured, count, size, false)
    const follower = await measureWireBytes(secured, count, size, true)
    const line = `${count} ${what} per batch`.padEnd(28)
    console.log(
      `${line} ${leader.toFixed(2)} for the leader's clients, ${follower.toFixed(2)} including forwarding from a follower`,
    )
  }
}

await main()

// Starts and ends the UDP workers, for the main thread.
// Refuses: to restart a worker: one that ends by itself has failed, and the owner ends the process.

import { randomInt } from 'node:crypto'
import { createSocket } from 'node:dgram'
import { writeSync } from 'node:fs'
import { Worker } from 'node:worker_threads'
import { Losses } from '../budget/losses.ts'
import { talkersBuffer, talkersOf } from '../budget/talkers.ts'
import type { StoreBuffers } from '../swarm/layout.ts'
import { OutcomeRing } from '../threads/outcome.ts'
import type { ProducerBuffers } from '../threads/producer.ts'
import { monotonicMs } from '../threads/state.ts'
import { counterBuffer, countsOf, sumCounters, type UdpCounter } from './counters.ts'
import type { ProxiedPlace } from './open.ts'
import type { WorkerLimits, WorkerNews, WorkerOrders } from './orders.ts'
import { UdpOpenError } from './socket.ts'
import type { XdpPlace } from './xdp/attach.ts'
import { shareOf } from './xdp/share.ts'

/**
 * Of a worker's heap: hardly anything is allocated there, and V8 would let garbage lie around up to 48 MiB.
 */
const YOUNG_MIB = 3
/** Between two looks whether datagrams are lost, milliseconds. */
const LOOK_MS = 1000

export { UdpOpenError } from './socket.ts'

const UDP_LIMITS: WorkerLimits = {
  parkForMs: 3500,
  waiting: 4096,
  answerBytes: 1200,
  batch: 128,
  receiveBufferBytes: 16 << 20,
  sendBufferBytes: 16 << 20,
  sliceNanoseconds: 10_000_000,
  gatherMicroseconds: 200,
  changesPerSecond: 0,
}

export type UdpOptions = {
  /** Literal addresses, each gets a socket in every worker; `0.0.0.0` and `::` for all of a family. */
  readonly hosts: readonly string[]
  /** 0: any free one, the same for all hosts. */
  readonly port: number
  /** The port for proxies; the first worker has it. Default: none. */
  readonly proxied?: ProxiedPlace | null
  readonly buffers: StoreBuffers
  /** The buffer of `Control`. */
  readonly control: SharedArrayBuffer
  /** One a worker: so many workers. Made with `createEventFd`. */
  readonly producers: readonly ProducerBuffers[]
  readonly limits?: Partial<WorkerLimits>
  /** An interface whose queues are shared out among the workers; the sockets have what else comes. */
  readonly xdp?: XdpPlace | null
  /** Sockets of node:dgram even where batches are to be had. The producers have no eventfd then. */
  readonly useDgram?: boolean
}

export type UdpPorts = {
  readonly udp: number
  /** For proxies; 0: there is none. */
  readonly proxiedUdp: number
}

export type UdpWorkers = {
  readonly ports: UdpPorts
  /** True: batched system calls; false: node:dgram. */
  readonly native: boolean
  /** What the kernel granted the first worker's sockets, bytes. */
  readonly receiveBufferBytes: readonly number[]
  /** Sums over all workers, by the names of counters.ts. */
  counters(): Record<UdpCounter, number>
  /** Queues served by AF_XDP, and why others are not. */
  readonly xdp: { readonly queues: number; readonly faults: readonly string[] }
  /** Networks that flood while datagrams are lost, the heaviest first: for people. */
  floods(): string[]
  /** What talkers.ts reads, one a worker. */
  readonly talkers: readonly SharedArrayBuffer[]
  /** Answers what is parked, closes the sockets, ends the threads. */
  stop(): Promise<void>
  /** Resolves with the reason when a worker ends that was not told to. */
  readonly failed: Promise<Error>
}

/** Are batched system calls to be had here? */
export const nativeUdp = (): Promise<boolean> =>
  import('./mmsg.ts').then(
    () => true,
    () => false,
  )

/** For `producerBuffers`: what wakes a UDP worker; -1 where it sleeps in the event loop. */
export async function createEventFd(useDgram = false): Promise<number> {
  return useDgram || !(await nativeUdp()) ? -1 : (await import('./mmsg.ts')).createEventFd()
}

/** Rejects with UdpOpenError (EADDRINUSE says which port, and how to move); nothing is left open then. */
export async function startUdpWorkers(options: UdpOptions): Promise<UdpWorkers> {
  const { producers, hosts } = options
  const native = options.useDgram !== true && (await nativeUdp())
  if (producers.length === 0 || hosts.length === 0)
    throw new RangeError('no UDP worker or no address to listen on')
  if (producers.some(({ eventFd }) => eventFd >= 0 !== native))
    throw new RangeError('producers of UDP workers have an eventfd exactly if sockets are native')
  const { xdp = null } = options
  const held = xdp === null ? null : (await import('./xdp/hold.ts')).hold(xdp, hosts, options.buffers)
  const port = await freePort(hosts, options.port).catch((error) => {
    held?.letGo()
    throw error
  })
  const stopBuffer = new SharedArrayBuffer(4)
  const own = { port, native, limits: { ...UDP_LIMITS, ...options.limits }, stop: stopBuffer }
  const running = producers.map((_, i) => start(ordersOf(options, i, own)))
  let stopping = false
  let looking: NodeJS.Timeout | undefined
  const stop = async () => {
    stopping = true
    clearInterval(looking)
    Atomics.store(new Int32Array(stopBuffer), 0, 1)
    for (const { orders } of running) wake(orders.producer)
    await Promise.all(running.map(({ ended }) => ended))
    held?.letGo()
  }
  const failed = Promise.race(
    running.map(async ({ ended, orders }) => {
      const error = await ended
      if (stopping && error === null) return new Promise<never>(() => {})
      return error ?? new Error(`thread ${orders.name} ended by itself`)
    }),
  )
  let news: Started[]
  try {
    news = await Promise.all(running.map(({ started }) => started))
  } catch (error) {
    await stop()
    throw error
  }
  const counts = running.map(({ orders }) => countsOf(orders.counters))
  const talkers = running.map(({ orders }) => orders.talkers)
  const losses = new Losses()
  looking = setInterval(() => {
    const now = monotonicMs()
    losses.look(sumCounters(counts).socketDrops, () => talkersOf(talkers, now).networks, now)
  }, LOOK_MS)
  return {
    ports: { udp: port, proxiedUdp: news[0]!.proxiedPort },
    native,
    receiveBufferBytes: news[0]!.receiveBufferBytes,
    counters: () => withDenied(sumCounters(counts), held?.dropped() ?? 0),
    xdp: {
      queues: news.reduce((sum, { xdp }) => sum + xdp.queues, 0),
      faults: news.flatMap(({ xdp }) => (xdp.fault === '' ? [] : [xdp.fault])),
    },
    floods: () => losses.warnings(),
    talkers,
    stop,
    failed,
  }
}

/** What the program at the interface has dropped counts as it would have in a worker. */
const withDenied = (sums: Record<UdpCounter, number>, dropped: number): Record<UdpCounter, number> => ({
  ...sums,
  received: sums.received + dropped,
  deniedNetwork: sums.deniedNetwork + dropped,
})

type Shared = {
  readonly port: number
  readonly native: boolean
  readonly limits: WorkerLimits
  readonly stop: SharedArrayBuffer
}

const ordersOf = (options: UdpOptions, i: number, { native, ...shared }: Shared): WorkerOrders => ({
  ...shared,
  name: `skep-udp-${i}`,
  hosts: options.hosts,
  proxied: i === 0 ? (options.proxied ?? null) : null,
  xdp: shareOf(options.xdp ?? null, i, options.producers.length),
  reusePort: options.producers.length > 1,
  useDgram: !native,
  seed: randomInt(1, 2 ** 31),
  store: options.buffers,
  control: options.control,
  producer: options.producers[i]!,
  counters: counterBuffer(),
  talkers: talkersBuffer(),
})

type Started = Extract<WorkerNews, { kind: 'ready' }>

type Running = {
  readonly orders: WorkerOrders
  /** Sockets are open; rejects if they cannot be. */
  readonly started: Promise<Started>
  /** The thread is over; with the error if that was the reason. */
  readonly ended: Promise<Error | null>
}

function start(orders: WorkerOrders): Running {
  const worker = new Worker(new URL('./worker.ts', import.meta.url), {
    workerData: orders,
    name: orders.name,
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_MIB },
  })
  const ended = new Promise<Error | null>((resolve) => {
    worker.once('error', (cause) => resolve(new Error(`thread ${orders.name} failed`, { cause })))
    worker.once('exit', () => resolve(null))
  })
  const started = new Promise<Started>((resolve, reject) => {
    worker.once('message', (news: WorkerNews) => {
      if (news.kind === 'ready') resolve(news)
      else {
        const flag = news.port === orders.port ? 'udp-port' : 'proxied-udp-port'
        reject(new UdpOpenError(news.code, news.host, news.port, 'bind', flag))
      }
    })
    ended.then((error) => reject(error ?? new Error(`thread ${orders.name} ended before it was ready`)))
  })
  return { orders, started, ended }
}

function wake(producer: ProducerBuffers): void {
  if (producer.eventFd >= 0) writeSync(producer.eventFd, new Uint8Array(new BigUint64Array([1n]).buffer))
  else {
    const outcomes = new OutcomeRing(producer.outcomes)
    Atomics.store(outcomes.control, 32, 0)
    Atomics.notify(outcomes.control, 32)
  }
}

/**
 * The port, after one look that nobody holds it: sockets that share a port would share it with another
 * process of the same user too, and each would answer half of the clients.
 */
async function freePort(hosts: readonly string[], port: number): Promise<number> {
  let found = port
  for (const host of hosts) {
    const socket = createSocket({ type: host.includes(':') ? 'udp6' : 'udp4', ipv6Only: host.includes(':') })
    try {
      await new Promise<void>((resolve, reject) => {
        socket.once('error', reject)
        socket.bind({ port: found, address: host, exclusive: true }, resolve)
      })
      found = socket.address().port
    } catch (error) {
      const { code = 'unknown', syscall = 'bind' } = error as NodeJS.ErrnoException
      throw new UdpOpenError(code, host, found, syscall)
    } finally {
      socket.close()
    }
  }
  return found
}

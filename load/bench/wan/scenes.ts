// The scenes of the WAN benchmark and their goals. Each scene runs once with Skep and once with libtorrent as
// its subject.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { median } from '../../stats/statistics.ts'
import type { Client, ClientName } from './clients.ts'
import type { Host, HostOptions } from './internet.ts'
import type { Trial } from './trial.ts'

export type Goal = { readonly text: string; isMet(skep: number, libtorrent: number): boolean }
export type Measure = { readonly label: string; readonly goal: Goal }

export type Scene = {
  readonly name: string
  readonly measures: readonly Measure[]
  /** True if one run needs much of the CPU, so that the runs cannot share the machine. */
  readonly isCpuHeavy?: true
  /** True if libtorrent idles for minutes, so that the next scenes can run meanwhile. */
  readonly libtorrentWaits?: true
  /** Returns one value per measure. Infinity means that the transfer did not happen within the time limit. */
  run(trial: Trial): Promise<number[]>
}

const atMost = (limit: number): Goal => ({ text: `<= ${limit}`, isMet: (skep) => skep <= limit })
const atMostLibtorrentPlus = (margin: number): Goal => ({
  text: `<= libtorrent + ${margin}`,
  isMet: (skep, libtorrent) => skep <= libtorrent + margin,
})
const atMostLibtorrentTimes = (factor: number): Goal => ({
  text: `<= ${factor} x libtorrent`,
  isMet: (skep, libtorrent) => skep <= factor * libtorrent,
})
const atLeastLibtorrentTimes = (factor: number): Goal => ({
  text: `>= ${factor} x libtorrent`,
  isMet: (skep, libtorrent) => skep >= factor * libtorrent,
})

const HOME: HostOptions = { upMegabits: 20, downMegabits: 100, delayMs: 10 }
const CLOSED_HOME: HostOptions = { ...HOME, router: 'closed' }
/** Time between the arrivals of two peers. It is enough for an announce and a port mapping. */
const HEAD_START_MS = 5000
/** The share of a line's rate that is left after the TCP and IP headers. */
const PAYLOAD_FRACTION = 0.96
const FIRST_BYTE = 'first byte, s'

type Meeting = {
  readonly first: 'leecher' | 'seeder'
  readonly seederHost: HostOptions
  readonly leecherHost: HostOptions
  /** The default is the subject. */
  readonly leecher?: ClientName
}

/** Measures the time from the second peer's arrival to the first byte. The subject seeds. */
const meet =
  ({ first, seederHost, leecherHost, leecher: leecherName }: Meeting): Scene['run'] =>
  async (trial) => {
    const { subject } = trial.options
    await trial.createTorrent(1)
    const seeder = await trial.start(subject, seederHost)
    const leecher = await trial.start(leecherName ?? subject, leecherHost)
    await (first === 'seeder' ? trial.seed(seeder) : trial.leech(leecher))
    await sleep(HEAD_START_MS)
    const startMs = performance.now()
    await (first === 'seeder' ? trial.leech(leecher) : trial.seed(seeder))
    const seconds = await trial.secondsToFirstByte(leecher, startMs)
    return [
      Number.isFinite(await trial.secondsToComplete(leecher, startMs)) ? seconds : Number.POSITIVE_INFINITY,
    ]
  }

/**
 * Starts the downloads at once, after the seeders have announced. Returns the seconds until all are complete.
 */
async function download(trial: Trial, leechers: readonly Client[]): Promise<number> {
  await sleep(2000)
  const startMs = performance.now()
  await Promise.all(leechers.map((leecher) => trial.leech(leecher)))
  return Math.max(
    ...(await Promise.all(leechers.map((leecher) => trial.secondsToComplete(leecher, startMs)))),
  )
}

async function transmissionDials(trial: Trial): Promise<number[]> {
  await trial.createTorrent(trial.options.isQuick ? 1 : 32)
  await trial.seed(await trial.start(trial.options.subject, { ...HOME, upMegabits: 50 }))
  return [await download(trial, [await trial.start('transmission', CLOSED_HOME)])]
}

/** One seeder at 50 Mbit/s and twelve at 5 kB/s. The subject downloads. */
async function slowSeeders(trial: Trial): Promise<number[]> {
  const { subject, isQuick } = trial.options
  const bytes = await trial.createTorrent(isQuick ? 4 : 32)
  const slow = { upMegabits: 0.04, downMegabits: 10, delayMs: 10, queueMs: 1600 }
  const fast = { upMegabits: 50, downMegabits: 100, delayMs: 15 }
  const seederHosts = [fast, ...Array.from({ length: isQuick ? 3 : 12 }, () => slow)]
  await Promise.all(seederHosts.map(async (host) => trial.seed(await trial.start('libtorrent-tcp', host))))
  const leecher = await trial.start(subject, { ...HOME, downMegabits: 200 })
  return [await download(trial, [leecher]), (100 * (await leecher.wastedBytes())) / bytes]
}

/** Sends a UDP ping every 200 ms for `durationMs`. Returns the median round-trip time in milliseconds. */
async function medianPingMs(from: Host, to: Host, durationMs: number): Promise<number> {
  const openSocket = (host: Host) =>
    host.inside(async () => {
      const socket = createSocket('udp4')
      await once(socket.bind(0), 'listening')
      return socket
    })
  const [client, server] = [await openSocket(from), await openSocket(to)]
  const roundTrips: number[] = []
  server.on('message', (bytes, { port, address }) => server.send(bytes, port, address))
  client.on('message', (bytes) => roundTrips.push(performance.now() - Number(bytes.toString())))
  for (const endMs = performance.now() + durationMs; performance.now() < endMs; await sleep(200))
    client.send(String(performance.now()), server.address().port, to.address)
  client.close()
  server.close()
  return median(roundTrips)
}

/** The subject uploads to libtorrent at 10 Mbit/s, through a queue of one second. The idle ping is 40 ms. */
async function pingUnderUpload(trial: Trial): Promise<number[]> {
  const { subject, isQuick } = trial.options
  await trial.createTorrent(isQuick ? 16 : 64)
  const seeder = await trial.start(subject, { ...HOME, upMegabits: 10, queueMs: 1000 })
  const leecher = await trial.start('libtorrent', { ...HOME, upMegabits: 100 })
  await trial.seed(seeder)
  await sleep(2000)
  await trial.leech(leecher)
  if (!Number.isFinite(await trial.secondsToFirstByte(leecher, performance.now())))
    return [Number.POSITIVE_INFINITY, 0]
  if (!isQuick) await sleep(5000)
  const [startMs, before] = [performance.now(), await leecher.status()]
  const pingMs = await medianPingMs(seeder.host, leecher.host, isQuick ? 5000 : 25_000)
  const bytes = (await leecher.status()).downloadedBytes - before.downloadedBytes
  return [pingMs, (bytes * 8) / 1000 / (performance.now() - startMs)]
}

/** Eight leechers start at once on a seeder with 10 Mbit/s. The ideal time is that of one copy. */
async function flashCrowd(trial: Trial): Promise<number[]> {
  const { subject, isQuick } = trial.options
  const upMegabits = 10
  const bytes = await trial.createTorrent(isQuick ? 2 : 32)
  const seeder = await trial.start(subject, { ...HOME, upMegabits })
  await trial.seed(seeder)
  const leechers = await Promise.all(
    Array.from({ length: isQuick ? 2 : 8 }, () => trial.start(subject, HOME)),
  )
  const seconds = await download(trial, leechers)
  // libtorrent updates its totals once per second.
  await sleep(1200)
  const idealSeconds = (bytes * 8) / (PAYLOAD_FRACTION * upMegabits * 1e6)
  return [seconds / idealSeconds, (await seeder.status()).uploadedBytes / bytes]
}

/**
 * Both peers are behind closed routers. A third peer is reachable, but its line is too slow to pass the data
 * on.
 */
async function holePunching(trial: Trial): Promise<number[]> {
  const { subject } = trial.options
  const bytes = await trial.createTorrent(trial.options.isQuick ? 8 : 16)
  const relay = await trial.start(subject, {
    upMegabits: 0.25,
    downMegabits: 0.25,
    delayMs: 10,
    queueMs: 500,
  })
  const [seeder, leecher] = [await trial.start(subject, CLOSED_HOME), await trial.start(subject, CLOSED_HOME)]
  await trial.leech(relay)
  await sleep(2000)
  await trial.seed(seeder)
  const seconds = await download(trial, [leecher])
  if ((await relay.status()).uploadedBytes > bytes / 2) throw new Error('the third peer passed the data on')
  return [seconds]
}

/** The subject exchanges 256 MiB at up to 200 Mbit/s with a libtorrent peer that has only uTP. */
const utpCpuScene = (direction: 'download' | 'upload'): Scene => ({
  name: `utp-${direction}-cpu`,
  measures: [{ label: 'CPU, s/GB', goal: atMostLibtorrentTimes(1.5) }],
  isCpuHeavy: true,
  async run(trial) {
    const bytes = await trial.createTorrent(trial.options.isQuick ? 4 : 256)
    const host = { upMegabits: 200, downMegabits: 200, delayMs: 2 }
    const subject = await trial.start(trial.options.subject, host)
    const other = await trial.start('libtorrent-utp', host)
    const [seeder, leecher] = direction === 'upload' ? [subject, other] : [other, subject]
    await trial.seed(seeder)
    const before = await subject.cpuSeconds()
    if (!Number.isFinite(await download(trial, [leecher]))) return [Number.POSITIVE_INFINITY]
    return [((await subject.cpuSeconds()) - before) / (bytes / 1e9)]
  },
})

const portMappingScene = (name: string, router: 'upnp-v2' | 'pcp-and-nat-pmp'): Scene => ({
  name,
  measures: [{ label: FIRST_BYTE, goal: atMostLibtorrentPlus(1) }],
  run: meet({
    first: 'seeder',
    seederHost: { ...HOME, router },
    leecherHost: CLOSED_HOME,
    leecher: 'libtorrent',
  }),
})

export const SCENES: readonly Scene[] = [
  {
    name: 'late-seeder',
    measures: [{ label: FIRST_BYTE, goal: atMostLibtorrentPlus(1) }],
    run: meet({ first: 'leecher', seederHost: HOME, leecherHost: HOME }),
  },
  {
    name: 'late-closed-seeder',
    measures: [{ label: FIRST_BYTE, goal: atMostLibtorrentPlus(1) }],
    run: meet({ first: 'leecher', seederHost: CLOSED_HOME, leecherHost: HOME }),
  },
  {
    name: 'closed-leecher-waits',
    measures: [{ label: FIRST_BYTE, goal: atMost(120) }],
    libtorrentWaits: true,
    run: meet({ first: 'leecher', seederHost: HOME, leecherHost: CLOSED_HOME }),
  },
  {
    name: 'closed-seeder-waits',
    measures: [{ label: FIRST_BYTE, goal: atMost(120) }],
    libtorrentWaits: true,
    run: meet({ first: 'seeder', seederHost: CLOSED_HOME, leecherHost: HOME }),
  },
  portMappingScene('upnp', 'upnp-v2'),
  // libtorrent asks by PCP first, and maps nothing if a router ignores that request.
  portMappingScene('nat-pmp', 'pcp-and-nat-pmp'),
  {
    name: 'libtorrent-dials',
    measures: [{ label: FIRST_BYTE, goal: atMostLibtorrentPlus(0.3) }],
    run: meet({ first: 'seeder', seederHost: HOME, leecherHost: CLOSED_HOME, leecher: 'libtorrent' }),
  },
  {
    name: 'transmission-dials',
    measures: [{ label: 'complete, s', goal: atMostLibtorrentTimes(1.2) }],
    isCpuHeavy: true,
    run: transmissionDials,
  },
  {
    name: 'slow-seeders',
    measures: [
      { label: 'complete, s', goal: atMostLibtorrentTimes(0.65) },
      { label: 'wasted, %', goal: atMost(5) },
    ],
    isCpuHeavy: true,
    run: slowSeeders,
  },
  {
    name: 'ping-under-upload',
    measures: [
      { label: 'ping, ms', goal: atMostLibtorrentTimes(0.8) },
      { label: 'upload, Mbit/s', goal: atLeastLibtorrentTimes(0.95) },
    ],
    run: pingUnderUpload,
  },
  {
    name: 'flash-crowd',
    measures: [
      { label: 'time / ideal', goal: atMost(1.2) },
      { label: 'copies sent', goal: atMost(1.15) },
    ],
    isCpuHeavy: true,
    run: flashCrowd,
  },
  {
    name: 'hole-punching',
    measures: [{ label: 'complete, s', goal: { text: 'completes', isMet: Number.isFinite } }],
    libtorrentWaits: true,
    run: holePunching,
  },
  utpCpuScene('download'),
  utpCpuScene('upload'),
]

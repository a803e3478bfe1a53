// One transfer: so many seeders and leechers of one torrent, in processes of their own, each at an address of
// its own. Measured from the first byte of payload on the network to each leecher's own word that it is
// complete, CPU until all have come to rest. Refuses: a number for a file that differs.

import { spawnSync } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { anonymousBytes, processSeconds } from '../bench/process-cost.ts'
import { type Server, startServer } from '../bench/servers.ts'
import { Ballast } from './ballast.ts'
import type { Contender, Place } from './contenders.ts'
import type { Content } from './content.ts'
import type { BenchTracker } from './tracker.ts'

/** More than handshakes and bitfields take. */
const PAYLOAD_BYTES = 128 * 1024
const LOOK_MS = 5
const MEMORY_LOOK_MS = 100
/** A process is at rest when it used less than a tenth of a core for so many looks. */
const REST_LOOKS = 2
const REST_LOOK_MS = 150
const REST_MOST_LOOKS = 40
const SEED_MS = 120_000
const FINISH_MS = 120_000

export type World = {
  readonly folder: string
  readonly tracker: BenchTracker
  /** Each client has its own, never used again in a run. */
  nextPort(): number
}

export type Transferred = {
  /** 10^6 bytes a second, of the slowest leecher. */
  readonly megabytesPerSecond: number
  /** Averages of the leechers, and of the seeders for what they gave. Seconds for 10^9 bytes. */
  readonly leecherCpu: number
  readonly seederCpu: number
  /** Largest of any leecher while it leeched. */
  readonly anonymousBytes: number
  /** Bytes on the network for each byte that was wanted. */
  readonly carried: number
}

/** Peers of load/hostile/ that take part: so many of one way, in a process of their own. */
export type Played = { readonly way: string; readonly count: number; readonly rate?: number }
export type Shape = {
  readonly seeders: number
  readonly leechers: number
  readonly played?: readonly Played[]
}
type Client = {
  readonly server: Server
  readonly place: Place
  /** When it wrote that it has all; else trackers hear so. */
  readonly written?: Promise<number>
}

/** Bytes that the loopback device has carried. */
function carriedBytes(): number {
  const line = /lo:\s*(\d+)/.exec(readFileSync('/proc/self/net/dev', 'utf8'))
  return Number(line?.[1] ?? 0)
}

/** `look`: at each leecher once it has all, while it runs. */
export async function transfer(
  world: World,
  contender: Contender,
  content: Content,
  shape: Shape,
  look?: (leecher: Place) => Promise<void>,
): Promise<Transferred> {
  const clients: Client[] = []
  const start = async (number: number, seeding: boolean, port = world.nextPort()): Promise<Client> => {
    const folder = seeding ? content.folder : undefined
    const client = await startClient(world, contender, [content], { number, port, folder })
    clients.push(client)
    return client
  }
  const hash = Buffer.from(content.infoHash).toString('hex')
  world.tracker.forget()
  const ballast = new Ballast(world.folder, content.bytes * shape.leechers)
  try {
    const seeders: Client[] = []
    for (let i = 0; i < shape.seeders; i++) seeders.push(await start(2 + i, true))
    for (const seeder of seeders) await within(seeder, 'seed', SEED_MS, world, hash)
    // They dial the first leecher: on the port that it gets.
    const first = world.nextPort()
    const dial = `10.99.0.${2 + shape.seeders}:${first}`
    const play = (peers: Played, number: number): Promise<Client> =>
      startPlayed(world, content, { ...peers, dial, number, port: world.nextPort() })
    const played = await Promise.all((shape.played ?? []).map(play))
    seeders.push(...played)
    clients.push(...played)
    const before = carriedBytes()
    const leechers = await Promise.all(
      Array.from({ length: shape.leechers }, (_, i) =>
        start(2 + shape.seeders + i, false, i === 0 ? first : undefined),
      ),
    )
    while (carriedBytes() - before < PAYLOAD_BYTES && clients.every(({ server }) => server.alive()))
      await sleep(LOOK_MS)
    const from = performance.now()
    const cpu = new Map(clients.map((client) => [client, processSeconds(client.server.pid)]))
    ballast.giveWay(0)
    let memory = 0
    const watching = setInterval(() => {
      ballast.giveWay(carriedBytes() - before)
      for (const { server } of leechers) memory = Math.max(memory, anonymousBytes(server.pid))
    }, MEMORY_LOOK_MS)
    const ends = await Promise.all(
      leechers.map((leecher) => within(leecher, 'finish', FINISH_MS, world, hash)),
    ).finally(() => clearInterval(watching))
    await atRest(clients)
    const spent = (some: readonly Client[]): number =>
      some.reduce((sum, client) => sum + processSeconds(client.server.pid) - cpu.get(client)!, 0)
    const gigabytes = (content.bytes * shape.leechers) / 1e9
    const result = {
      megabytesPerSecond: content.bytes / 1e3 / (Math.max(...ends) - from),
      leecherCpu: spent(leechers) / gigabytes,
      seederCpu: spent(seeders) / gigabytes,
      anonymousBytes: memory,
      carried: (carriedBytes() - before) / content.bytes / shape.leechers,
    }
    for (const { place } of leechers) {
      compare(content, place.folder)
      await look?.(place)
    }
    return result
  } finally {
    ballast.close()
    await Promise.all(clients.map(({ server }) => server.stop()))
    for (const { place } of clients) rmSync(place.home, { recursive: true, force: true })
  }
}

export type Seat = {
  /** Of its address: 10.99.0.NUMBER. */
  readonly number: number
  readonly port: number
  /** Where its content lies already; undefined: it leeches into one of its own. */
  readonly folder?: string | undefined
}

export async function startClient(
  world: World,
  contender: Contender,
  contents: readonly Content[],
  { number, port, folder }: Seat,
): Promise<Client> {
  const home = join(world.folder, `client-${port}`)
  const seeding = folder !== undefined
  const own = folder ?? join(home, 'content')
  for (const path of [home, own]) mkdirSync(path, { recursive: true })
  const address = `10.99.0.${number}`
  const torrents = contents.map(({ torrent, magnet }) => (seeding ? torrent : (magnet ?? torrent)))
  const place = { address, port, home, folder: own, seeding, torrents }
  world.tracker.place(port, address)
  const log = join(world.folder, `${contender.name}-${port}.log`)
  const server = startServer(contender.command(place), {
    log,
    cwd: home,
    env: contender.environment ?? process.env,
  })
  await contender.begin?.(place)
  const { lastWord } = contender
  if (seeding || lastWord === undefined) return { server, place }
  return { server, place, written: written(log, lastWord, server) }
}

async function written(log: string, word: string, server: Server): Promise<number> {
  while (!readFileSync(log, 'utf8').includes(word)) {
    // Its end is told elsewhere.
    if (!server.alive()) return new Promise(() => {})
    await sleep(LOOK_MS)
  }
  return performance.now()
}

type PlayedAt = Played & { readonly dial: string; readonly number: number; readonly port: number }

/** Resolves when they listen; the tracker tells leechers of them. */
export async function startPlayed(
  world: World,
  content: Content,
  { way, count, rate, dial, number, port }: PlayedAt,
): Promise<Client> {
  const address = `10.99.${number + 1}.1`
  const peers = Array.from({ length: count }, (_, i) => ({ address: `10.99.${number + 1}.${i + 1}`, port }))
  const home = join(world.folder, `played-${port}`)
  mkdirSync(home)
  const said = {
    way,
    torrent: content.torrent,
    file: join(content.folder, content.name),
    listen: peers.map((peer) => `${peer.address}:${peer.port}`),
    ...{ rate, dial },
  }
  const log = join(home, 'log')
  const program = join(import.meta.dirname, '../hostile/play.ts')
  const server = startServer([process.execPath, program, JSON.stringify(said)], { log, cwd: home })
  while (server.alive() && !readFileSync(log, 'utf8').includes('ready')) await sleep(LOOK_MS)
  if (!server.alive()) throw new Error(`${way}: ${await server.ended}`)
  world.tracker.tell(Buffer.from(content.infoHash).toString('hex'), peers)
  return { server, place: { address, port, home, folder: content.folder, seeding: true, torrents: [] } }
}

/** When the client said that it has all. Rejects if it ends before, or takes too long. */
async function within(
  { server, place, written }: Client,
  what: string,
  milliseconds: number,
  world: World,
  hash: string,
): Promise<number> {
  const late = new AbortController()
  const timeout = sleep(milliseconds, undefined, { signal: late.signal }).catch(() => {})
  const at = await Promise.race([
    written ?? world.tracker.complete(place.port, hash),
    server.ended,
    timeout.then(() => `did not ${what} in ${milliseconds / 1000} s`),
  ])
  late.abort()
  if (typeof at === 'string') throw new Error(at)
  return at
}

async function atRest(clients: readonly Client[]): Promise<void> {
  const spent = (): number => clients.reduce((sum, { server }) => sum + processSeconds(server.pid), 0)
  for (let looks = 0, idle = 0; looks < REST_MOST_LOOKS && idle < REST_LOOKS; looks++) {
    const before = spent()
    await sleep(REST_LOOK_MS)
    idle = spent() - before < (clients.length * REST_LOOK_MS) / 10_000 ? idle + 1 : 0
  }
}

function compare(content: Content, folder: string): void {
  const [from, to] = [join(content.folder, content.name), join(folder, content.name)]
  const done = spawnSync('cmp', [from, to], { encoding: 'utf8' })
  if (done.status !== 0) throw new Error(`the file differs: ${done.stdout}${done.stderr}`.trim())
}

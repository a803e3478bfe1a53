// The flood scenarios measure the latency and loss of legitimate clients while other addresses send ten times
// as many requests of one kind. The total stays below each tracker's capacity, so none is simply overloaded.

import { join } from 'node:path'
import { logTail, startProgram } from '@skep/testing/harness/processes.ts'
import { EVENT_NONE, EVENT_STARTED } from '@skep/wire/tracker/udp-tracker.ts'
import { seededRandom } from '../../generator/random.ts'
import type { Sample } from '../report.ts'
import type { Scenario } from '../runner.ts'
import { LegitimateClients } from './flood-clients.ts'
import { type AddressRange, Sources } from './flood-sources.ts'
import { type Protocol, type RunningServer, serversFor, startServer } from './servers.ts'
import { udpTraffic } from './udp.ts'

/** Total load as a fraction of the measured capacity. */
const LOAD_FRACTION = 0.6
const FLOOD_FACTOR = 10
/** Maximum flood datagrams between two receive calls. Time spent sending inflates the measured latency. */
const FLOOD_BATCH = 32
/** Receive buffer size of the flood. Its responses are read only while it connects. */
const UNREAD_BYTES = 256 << 10
const MANY_SUBNETS: AddressRange = { first: (200 << 16) + 1, stride: 97, count: 1000 }
const ONE_SUBNET: AddressRange = { first: (220 << 16) + 1, stride: 1, count: 254 }

type Target = RunningServer & { readonly clients: LegitimateClients; readonly rate: number }
/** Measures the legitimate clients during a flood. */
type Flood = (target: Target, seconds: number) => Promise<Sample>
type Request = (sources: Sources, source: number) => void

const random = seededRandom(2)

function scenario(name: string, requests: string, flood: Flood, protocol: Protocol = 'udp'): Scenario {
  return {
    name: `flood/${name}`,
    description: `A flood of ${requests}`,
    rounds: 3,
    async run(bench) {
      const traffic = udpTraffic(bench, 10_000, 60_000)
      const seconds = bench.parameter('seconds', 5, 2)
      const servers = serversFor(bench, ['udp', protocol], { 'flood-threshold': undefined })
      const targets = await bench.map(servers, async (server) => {
        const running = await startServer(bench, server, traffic)
        const clients = new LegitimateClients(running)
        bench.use(clients.sources.socket)
        clients.preload()
        // Compilation and leftover work from the preload distort the first measurement.
        clients.measureCapacity(bench.size(5000, 500))
        const capacity = clients.measureCapacity(bench.size(5000, 500))
        return { ...running, clients, rate: (capacity * LOAD_FRACTION) / (FLOOD_FACTOR + 1) }
      })
      await bench.compare('legitimate clients', targets, async (target) => {
        target.clients.sources.connectAll()
        const quiet = target.clients.measure(target.rate, seconds)
        return { 'p99 without the flood, ms': quiet['p99, ms']!, ...(await flood(target, seconds)) }
      })
    },
  }
}

function udpFlood(request: Request, range = MANY_SUBNETS): Flood {
  return async (target, seconds) => {
    const sources = new Sources(target, range, UNREAD_BYTES)
    using _socket = sources.socket
    sources.connectAll()
    let sent = 0
    const sample = target.clients.measure(target.rate, seconds, (announces) => {
      const due = Math.min(announces * FLOOD_FACTOR, sent + FLOOD_BATCH)
      while (sent < due) request(sources, sent++ % range.count)
      sources.flush()
    })
    return { ...sample, 'flood requests/s': sent / seconds }
  }
}

/** One request is as large as ten announces, so this flood has the rate of the legitimate clients. */
const httpFlood: Flood = async ({ port, rate, clients, folder }, seconds) => {
  const command = [process.execPath, join(import.meta.dirname, 'flood-http.ts'), String(port), String(rate)]
  const program = startProgram(command, { log: join(folder, 'flood.log'), detached: false })
  const sample = clients.measure(rate, seconds)
  await program.stop()
  const responses = Number(logTail(program.log, 1))
  if (!(responses > 0)) throw new Error(`the flood got no responses, and ${await program.exited}`)
  return { ...sample, 'flood responses/s': responses / seconds }
}

function anyTorrent({ model }: Sources): number {
  return random.below(model.shape.torrents)
}

function joinTorrent(sources: Sources, source: number, torrent = anyTorrent(sources)): number {
  return sources.announce(source, torrent, random.next() >>> 1, EVENT_STARTED)
}

const createTorrent: Request = (sources, source) => {
  const at = joinTorrent(sources, source)
  for (let i = 0; i < 20; i++) sources.socket.sendSlots[at + i] = random.next()
}

export const FLOOD_SCENARIOS: readonly Scenario[] = [
  scenario(
    'connects',
    'connect requests',
    udpFlood((sources, source) => sources.connect(source)),
  ),
  scenario(
    'one-torrent',
    'joins to one torrent',
    udpFlood((sources, source) => joinTorrent(sources, source, 0)),
  ),
  scenario('all-torrents', 'joins to all torrents', udpFlood(joinTorrent)),
  scenario('new-torrents', 'joins that create torrents', udpFlood(createTorrent)),
  scenario('one-subnet', 'joins from one /24', udpFlood(joinTorrent, ONE_SUBNET)),
  scenario(
    'refreshes',
    'repeated announces',
    udpFlood((sources, source) => sources.announce(source, 0, source + 2 ** 30, EVENT_NONE)),
  ),
  scenario(
    'scrapes',
    'scrapes of 20 torrents',
    udpFlood((sources, source) => sources.scrape(source, anyTorrent(sources))),
  ),
  scenario('http', 'HTTP scrapes of 60 torrents', httpFlood, 'http'),
]

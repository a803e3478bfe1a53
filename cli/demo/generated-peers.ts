// The demo's generated peers. A load generator for each replica keeps a fixed population announcing. This
// process adds peers that join and leave, and remembers exactly which of them the tracker has acknowledged.

import { randomBytes } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { buildModel, torrentBytesOf } from '@skep/load/generator/model.ts'
import { type Announce, openUdpAnnouncer } from '@skep/tracker/commands/announce/client.ts'
import { FailoverClient } from '@skep/tracker/commands/swarms/api-client.ts'
import { LOAD_TEST_PEER_ID_PREFIX } from '@skep/wire/bittorrent/peer-id.ts'
import { LOOPBACK } from './ports.ts'
import type { Replica } from './replicas.ts'
import type { Workspace } from './workspace.ts'

/** The population of each load generator. No swarm exceeds the number of peers that a listing returns. */
const POPULATION = { torrents: 8, peers: 1000, skew: 2, seeders: 0.75 }
/** The invented names of its torrents. `#` stands for the number of the generator. */
const TORRENT_NAMES = [
  'Lectures on Beekeeping, part #.mkv',
  'hive-linux-#.0-amd64.iso',
  'Field recordings, volume #',
  'Hive temperatures 202#.csv',
  'Map of the Pyrenees, sheet #.pbf',
  'The village choir, concert #.flac',
  'Comet observations, night #.tar',
  'Photographs of summer 202#',
]
const DOWNLOAD_SECONDS = 600
/** On a busy machine, the demo then goes on with the peers that are there. */
const MAX_POPULATION_WAIT_MS = 20_000
const LISTING_INTERVAL_MS = 500
const CALL_TIMEOUT_MS = 15_000
const ANNOUNCES_PER_SECOND = 25
/** Time between two joins at one replica, unless a pause is being measured. */
const JOIN_INTERVAL_MS = 750
const JOIN_TIMEOUT_MS = 3000
/** A dead replica refuses a datagram at once. */
const RETRY_DELAY_MS = 50
/** Above this number of joined peers, the oldest ones leave. */
const MAX_JOINED_PEERS = 100
const [FIRST_PORT, PORT_COUNT] = [1024, 60_000]

/** Identifies a generated peer by its info-hash in hex and its port. */
type PeerKey = `${string}:${number}`

export class GeneratedPeers {
  /** While this is true, no peer leaves. */
  keepsAll = false
  private readonly replicas: readonly Replica[]
  private readonly token: string
  private readonly joinedInfoHash = randomBytes(20)
  private readonly torrents: { infoHash: Uint8Array; name: string; sizeBytes: bigint }[] = []
  private readonly population = new Set<PeerKey>()
  /** The ports of the peers whose join was acknowledged and that have not left, oldest first. */
  private readonly joinedPorts: number[] = []
  private joinCount = 0
  /** Emits `wanted` when a caller waits for a join, and `joined` when a join after that is acknowledged. */
  private readonly events = new EventEmitter()
  /** The number of the first join that the caller accepts, or null if there is no caller. */
  private firstWantedJoin: number | null = null

  /** `token` is a cluster token that may list and publish swarms. */
  constructor(replicas: readonly Replica[], token: string) {
    this.replicas = replicas
    this.token = token
  }

  /** Resolves once the tracker lists the population, or after a time limit. Later peers are still added. */
  async start(workspace: Workspace): Promise<void> {
    const { signal } = workspace
    for (const [i, { endpoints }] of this.replicas.entries()) {
      const shape = { ...POPULATION, seed: i + 1 }
      const { infoHashes } = buildModel(shape)
      for (const [torrent, name] of TORRENT_NAMES.entries())
        this.torrents.push({
          infoHash: infoHashes.slice(20 * torrent, 20 * torrent + 20),
          name: name.replace('#', String(shape.seed)),
          sizeBytes: BigInt(torrentBytesOf(shape, torrent)),
        })
      workspace.keepRunning([
        'bench',
        'udp',
        String(endpoints.udpPort),
        ...Object.entries(shape).map(([name, value]) => `--${name}=${value}`),
        `--download-seconds=${DOWNLOAD_SECONDS}`,
        `--rate=${ANNOUNCES_PER_SECOND}`,
        `--source=${LOOPBACK}`,
        '--seconds=3600',
        '--no-busy-poll',
      ])
    }
    await Promise.race([
      Promise.all([this.publishNames(signal), this.followPopulation(signal)]),
      sleep(MAX_POPULATION_WAIT_MS, null, { ref: false }),
    ])
    for (const replica of this.replicas) void this.joinAndLeave(replica, signal)
  }

  private async publishNames(signal: AbortSignal): Promise<void> {
    const joined = { infoHash: this.joinedInfoHash, name: 'Peers that join and leave' }
    const publish = (torrent: object) =>
      this.trackerAt(this.replicas).call((client) =>
        client.publish({ ...torrent, peerId: peerIdOf(0) }, { timeoutMs: CALL_TIMEOUT_MS }),
      )
    while (!signal.aborted) {
      const results = await Promise.allSettled([...this.torrents, joined].map(publish))
      if (results.every(({ status }) => status === 'fulfilled')) return
      await sleep(CALL_TIMEOUT_MS)
    }
  }

  /** Adds the generators' peers to the population as the tracker lists them, until none is missing. */
  private async followPopulation(signal: AbortSignal): Promise<void> {
    const { replicas, population } = this
    const infoHashes = this.torrents.map(({ infoHash }) => infoHash)
    for (let round = 1; population.size < POPULATION.peers * replicas.length && !signal.aborted; round++) {
      await sleep(Math.min(round * LISTING_INTERVAL_MS, CALL_TIMEOUT_MS))
      for (const key of (await this.listAt(replicas[round % replicas.length]!, infoHashes)) ?? [])
        population.add(key)
    }
  }

  private trackerAt(replicas: readonly Replica[]): FailoverClient {
    const baseUrls = replicas.map(({ endpoints }) => `http://${LOOPBACK}:${endpoints.httpPort}`)
    return new FailoverClient({ baseUrls, fallbackUrls: [], tlsOptions: null }, [this.token])
  }

  get count(): number {
    return this.population.size + this.joinedPorts.length
  }

  /** Returns the peers that the tracker has acknowledged. */
  acknowledged(): PeerKey[] {
    return [...this.population, ...this.joinedPorts.map((port) => keyOf(this.joinedInfoHash, port))]
  }

  /** Resolves once any replica has acknowledged a join that was sent after this call. */
  async nextJoin(signal: AbortSignal): Promise<void> {
    this.firstWantedJoin = this.joinCount
    this.events.emit('wanted')
    await once(this.events, 'joined', { signal })
  }

  /** Resolves with the peers that a replica lists in the generated swarms, or with null if that fails. */
  async listAt(
    replica: Replica,
    infoHashes = [this.joinedInfoHash, ...this.torrents.map(({ infoHash }) => infoHash)],
  ): Promise<Set<PeerKey> | null> {
    const listed = new Set<PeerKey>()
    const end = new AbortController()
    try {
      await this.trackerAt([replica]).call(async (client) => {
        const options = { signal: end.signal, timeoutMs: CALL_TIMEOUT_MS }
        for await (const update of client.watchSwarms({ infoHashes, peers: true }, options)) {
          for (const { infoHash, peers } of update.peers)
            for (const { port } of peers) listed.add(keyOf(infoHash, port))
          if (!update.more) return
        }
      })
      return listed
    } catch {
      return null
    } finally {
      end.abort()
    }
  }

  private async joinAndLeave({ endpoints }: Replica, signal: AbortSignal): Promise<void> {
    const announcer = await openUdpAnnouncer(LOOPBACK, endpoints.udpPort)
    const announce = async (port: number, event: Announce['event']): Promise<boolean> => {
      const request = { infoHash: this.joinedInfoHash, peerId: peerIdOf(port), port, key: port, event }
      return (await announcer.request(request, JOIN_TIMEOUT_MS)).kind === 'response'
    }
    while (!signal.aborted) {
      const number = this.joinCount++
      const port = FIRST_PORT + (number % PORT_COUNT)
      const hasJoined = await announce(port, 'started')
      if (hasJoined) this.recordJoin(number, port)
      while (hasJoined && !this.keepsAll && this.joinedPorts.length > MAX_JOINED_PEERS)
        await announce(this.joinedPorts.shift()!, 'stopped')
      if (this.firstWantedJoin === null) await this.waitUnlessWanted(JOIN_INTERVAL_MS)
      else if (!hasJoined) await this.waitUnlessWanted(RETRY_DELAY_MS)
    }
    announcer.close()
  }

  private recordJoin(number: number, port: number): void {
    this.joinedPorts.push(port)
    if (this.firstWantedJoin === null || number < this.firstWantedJoin) return
    this.firstWantedJoin = null
    this.events.emit('joined')
  }

  private async waitUnlessWanted(delayMs: number): Promise<void> {
    await once(this.events, 'wanted', { signal: AbortSignal.timeout(delayMs) }).catch(() => {})
  }
}

function peerIdOf(port: number): Uint8Array {
  return Buffer.from(LOAD_TEST_PEER_ID_PREFIX + String(port).padStart(12, '0'))
}

function keyOf(infoHash: Uint8Array, port: number): PeerKey {
  return `${Buffer.from(infoHash).toString('hex')}:${port}`
}

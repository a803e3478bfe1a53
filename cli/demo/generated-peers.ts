// The demo's generated peers. A load generator for each replica keeps a fixed population announcing. This
// process adds peers that join and leave, and remembers exactly which of them the tracker has acknowledged.

import { randomBytes } from 'node:crypto'
import { EventEmitter, once } from 'node:events'
import { buildModel } from '@skep/load/generator/model.ts'
import { type Announce, openUdpAnnouncer } from '@skep/tracker/commands/announce/client.ts'
import { FailoverClient } from '@skep/tracker/commands/swarms/api-client.ts'
import { LOAD_TEST_PEER_ID_PREFIX } from '@skep/wire/bittorrent/peer-id.ts'
import { LOOPBACK } from './ports.ts'
import { poll, type Replica } from './replicas.ts'
import { type Workspace, whenReady } from './workspace.ts'

/** The population of each load generator. No swarm exceeds the number of peers that a listing returns. */
const POPULATION = { torrents: 8, peers: 1000, skew: 2, seeders: 0.75 }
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
  private readonly infoHashes: Uint8Array[] = [this.joinedInfoHash]
  private population: ReadonlySet<PeerKey> = new Set()
  /** The ports of the peers whose join was acknowledged and that have not left, oldest first. */
  private readonly joinedPorts: number[] = []
  private joinCount = 0
  /** Emits `wanted` when a caller waits for a join, and `joined` when a join after that is acknowledged. */
  private readonly events = new EventEmitter()
  /** The number of the first join that the caller accepts, or null if there is no caller. */
  private firstWantedJoin: number | null = null

  /** `token` is a cluster token that may list swarms. */
  constructor(replicas: readonly Replica[], token: string) {
    this.replicas = replicas
    this.token = token
  }

  /** Resolves once the tracker lists the population. Rejects with an `ExitError` if a generator ends. */
  async start(workspace: Workspace): Promise<void> {
    const failures = this.replicas.map(({ endpoints }, seed) => {
      const shape = { ...POPULATION, seed: seed + 1 }
      const { infoHashes } = buildModel(shape)
      for (let at = 0; at < infoHashes.length; at += 20) this.infoHashes.push(infoHashes.slice(at, at + 20))
      const generator = workspace.keepRunning<never>([
        'bench',
        'udp',
        String(endpoints.udpPort),
        ...Object.entries(shape).map(([name, value]) => `--${name}=${value}`),
        `--rate=${ANNOUNCES_PER_SECOND}`,
        `--source=${LOOPBACK}`,
        '--seconds=3600',
        '--no-busy-poll',
      ])
      // A generator sends no message.
      return whenReady('a load generator', generator)
    })
    const population = poll(async () => {
      const listed = await this.listAt(this.replicas[0]!)
      return listed?.size === POPULATION.peers * this.replicas.length ? listed : null
    }, workspace.signal)
    this.population = await Promise.race([population, ...failures])
    for (const replica of this.replicas) void this.joinAndLeave(replica, workspace.signal)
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
  async listAt({ endpoints }: Replica): Promise<Set<PeerKey> | null> {
    const baseUrls = [`http://${LOOPBACK}:${endpoints.httpPort}`]
    const tracker = new FailoverClient({ baseUrls, fallbackUrls: [], tlsOptions: null }, [this.token])
    const listed = new Set<PeerKey>()
    const end = new AbortController()
    try {
      await tracker.call(async (client) => {
        const request = { infoHashes: this.infoHashes, peers: true }
        for await (const update of client.watchSwarms(request, { signal: end.signal })) {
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
      const peerId = Buffer.from(LOAD_TEST_PEER_ID_PREFIX + String(port).padStart(12, '0'))
      const request = { infoHash: this.joinedInfoHash, peerId, port, key: port, event }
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

function keyOf(infoHash: Uint8Array, port: number): PeerKey {
  return `${Buffer.from(infoHash).toString('hex')}:${port}`
}

// Records which joins a tracker acknowledged, and later checks that all of them are still present. A join
// that got no response may or may not have taken effect.

import { EVENT_NONE, EVENT_STARTED, type UdpAnnounceResponse } from '@skep/wire/tracker/udp-tracker.ts'
import type { UdpClient } from './udp-client.ts'
import { forEachConcurrent } from './wait.ts'

/** Maximum swarm size, small enough for one response of 1,472 bytes to list every peer. */
const MAX_SWARM_SIZE = 200
/** Maximum number of info hashes per scrape. */
const MAX_SCRAPE_HASHES = 70
const RESPONSE_TIMEOUT_MS = 3000
/** Number of concurrent requests during a check. */
const CONCURRENCY = 64
const MAX_ATTEMPTS = 4
const FIRST_PEER_PORT = 2000

export type Violation = { readonly torrent: number; readonly what: string }

export class JoinRecorder {
  readonly torrents: number
  /** Ports of the acknowledged joins, by torrent. `attemptedPorts` holds the ports of all attempted joins. */
  readonly acknowledgedPorts: Set<number>[]
  readonly attemptedPorts: Set<number>[]
  acknowledgedJoins = 0
  private readonly seed: number
  private readonly sourceAddress: string

  constructor(torrents: number, seed: number, source: string) {
    this.torrents = torrents
    this.seed = seed
    this.sourceAddress = source
    this.acknowledgedPorts = Array.from({ length: torrents }, () => new Set())
    this.attemptedPorts = Array.from({ length: torrents }, () => new Set())
  }

  infoHash(torrent: number): Uint8Array {
    const bytes = Buffer.alloc(20, 0x5a)
    bytes.writeUInt32BE(this.seed >>> 0, 0)
    bytes.writeUInt32BE(torrent, 4)
    return new Uint8Array(bytes)
  }

  /**
   * Announces a new peer. Returns the response, the message of an error response, or undefined on timeout.
   */
  async join(
    client: UdpClient,
    torrent: number,
    timeoutMs: number,
  ): Promise<UdpAnnounceResponse | string | undefined> {
    const port = FIRST_PEER_PORT + this.attemptedPorts[torrent]!.size
    this.attemptedPorts[torrent]!.add(port)
    const response = await this.announce(client, torrent, port, EVENT_STARTED, 0, timeoutMs)
    if (typeof response === 'object') {
      this.acknowledgedPorts[torrent]!.add(port)
      this.acknowledgedJoins++
    }
    return response
  }

  hasReachedMaxSwarmSize(torrent: number): boolean {
    return this.attemptedPorts[torrent]!.size >= MAX_SWARM_SIZE
  }

  /** Returns the response, the message of an error response, or undefined on timeout. */
  async announce(
    client: UdpClient,
    torrent: number,
    port: number,
    event: number,
    numWant: number,
    timeoutMs: number,
  ): Promise<UdpAnnounceResponse | string | undefined> {
    const peerId = Buffer.alloc(20, 0x2d)
    peerId.writeUInt32BE(torrent, 8)
    peerId.writeUInt32BE(port, 12)
    const [left, key] = [port % 4 === 0 ? 0n : 1000n, torrent * 65536 + port]
    const fields = { infoHash: this.infoHash(torrent), peerId, left, event, key, numWant, port }
    const response = await client.tryAnnounce(fields, timeoutMs)
    if (response?.kind === 'announce') return response
    return response?.kind === 'error' ? response.message : undefined
  }

  /** Returns all violations. Counts are checked first, because announcing as a lost peer would re-add it. */
  async check(client: UdpClient): Promise<Violation[]> {
    const faults: Violation[] = []
    const known = [...this.acknowledgedPorts.keys()].filter(
      (torrent) => this.acknowledgedPorts[torrent]!.size > 0,
    )
    const groups: number[][] = []
    for (let i = 0; i < known.length; i += MAX_SCRAPE_HASHES)
      groups.push(known.slice(i, i + MAX_SCRAPE_HASHES))
    await forEachConcurrent(groups, CONCURRENCY, async (torrents) =>
      faults.push(...(await this.checkCounts(client, torrents))),
    )
    await forEachConcurrent(known, CONCURRENCY, async (torrent) =>
      faults.push(...(await this.checkPeers(client, torrent))),
    )
    return faults
  }

  private async checkCounts(client: UdpClient, torrents: readonly number[]): Promise<Violation[]> {
    const infoHashes = torrents.map((torrent) => this.infoHash(torrent))
    const response = await withRetries(() => client.tryScrape(infoHashes, RESPONSE_TIMEOUT_MS))
    if (response?.kind !== 'scrape')
      return [{ torrent: torrents[0]!, what: `expected a scrape response, got ${response?.kind}` }]
    const faults: Violation[] = []
    for (const [i, torrent] of torrents.entries()) {
      const counts = response.counts[i]!
      const total = counts.seeders + counts.leechers
      const [min, max] = [this.acknowledgedPorts[torrent]!.size, this.attemptedPorts[torrent]!.size]
      if (total < min)
        faults.push({ torrent, what: `the scrape counts ${total} peers, but ${min} were acknowledged` })
      if (total > max)
        faults.push({ torrent, what: `the scrape counts ${total} peers, but only ${max} announced` })
    }
    return faults
  }

  /**
   * Checks the peer list by announcing as two different peers, because a response never includes its
   * requester.
   */
  private async checkPeers(client: UdpClient, torrent: number): Promise<Violation[]> {
    const answered = this.acknowledgedPorts[torrent]!
    const ports = [...answered]
    const requesters = ports.length > 1 ? [ports.at(-1)!, ports[0]!] : [ports[0]!]
    const faults: Violation[] = []
    for (const requester of requesters) {
      const response = await withRetries(async () => {
        const got = await this.announce(
          client,
          torrent,
          requester,
          EVENT_NONE,
          MAX_SWARM_SIZE,
          RESPONSE_TIMEOUT_MS,
        )
        return typeof got === 'object' ? got : undefined
      })
      if (response === undefined) {
        faults.push({ torrent, what: `no response to the peer at port ${requester}` })
        continue
      }
      const shown = new Set(response.peers.map((peer) => peer.port))
      for (const port of ports)
        if (port !== requester && !shown.has(port))
          faults.push({ torrent, what: `lost the peer at port ${port}` })
      for (const peer of response.peers)
        if (peer.address !== this.sourceAddress || !this.attemptedPorts[torrent]!.has(peer.port))
          faults.push({
            torrent,
            what: `the tracker returned a peer that never announced: ${peer.address}:${peer.port}`,
          })
      if (shown.has(requester))
        faults.push({ torrent, what: 'the tracker returned the requesting peer itself' })
    }
    return faults
  }
}

async function withRetries<T>(attempt: () => Promise<T | undefined>): Promise<T | undefined> {
  for (let i = 0; i < MAX_ATTEMPTS; i++) {
    const response = await attempt()
    if (response !== undefined) return response
  }
  return undefined
}

// The web seeds of a torrent (BEP 19). Each is connected while something is missing. A server that fails as a
// whole is retried with backoff; failures of single files are tracked in failures.ts.

import { hash } from 'node:crypto'
import { Agent as HttpAgent } from 'node:http'
import { Agent as HttpsAgent } from 'node:https'
import type { WebSeedRow } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Handshake } from '@skep/wire/bittorrent/peer-wire.ts'
import type { AddressPolicy } from '../discovery/address-policy.ts'
import type { PeerLimiters } from '../peer/peer-connection.ts'
import type { PeerTransport } from '../peer/transport/transport.ts'
import type { PeerNumber, TorrentEvent } from '../torrent/state/events.ts'
import type { Torrent } from '../torrent/state/torrent.ts'
import { backoffMs, Failures } from './failures.ts'
import { hostOfUrl, WebSeed } from './web-seed.ts'

/** Maximum number of web seeds per torrent. */
const MAX_WEB_SEEDS = 16
const MAX_LISTED_FILES = 100

/** The running torrent that the web seeds serve. */
export type WebSeedHost = {
  /** True if the torrent is running and still needs pieces. */
  readonly needsPieces: boolean
  readonly torrent: Torrent
  /** The peer number that `onHandshake` assigned most recently. */
  readonly lastPeer: PeerNumber
  admitsAddress(address: string): boolean
  limitersOf(address: string): PeerLimiters
  onHandshake(transport: PeerTransport, handshake: Handshake): void
  handleEvent(event: TorrentEvent): void
}

type WebSeedSlot = {
  readonly url: string
  readonly files: Failures
  seed: WebSeed | null
  /** The peer number of the latest session. */
  peer: PeerNumber
  ignoresRange: boolean
  failures: number
  /** Earliest time of the next connection attempt. */
  nextMs: number
  /** The error that ended the last session, or null if there was none. */
  problem: string | null
}

export type WebSeedsOptions = {
  readonly urls: readonly string[]
  readonly contents: Contents
  readonly infoHash: Uint8Array
  readonly addressPolicy: AddressPolicy
  readonly userAgent: string
}

export class WebSeeds {
  private readonly options: WebSeedsOptions
  private readonly host: WebSeedHost
  private readonly slots: WebSeedSlot[] = []
  /** Connection pools by protocol, created on first use. */
  private httpAgents: Readonly<Record<string, HttpAgent>> | null = null

  constructor(options: WebSeedsOptions, to: WebSeedHost) {
    this.options = options
    this.host = to
    this.add(options.urls)
  }

  /** Adds web seeds. URLs that are already known or are not HTTP(S) are ignored. */
  add(urls: readonly string[]): void {
    for (const url of urls) {
      if (this.slots.length === MAX_WEB_SEEDS) return
      if (!/^https?:$/.test(URL.parse(url)?.protocol ?? '') || this.slots.some((slot) => slot.url === url))
        continue
      const files = new Failures(this.options.contents, (piece, available) => {
        if (slot.seed !== null)
          this.host.handleEvent({ kind: available ? 'have' : 'dont-have', peer: slot.peer, piece })
      })
      const slot: WebSeedSlot = {
        url,
        files,
        seed: null,
        peer: 0,
        ignoresRange: false,
        failures: 0,
        nextMs: 0,
        problem: null,
      }
      this.slots.push(slot)
    }
  }

  /** Connects web seeds and retries their failed files. Call it once per second with a monotonic time. */
  tick(nowMs: number): void {
    if (!this.host.needsPieces) return
    for (const slot of this.slots) {
      if (slot.seed === null && nowMs >= slot.nextMs) this.connect(slot)
      slot.seed?.keepAlive()
      // Failed files are retried only when the server has nothing else to do.
      if (this.host.torrent.peers.get(slot.peer)?.outstandingRequests === 0)
        slot.files.clearExpiredBackoffs(nowMs)
    }
  }

  /** Records that the web seed with this peer number sent corrupt data for the piece. */
  onCorruptPiece(peer: PeerNumber, piece: number): void {
    this.slots.find((slot) => slot.peer === peer)?.files.onCorruptPiece(piece)
  }

  get view(): readonly WebSeedRow[] {
    const { contents } = this.options
    return this.slots.map(({ url, problem, seed, files }) => {
      const { origin, pathname } = new URL(url)
      const problems = [...files.describeFailures()].sort(([a], [b]) => a - b)
      return {
        // Credentials, the query and the path of a private torrent's URL can be secrets.
        url: contents.private ? origin : origin + pathname,
        problem: seed !== null && seed.receivedBytes > 0 ? null : problem,
        failedFilesCount: problems.length,
        failedFiles: problems
          .slice(0, MAX_LISTED_FILES)
          .map(([file, problem]) => ({ path: contents.files[file]!.path.join('/'), problem })),
      }
    })
  }

  private connect(slot: WebSeedSlot): void {
    const { host } = this
    const { url, files } = slot
    const address = hostOfUrl(url)
    if (!host.admitsAddress(address)) return
    this.httpAgents ??= {
      'http:': new HttpAgent({ keepAlive: true }),
      'https:': new HttpsAgent({ keepAlive: true }),
    }
    const identify = (): void =>
      host.handleEvent({ kind: 'web-seed', peer: slot.peer, ignoresRange: slot.ignoresRange })
    const options = {
      ...this.options,
      url,
      agents: this.httpAgents,
      limiter: host.limitersOf(address).down,
      isNeeded: (piece: number) => host.torrent.picker.wants(piece) && files.isAvailable(piece),
      onRangeIgnored: () => {
        slot.ignoresRange = true
        identify()
      },
    }
    const seed = new WebSeed(options, files)
    // Derive a stable, Azureus-style peer ID from the URL.
    const peerId = Buffer.concat([Buffer.from('-WS0000-'), hash('sha1', url, 'buffer').subarray(0, 12)])
    slot.seed = seed
    seed.onEnded = (): void => this.onSessionEnded(slot, seed)
    host.onHandshake(seed, seed.handshake(this.options.infoHash, peerId))
    slot.peer = host.lastPeer
    identify()
    seed.sendInitialMessages()
    for (const piece of files.unavailable()) host.handleEvent({ kind: 'dont-have', peer: slot.peer, piece })
    seed.unchoke()
  }

  private onSessionEnded(slot: WebSeedSlot, { failure, receivedBytes }: WebSeed): void {
    slot.seed = null
    slot.problem = failure?.message ?? null
    if (receivedBytes > 0) slot.failures = 0
    // Also back off if the torrent closed the session.
    const wait = backoffMs(slot.failures)
    if (failure !== null) slot.failures++
    slot.nextMs = performance.now() + Math.max(wait, 1000 * (failure?.retryAfterSeconds ?? 0))
  }

  /** Destroys the HTTP connection pools. The torrent closes the sessions itself. */
  stop(): void {
    for (const agent of Object.values(this.httpAgents ?? {})) agent.destroy()
  }
}

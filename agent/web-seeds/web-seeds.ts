// The web seeds of a torrent (BEP 19). Each is connected while something is missing. A server that fails as a
// whole is retried with backoff; failures of single files are tracked in failures.ts.

import { hash } from 'node:crypto'
import { Agent as HttpAgent } from 'node:http'
import { Agent as HttpsAgent } from 'node:https'
import type { Contents } from '@skep/wire/contents.ts'
import type { WebSeedRow } from '@skep/wire/control.ts'
import type { Handshake } from '@skep/wire/peer-wire.ts'
import type { Reach } from '../finding/reach.ts'
import type { Messenger } from '../net/messenger.ts'
import type { Allowances } from '../net/peer-connection.ts'
import type { PeerNumber, TorrentEvent } from '../torrent/events.ts'
import type { Torrent } from '../torrent/torrent.ts'
import { backoffMs, Failures } from './failures.ts'
import { addressOf, WebSeed } from './web-seed.ts'

/** Of those that a torrent names. */
const SEEDS_MOST = 16
const MAX_LISTED_FILES = 100

/** The torrent that they are for. */
export type Wanting = {
  /** Something is missing, and may be asked for now. */
  readonly wants: boolean
  readonly torrent: Torrent
  /** The number that `met` gave out last. */
  readonly lastPeer: PeerNumber
  admits(address: string): boolean
  allowancesOf(address: string): Allowances
  met(messenger: Messenger, said: Handshake): void
  hear(event: TorrentEvent): void
}

type Seat = {
  readonly url: string
  readonly files: Failures
  seed: WebSeed | null
  /** The peer number of the latest session. */
  peer: PeerNumber
  ignoresRange: boolean
  failures: number
  /** Not before. */
  nextMs: number
  /** Why it failed last; null: it did not. */
  problem: string | null
}

export type WebSeedsOptions = {
  readonly urls: readonly string[]
  readonly contents: Contents
  readonly infoHash: Uint8Array
  readonly reach: Reach
  readonly userAgent: string
}

export class WebSeeds {
  private readonly o: WebSeedsOptions
  private readonly to: Wanting
  private readonly seats: Seat[] = []
  /** Connection pools by protocol, created on first use. */
  private agents: Readonly<Record<string, HttpAgent>> | null = null

  constructor(options: WebSeedsOptions, to: Wanting) {
    this.o = options
    this.to = to
    this.add(options.urls)
  }

  /** Ignores URLs that are known or are not HTTP. */
  add(urls: readonly string[]): void {
    for (const url of urls) {
      if (this.seats.length === SEEDS_MOST) return
      if (!/^https?:$/.test(URL.parse(url)?.protocol ?? '') || this.seats.some((seat) => seat.url === url))
        continue
      const files = new Failures(this.o.contents, (piece, available) => {
        if (seat.seed !== null)
          this.to.hear({ kind: available ? 'have' : 'dont-have', peer: seat.peer, piece })
      })
      const seat: Seat = {
        url,
        files,
        seed: null,
        peer: 0,
        ignoresRange: false,
        failures: 0,
        nextMs: 0,
        problem: null,
      }
      this.seats.push(seat)
    }
  }

  /** Once a second. `nowMs`: a clock that never goes back. */
  tick(nowMs: number): void {
    if (!this.to.wants) return
    for (const seat of this.seats) {
      if (seat.seed === null && nowMs >= seat.nextMs) this.connect(seat)
      seat.seed?.keepAlive()
      // Failed files are retried only when the server has nothing else to do.
      if (this.to.torrent.peers.get(seat.peer)?.asked === 0) seat.files.retry(nowMs)
    }
  }

  /** The web seed with this peer number has sent wrong bytes of the piece. */
  wrongPiece(peer: PeerNumber, piece: number): void {
    this.seats.find((seat) => seat.peer === peer)?.files.wrongPiece(piece)
  }

  get view(): readonly WebSeedRow[] {
    const { contents } = this.o
    return this.seats.map(({ url, problem, seed, files }) => {
      const { origin, pathname } = new URL(url)
      const problems = [...files.problems()].sort(([a], [b]) => a - b)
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

  private connect(seat: Seat): void {
    const { to } = this
    const { url, files } = seat
    const address = addressOf(url)
    if (!to.admits(address)) return
    this.agents ??= {
      'http:': new HttpAgent({ keepAlive: true }),
      'https:': new HttpsAgent({ keepAlive: true }),
    }
    const identify = (): void =>
      to.hear({ kind: 'web-seed', peer: seat.peer, ignoresRange: seat.ignoresRange })
    const options = {
      ...this.o,
      url,
      agents: this.agents,
      allowance: to.allowancesOf(address).down,
      needs: (piece: number) => to.torrent.picker.wants(piece) && files.isAvailable(piece),
      onRangeIgnored: () => {
        seat.ignoresRange = true
        identify()
      },
    }
    const seed = new WebSeed(options, files)
    // As a peer would call itself, and the same each time.
    const peerId = Buffer.concat([Buffer.from('-WS0000-'), hash('sha1', url, 'buffer').subarray(0, 12)])
    seat.seed = seed
    seed.ended = (): void => this.ended(seat, seed)
    to.met(seed, seed.handshake(this.o.infoHash, peerId))
    seat.peer = to.lastPeer
    identify()
    seed.introduce()
    for (const piece of files.unavailable()) to.hear({ kind: 'dont-have', peer: seat.peer, piece })
    seed.unchoke()
  }

  private ended(seat: Seat, { failure, receivedBytes }: WebSeed): void {
    seat.seed = null
    seat.problem = failure?.message ?? null
    if (receivedBytes > 0) seat.failures = 0
    // Sent away by the torrent, it is not asked again at once, either.
    const wait = backoffMs(seat.failures)
    if (failure !== null) seat.failures++
    seat.nextMs = performance.now() + Math.max(wait, 1000 * (failure?.retryAfterSeconds ?? 0))
  }

  /** Its connections are closed by the torrent. */
  stop(): void {
    for (const agent of Object.values(this.agents ?? {})) agent.destroy()
  }
}
